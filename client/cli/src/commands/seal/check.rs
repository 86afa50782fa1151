//! `cairn seal check`: checks a proof without a cluster, and prints its record.

use super::trust::{TrustArgs, cosigners};
use crate::support::{exit::Exit, failure::Failure, output::Output, values::format_timestamp};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use cairn_seal::audit::{Proof, ProvenRecord};
use serde_json::{Value, json};
use std::{
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
};

/// The arguments of `cairn seal check`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// The file that `cairn seal prove` wrote, or - for standard input
    file: PathBuf,
    #[command(flatten)]
    trust: TrustArgs,
}

/// Prints the record if the proof is valid, and otherwise fails with [`Exit::Mismatch`].
pub(super) fn run(args: &Args, output: Output) -> Result<(), Failure> {
    let (key, quorum) = args.trust.keys()?;
    let bytes = read(&args.file)
        .map_err(|error| Failure::failed(format!("cannot read '{}': {error}", args.file.display())))?;
    let proven = Proof::parse(&bytes).and_then(|proof| proof.check(&key, &quorum));
    let proven =
        proven.map_err(|error| Failure::new(Exit::Mismatch, format!("the proof is invalid: {error}")))?;
    output.print(&to_json(&proven), || to_text(&proven))
}

/// Reads at most one byte more than a proof may have.
#[expect(clippy::disallowed_methods, reason = "a proof is not broker data")]
fn read(path: &Path) -> io::Result<Vec<u8>> {
    if path.metadata().is_ok_and(|file| file.len() > Proof::MAX_BYTES as u64) {
        return Err(io::Error::other(format!("a proof has at most {} MiB", Proof::MAX_BYTES >> 20)));
    }
    let input: Box<dyn Read> = if path == "-" { Box::new(io::stdin()) } else { Box::new(File::open(path)?) };
    let mut bytes = Vec::new();
    input.take(Proof::MAX_BYTES as u64 + 1).read_to_end(&mut bytes).map(|_| bytes)
}

/// The record has the fields of `cairn --output json consume`.
fn to_json(ProvenRecord { checkpoint, record, cosignatures, .. }: &ProvenRecord) -> Value {
    let encode = |bytes: &Option<Bytes>| bytes.as_ref().map(|bytes| STANDARD.encode(bytes));
    let header = |(key, value): &(Bytes, _)| json!({ "key": STANDARD.encode(key), "value": encode(value) });
    json!({
        "topic": checkpoint.origin.topic,
        "partition": checkpoint.origin.partition,
        "offset": record.offset,
        "timestamp": (record.timestamp_ms != -1).then_some(record.timestamp_ms),
        "encoding": "base64",
        "key": encode(&record.key),
        "value": encode(&record.value),
        "headers": record.headers.iter().map(header).collect::<Vec<_>>(),
        "origin": checkpoint.origin.to_string(),
        "tree_size": checkpoint.size,
        "cosignatures": cosignatures,
    })
}

fn to_text(ProvenRecord { checkpoint, record, cosignatures, .. }: &ProvenRecord) -> String {
    let origin = &checkpoint.origin;
    let time = if record.timestamp_ms == -1 { "none".into() } else { format_timestamp(record.timestamp_ms) };
    let mut lines = vec![
        format!("valid proof of {}/{}@{}", origin.topic, origin.partition, record.offset),
        format!("tree       {origin} of size {}", checkpoint.size),
    ];
    lines.extend((!cosignatures.is_empty()).then(|| format!("cosigned   {}", cosigners(cosignatures))));
    lines.push(format!("timestamp  {time}"));
    lines.push(format!("key        {}", quoted(record.key.as_deref())));
    lines.push(format!("value      {}", quoted(record.value.as_deref())));
    for (key, value) in &record.headers {
        lines.push(format!("header     {} = {}", quoted(Some(key)), quoted(value.as_deref())));
    }
    lines.join("\n") + "\n"
}

/// Quotes bytes on one line, so that a record cannot imitate another line of the output.
fn quoted(bytes: Option<&[u8]>) -> String {
    let Some(bytes) = bytes else { return "null".to_owned() };
    let chunks = bytes.utf8_chunks();
    let escaped =
        chunks.map(|chunk| format!("{}{}", chunk.valid().escape_debug(), chunk.invalid().escape_ascii()));
    format!("\"{}\"", escaped.collect::<String>())
}
