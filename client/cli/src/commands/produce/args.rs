//! The options of `cairn produce`.

use super::{encode::SchemaArgs, json::JsonInput, record::LineParser};
use crate::support::{
    encoding::Encoding,
    escape,
    failure::Failure,
    producer_args::{AcksOption, BatchingArgs, CompressionOption, SendingArgs},
    values::key_value,
};
use bytes::Bytes;
use clap::{Args, ValueEnum};
use std::path::PathBuf;

/// The value of `--input`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(super) enum InputFormat {
    /// Each line is a record.
    #[default]
    Lines,
    /// Each line is a JSON object with key, value, headers and timestamp, as `consume --output json` prints it, or a response of
    /// the HTTP API with records.
    #[value(alias = "jsonl")]
    Json,
    /// The whole input, unchanged, is the value of one record.
    Whole,
}

/// Arguments of `produce`.
#[derive(Debug, Args)]
pub(crate) struct ProduceArgs {
    /// Topic to write to
    pub(super) topic: String,
    /// File to read; omit it or use - for standard input
    pub(super) file: Option<PathBuf>,
    /// How the input is divided into records
    #[arg(long, value_enum, ignore_case = true, default_value_t, value_name = "FORMAT")]
    pub(super) input: InputFormat,
    /// Use this key for every record
    #[arg(short, long, value_name = "TEXT", conflicts_with = "key_delimiter")]
    key: Option<String>,
    /// Split each line into key and value at the first C; blank lines are skipped, and any other line without C is an error
    #[arg(short = 'K', long, value_name = "C", value_parser = delimiter)]
    key_delimiter: Option<Bytes>,
    /// Add this header to every record; may be repeated
    #[arg(short = 'H', long, value_name = "K=V", value_parser = key_value)]
    pub(super) header: Vec<(String, String)>,
    /// Send values equal to TEXT as null (a tombstone, which deletes the key in a compacted topic)
    #[arg(long, value_name = "TEXT")]
    null_value: Option<String>,
    /// Send all records to this partition [default: chosen by key hash, or spread evenly without a key]
    #[arg(short, long, value_name = "P")]
    pub(super) partition: Option<u32>,
    /// Keep every byte of every line, including a byte order mark and the CR of CRLF, and skip no line
    #[arg(long)]
    pub(super) raw: bool,
    /// With --input json: encoding of lines without an "encoding" field; a dump of cairn consume needs none
    #[arg(long, value_enum, ignore_case = true)]
    encoding: Option<Encoding>,
    /// With --input json: send each record to the partition that its line names
    #[arg(long, conflicts_with = "partition")]
    keep_partitions: bool,
    /// Print the partition and offset of each acknowledged record instead of the summary
    #[arg(long)]
    pub(super) print_offsets: bool,
    /// Write all lines as one batch, and only if the first one gets offset N; otherwise write nothing and exit with 6
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i64).range(0..), conflicts_with_all = ["linger_ms", "batch_bytes"])]
    pub(super) expect_offset: Option<i64>,
    /// With --expect-offset: identifies the write, so that repeating the command succeeds without writing again [default: random]
    #[arg(long, value_name = "ID", requires = "expect_offset")]
    pub(super) append_id: Option<String>,
    /// Create the topic with the broker's defaults if it does not exist
    #[arg(long)]
    pub(super) create: bool,
    #[command(flatten)]
    pub(super) schemas: SchemaArgs,
    #[command(flatten)]
    pub(super) sending: SendingArgs,
    #[command(flatten)]
    pub(super) batching: BatchingArgs,
}

impl ProduceArgs {
    /// Rejects incompatible options. Called before the command connects.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        let is_json = self.input == InputFormat::Json;
        let problem = if is_json
            && (self.key.is_some() || self.key_delimiter.is_some() || self.null_value.is_some())
        {
            "--input json takes keys and nulls from each line: remove --key, --key-delimiter and --null-value"
        } else if !is_json && (self.encoding.is_some() || self.keep_partitions) {
            "--encoding and --keep-partitions need --input json"
        } else if self.input == InputFormat::Whole && self.key_delimiter.is_some() {
            "--input whole does not split the input: use --key instead of --key-delimiter"
        } else if !is_json
            && self.schemas.key_schema.is_some()
            && self.key.is_none()
            && self.key_delimiter.is_none()
        {
            "--key-schema needs keys: add --key, --key-delimiter or --input json"
        } else if self.expect_offset.is_some()
            && (self.sending.acks != AcksOption::All || self.sending.compression != CompressionOption::None)
        {
            "--expect-offset sends one uncompressed batch and waits for all replicas: remove --acks and --compression"
        } else if self.print_offsets && self.sending.acks == AcksOption::None {
            "--print-offsets needs acknowledgements: use --acks all or --acks leader"
        } else {
            return Ok(());
        };
        Err(Failure::usage(problem))
    }

    /// Builds the parser that these options describe.
    pub(super) fn parser(&self) -> LineParser {
        let json = JsonInput { encoding: self.encoding, keeps_partitions: self.keep_partitions };
        LineParser::new(&self.topic)
            .json((self.input == InputFormat::Json).then_some(json))
            .key(self.key.as_deref())
            .key_delimiter(self.key_delimiter.clone())
            .null_value(self.null_value.as_deref())
            .headers(&self.header)
            .partition(self.partition)
    }
}

fn delimiter(text: &str) -> Result<Bytes, String> {
    match escape::unescape(text) {
        Ok(bytes) if bytes.is_empty() => Err("the delimiter must not be empty".into()),
        Ok(bytes) => Ok(bytes.into()),
        Err(error) => Err(error.to_string()),
    }
}
