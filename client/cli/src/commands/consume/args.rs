//! The options of `cairn consume`.

use super::{
    decode::{DecodeOption, Decoder},
    render::{EncodingOption, Renderer},
};
use crate::support::{
    failure::Failure,
    format::{self, Template},
    key_search::KeyArgs,
    output::Output,
    position,
    session::Session,
    values,
};
use cairn_client::Isolation;
use cairn_values::Position;
use clap::{Args, ValueEnum};
use regex_lite::Regex;
use std::io::IsTerminal as _;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// The partitions to read, by topic.
pub(super) type Selection = BTreeMap<Arc<str>, Vec<u32>>;

/// The values of `--isolation`.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum IsolationOption {
    /// Skip aborted records, and wait for open transactions to end
    #[value(alias = "read_committed")]
    ReadCommitted,
    /// Also print the records of open and aborted transactions
    #[value(alias = "read_uncommitted")]
    ReadUncommitted,
}

/// Arguments of `consume`.
#[derive(Debug, Args)]
pub(crate) struct ConsumeArgs {
    /// Topics to read
    #[arg(value_name = "TOPIC", required_unless_present = "regex")]
    pub(super) topics: Vec<String>,
    /// Also read the topics whose whole name matches this regular expression when the command starts
    #[arg(short, long, value_name = "PATTERN", value_parser = whole_name_pattern)]
    pub(super) regex: Option<Regex>,
    /// Read only this partition [default: all]
    #[arg(short, long, value_name = "P")]
    pub(super) partition: Option<u32>,
    #[command(flatten)]
    pub(super) key: KeyArgs,
    /// With --key: print only the key's last record. Between partitions, the timestamp decides
    #[arg(long, requires = "key")]
    pub(super) latest: bool,
    /// Join this consumer group: share the partitions with its members, resume from its committed offsets, and commit
    /// printed records
    #[arg(short, long, value_name = "NAME", conflicts_with_all = ["partition", "until", "key"])]
    pub(super) group: Option<String>,
    /// Join this queue: share single records with its members, in no particular order, and accept each printed record. With
    /// --exit-at-end, exit once the queue is empty
    #[arg(long, value_name = "GROUP", conflicts_with_all = ["group", "partition", "until", "isolation", "key"])]
    pub(super) queue: Option<String>,
    /// With --group: static member ID; a process that restarts with the same ID keeps its partitions
    #[arg(long, value_name = "ID", requires = "group")]
    pub(super) instance_id: Option<String>,
    /// With --group: remove this member from the group after this long without a heartbeat [default: 45]
    #[arg(long, value_name = "SECONDS", requires = "group", value_parser = session_timeout)]
    pub(super) session_timeout: Option<Duration>,
    /// Start position in each partition: beginning (earliest), end (latest), an offset, -N for the last N records, an age
    /// such as 2h, a date or time such as 2026-01-31T09:30 (UTC unless it has an offset), or @UNIX_MILLISECONDS. With
    /// --group or --queue, only beginning and end are allowed, and they apply to partitions without a committed offset or to
    /// topics that the queue does not read yet
    #[arg(
        short = 'o',
        long,
        visible_alias = "offset",
        value_name = "POSITION",
        default_value = "beginning",
        allow_hyphen_values = true,
        value_parser = position::parse
    )]
    pub(super) from: Position,
    /// Stop before this position in each partition; takes the forms of --from, and implies --exit-at-end
    #[arg(long, visible_alias = "to", value_name = "POSITION", allow_hyphen_values = true, value_parser = position::parse)]
    pub(super) until: Option<Position>,
    /// Exit after N records
    #[arg(short = 'n', short_alias = 'c', long, aliases = ["num", "max-messages"], value_name = "N")]
    pub(super) count: Option<u64>,
    /// Exit after reading the records that existed when the command started, instead of waiting for more; --key implies this
    #[arg(short, long)]
    pub(super) exit_at_end: bool,
    /// Which records of transactions to print
    #[arg(
        long,
        alias = "isolation-level",
        value_enum,
        ignore_case = true,
        value_name = "LEVEL",
        default_value = "read-committed"
    )]
    isolation: IsolationOption,
    #[arg(short, long, value_name = "TEMPLATE", help = format::HELP)]
    format: Option<Template>,
    /// With --output json: encoding of keys, values and headers [default: base64]
    #[arg(long, value_enum, ignore_case = true)]
    encoding: Option<EncodingOption>,
    /// Print Avro, Protobuf and JSON Schema records as JSON, using the schema registry
    #[arg(long, value_enum, ignore_case = true, value_name = "WHAT")]
    decode: Option<DecodeOption>,
}

impl ConsumeArgs {
    /// Rejects incompatible options, and prints a hint about a likely mistake. Called before the command connects.
    pub(crate) fn check(&self, output: Output) -> Result<(), Failure> {
        self.key.search_key()?;
        if self.format.is_some() && output.is_json() {
            return Err(Failure::usage("--format cannot be used with --output json")
                .advise("remove one of the two options"));
        }
        if self.encoding.is_some() && !output.is_json() {
            return Err(Failure::usage("--encoding needs --output json"));
        }
        if self.group.is_some() && !matches!(self.from, Position::Beginning | Position::End) {
            return Err(Failure::usage(
                "with --group, --from must be beginning or end; it applies to partitions without a committed offset",
            )
            .advise("to change a group's offsets, use: cairn group reset-offsets"));
        }
        if self.queue.is_some() && !matches!(self.from, Position::Beginning | Position::End) {
            return Err(Failure::usage(
                "with --queue, --from must be beginning or end; it applies to topics that the queue does not read yet",
            )
            .advise("to change a queue's offsets, use: cairn group reset-offsets"));
        }
        if self.format.as_ref().is_some_and(Template::may_expect_kcat_value) {
            output.print_note("note: %s prints the value's size; write %v for the value, or %S for the size");
        }
        Ok(())
    }

    pub(super) fn isolation(&self) -> Isolation {
        match self.isolation {
            IsolationOption::ReadCommitted => Isolation::ReadCommitted,
            IsolationOption::ReadUncommitted => Isolation::ReadUncommitted,
        }
    }

    /// Builds the renderer that these options describe.
    pub(super) fn renderer(&self, session: &Session) -> Renderer {
        Renderer::new(session.output, self.format.clone(), self.encoding, std::io::stdout().is_terminal())
            .decoder(self.decode.map(|option| Decoder::new(session.client.schemas(), option)))
    }
}

fn session_timeout(text: &str) -> Result<Duration, String> {
    let second = Duration::from_secs(1);
    values::duration(text, second, second..=86_400 * second)
}

fn whole_name_pattern(text: &str) -> Result<Regex, regex_lite::Error> {
    // Check the pattern alone first, so that unbalanced parentheses cannot pair with the added ones.
    Regex::new(text).and_then(|_| Regex::new(&format!("^(?:{text})$")))
}
