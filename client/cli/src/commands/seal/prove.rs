//! `cairn seal prove`: prints the proof that one record is sealed.

use crate::support::{failure::Failure, session::Session};
use serde_json::json;
use std::{path::PathBuf, str::FromStr};

/// The arguments of `cairn seal prove`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// The record, such as audit/0@4242
    #[arg(value_name = "TOPIC/PARTITION@OFFSET")]
    record: RecordName,
    /// The sealer's evidence directory, or a copy of it
    #[arg(long, value_name = "DIRECTORY")]
    dir: PathBuf,
}

#[derive(Clone, Debug)]
struct RecordName {
    topic: String,
    partition: u32,
    offset: i64,
}

impl FromStr for RecordName {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let (topic, rest) = text.rsplit_once('/')?;
            let (partition, offset) = rest.split_once('@')?;
            let offset = offset.parse().ok().filter(|offset| *offset >= 0)?;
            Some(Self { topic: topic.to_owned(), partition: partition.parse().ok()?, offset })
        };
        parse().ok_or("expected TOPIC/PARTITION@OFFSET, such as audit/0@4242")
    }
}

/// Prints the proof, or fails if the record does not match its leaf.
pub(super) async fn run(args: &Args, session: &Session) -> Result<(), Failure> {
    let RecordName { topic, partition, offset } = &args.record;
    let proof =
        cairn_seal::audit::prove(&session.client, &args.dir, topic, *partition, *offset).await?.to_string();
    let object = json!({ "topic": topic, "partition": partition, "offset": offset, "proof": proof });
    session.output.print(&object, || proof)
}
