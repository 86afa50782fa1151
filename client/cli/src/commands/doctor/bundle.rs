//! Writes the support archive. It holds only what the brokers report about themselves, and the state of each function: no
//! record, no code, and nothing from the environment or the files of this machine.

use super::render;
use crate::support::{event, failure::Failure, global_args::GlobalArgs, output::json_line, session};
use cairn_doctor::{Snapshot, diagnose};
use flate2::{Compression, write::GzEncoder};
use std::{
    fs::OpenOptions,
    io::{self, Write},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
    time::Duration,
};

/// The directory that the archive unpacks into.
const DIRECTORY: &str = "cairn-bundle";
/// The archive names hosts, topics and groups, so only its owner may read it.
const MODE: u32 = 0o600;

/// The archive has the events of this period.
const EVENTS_AGE_MS: i64 = 86_400_000;
const EVENTS_TIMEOUT: Duration = Duration::from_secs(15);

/// A file's name in the archive, and its contents.
pub(super) type Entry = (String, Vec<u8>);

/// Fetches the recent events, one JSON object per line. If that fails, the entry has the reason instead, because a bundle is
/// needed most when the cluster is not working.
pub(super) async fn recent_events(global: &GlobalArgs, now_ms: i64) -> Entry {
    let fetch = async {
        let batch = session::connect(global).await?.admin().events(now_ms - EVENTS_AGE_MS).await?;
        batch.events.iter().map(|event| json_line(&event::json(event))).collect::<Result<Vec<_>, Failure>>()
    };
    let fetched = tokio::time::timeout(EVENTS_TIMEOUT, fetch).await;
    match fetched.unwrap_or_else(|_elapsed| Err(Failure::failed("the request for the events timed out"))) {
        Ok(lines) => ("events.jsonl".to_owned(), lines.concat()),
        Err(failure) => ("events-error.txt".to_owned(), failure.text().into_bytes()),
    }
}

/// Writes a gzip-compressed tar archive with the findings, the snapshot, each broker's metrics and `events`.
pub(super) fn write(path: &Path, snapshot: &Snapshot, events: Entry) -> Result<(), Failure> {
    let written = entries(snapshot.clone()).and_then(|entries| {
        let file = OpenOptions::new().write(true).create(true).truncate(true).mode(MODE).open(path)?;
        archive(file, entries.into_iter().chain([events]), snapshot.time_ms)
    });
    written.map_err(|error| {
        Failure::failed(format!("cannot write the bundle to {}: {error}", path.display()))
            .advise("name a file in a directory that exists and has free space")
    })
}

fn entries(mut snapshot: Snapshot) -> io::Result<Vec<Entry>> {
    // Findings quote the snapshot, so they must come from the redacted one.
    snapshot.redact();
    let findings = &diagnose(&snapshot);
    let mut entries = vec![
        ("version.txt".to_owned(), concat!("cairn ", env!("CARGO_PKG_VERSION"), "\n").into()),
        ("findings.txt".to_owned(), render::text(&snapshot, findings).into_bytes()),
        ("findings.json".to_owned(), serde_json::to_vec_pretty(&render::json(&snapshot, findings))?),
    ];
    for report in snapshot.brokers.values_mut().filter_map(|broker| broker.report.as_mut()) {
        entries.push((
            format!("broker-{}.metrics", report.broker_id),
            std::mem::take(&mut report.metrics).into_bytes(),
        ));
    }
    entries.push(("snapshot.json".to_owned(), serde_json::to_vec_pretty(&snapshot)?));
    Ok(entries)
}

fn archive(file: impl Write, entries: impl Iterator<Item = Entry>, time_ms: i64) -> io::Result<()> {
    let mut builder = tar::Builder::new(GzEncoder::new(file, Compression::default()));
    for (name, contents) in entries {
        let mut header = tar::Header::new_gnu();
        header.set_size(contents.len() as u64);
        header.set_mode(MODE);
        header.set_mtime(time_ms.unsigned_abs() / 1000);
        builder.append_data(&mut header, format!("{DIRECTORY}/{name}"), contents.as_slice())?;
    }
    builder.into_inner()?.finish()?.flush()
}
