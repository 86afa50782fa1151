//! Output that `cluster restore`, `tier adopt` and `tier verify` share.

use crate::support::{
    output::Output,
    progress::Progress,
    table::{Align, Table},
};
use cairn_client::{BackupProgress, DamagedObject};
use serde_json::{Value, json};
use std::{ops::Range, time::Duration};
use tokio::time::Instant;

/// The time between lines of progress where no bar is drawn.
const LINE_INTERVAL: Duration = Duration::from_secs(5);

/// Returns a callback that shows progress until it is dropped.
pub(crate) fn show_progress(output: Output) -> impl FnMut(BackupProgress) {
    let bar = Progress::steps();
    let mut printed = Instant::now();
    move |BackupProgress { step, done, total, .. }| {
        if printed.elapsed() >= LINE_INTERVAL {
            output.print_progress(&format!("{done} of {total} {step}"));
            printed = Instant::now();
        }
        bar.set(done, total);
        bar.message(step);
    }
}

/// The first and the last offset of a range.
pub(crate) fn offsets_text(offsets: &Range<i64>) -> String {
    if offsets.is_empty() { "none".into() } else { format!("{} to {}", offsets.start, offsets.end - 1) }
}

/// The objects as a JSON array.
pub(crate) fn damaged_json(damaged: &[DamagedObject]) -> Value {
    let object = |damaged: &DamagedObject| {
        json!({
            "object": damaged.object,
            "problem": problem(damaged),
            "topic": Some(&damaged.topic).filter(|topic| !topic.is_empty()),
            "partition": damaged.partition,
            "start_offset": damaged.offsets.start,
            "end_offset": damaged.offsets.end,
        })
    };
    damaged.iter().map(object).collect()
}

/// The objects as a table and a blank line, or nothing if there are none.
pub(crate) fn damaged_text(damaged: &[DamagedObject]) -> String {
    let mut table =
        Table::new(&["PARTITION", "OFFSETS", "PROBLEM", "OBJECT"].map(|name| (name, Align::Left)));
    for damaged in damaged {
        let partition = match damaged.topic.as_str() {
            "" => "metadata".into(),
            topic => format!("{topic}/{}", damaged.partition),
        };
        table.row([
            partition,
            offsets_text(&damaged.offsets),
            problem(damaged).into(),
            damaged.object.clone(),
        ]);
    }
    if damaged.is_empty() { String::new() } else { table.render() + "\n" }
}

fn problem(damaged: &DamagedObject) -> &'static str {
    if damaged.missing { "missing" } else { "corrupt" }
}
