//! `produce --print-offsets`: prints the position of each acknowledged record, in input order.

use crate::support::{failure::Failure, output::Output};
use cairn_client::Delivered;
use serde_json::json;

/// Prints positions until a write fails. The command keeps sending, and reports the failure at the end.
#[derive(Debug)]
pub(super) struct OffsetPrinter {
    output: Output,
    /// The first failed write.
    pub(super) failure: Option<Failure>,
}

impl OffsetPrinter {
    pub(super) fn new(output: Output) -> Self {
        Self { output, failure: None }
    }

    pub(super) fn print(&mut self, line: u64, delivered: &Delivered) {
        if self.failure.is_some() {
            return;
        }
        let Delivered { topic, partition, offset, timestamp_ms, .. } = delivered;
        let value = json!({
            "line": line,
            "topic": &**topic,
            "partition": partition,
            "offset": offset,
            "timestamp": timestamp_ms,
        });
        self.failure = self.output.print(&value, || format!("partition {partition} offset {offset}\n")).err();
    }
}
