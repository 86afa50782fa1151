//! Defines the commands and parses the process's arguments.

mod help;
mod hints;

use crate::{
    commands::{
        acl::{self, AclCommand},
        apply::{self, ApplyArgs, ExportArgs},
        bench::BenchCommand,
        canary::CanaryArgs,
        chaos::ChaosArgs,
        client::{self, ClientCommand},
        cluster::ClusterCommand,
        consume::ConsumeArgs,
        doctor::DoctorArgs,
        function::{self, FunctionCommand},
        group::GroupCommand,
        link::{self, LinkCommand},
        mirror::{self, MirrorArgs},
        produce::ProduceArgs,
        profile::{self, ProfileCommand},
        queue::{self, QueueCommand},
        quota::{self, QuotaCommand},
        schema::{self, SchemaCommand},
        seal::{self, SealCommand},
        security::SecurityCommand,
        table::{self, TableCommand},
        tier::TierCommand,
        topic::TopicCommand,
        transaction::{self, TransactionCommand},
        user::UserCommand,
        verify::VerifyArgs,
    },
    support::{exit, global_args::CommonOptions, output::OutputFormat},
};
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand, error::ErrorKind};
use clap_complete::Shell;

/// Printed at the end of `cairn group --help`.
const GROUP_EXAMPLES: &str = "\
Examples:
  cairn consume orders --group billing                                        consume as a group member
  cairn group describe billing                                                show lag in records and time
  cairn group reset-offsets billing --topic orders --to 2h --dry-run          preview a rewind of two hours
  cairn group reset-offsets billing --topic orders --to @2026-01-31T09:30:00Z
  cairn group reset-offsets billing --topic orders --partition 3 --to +1      skip one record
  cairn group delete-offsets billing --topic orders                           forget a topic
";

/// Produce and consume records, and manage the topics, consumer groups and brokers of a Cairn cluster.
#[derive(Debug, Parser)]
#[command(name = "cairn", version, after_help = exit::help(), arg_required_else_help = true)]
// Wrapping would split the examples, which users copy.
#[command(term_width = 0)]
pub(crate) struct CommandLine {
    #[command(flatten)]
    pub(crate) options: CommonOptions,
    #[command(subcommand)]
    pub(crate) command: Command,
}

impl CommandLine {
    /// Parses the process's arguments and environment.
    pub(crate) fn from_process() -> Result<Self, clap::Error> {
        let mut command = mirror::allow_topic_named_status(Self::command(), std::env::args_os());
        let matches = command.try_get_matches_from_mut(std::env::args_os());
        let matches = matches.map_err(|error| match error.kind() {
            ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
                help::arrange(Self::command()).try_get_matches().err().unwrap_or(error)
            }
            _ => hints::add(error, &command, std::env::args_os().skip(1)),
        })?;
        let mut line = Self::from_arg_matches(&matches).map_err(|error| error.format(&mut command))?;
        line.options.broker_source = matches.value_source("broker");
        Ok(line)
    }
}

/// The top-level commands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create, list, describe, configure, reassign and delete topics, and delete old records
    #[command(subcommand, arg_required_else_help = true, alias = "topics")]
    Topic(TopicCommand),
    /// Send each line of a file or of standard input as a record
    Produce(ProduceArgs),
    /// Print the records of one or more topics
    Consume(ConsumeArgs),
    /// List, describe and delete consumer groups and queues, and reset or delete their offsets
    #[command(subcommand, arg_required_else_help = true, alias = "groups", after_help = GROUP_EXAMPLES)]
    Group(GroupCommand),
    /// List and describe queues, change their settings, and redrive or discard their dead jobs
    #[command(subcommand, arg_required_else_help = true, alias = "queues", after_help = queue::EXAMPLES)]
    Queue(QueueCommand),
    /// List, describe and abort transactions, and show which ones hold back consumers
    #[command(subcommand, arg_required_else_help = true, alias = "transactions", after_help = transaction::EXAMPLES)]
    Transaction(TransactionCommand),
    /// Register, check, list, show and delete Avro, Protobuf and JSON schemas
    #[command(subcommand, arg_required_else_help = true, alias = "schemas", after_help = schema::EXAMPLES)]
    Schema(SchemaCommand),
    /// Filter, map or route records between topics with jq or WebAssembly, exactly once
    #[command(subcommand, arg_required_else_help = true, alias = "functions", after_help = function::EXAMPLES)]
    Function(FunctionCommand),
    /// Append the records of a topic to an Apache Iceberg table, exactly once
    #[command(subcommand, arg_required_else_help = true, alias = "tables", after_help = table::EXAMPLES)]
    Table(TableCommand),
    /// Show cluster status, drain or remove brokers, change quorum voters, or start a local cluster
    #[command(subcommand, arg_required_else_help = true)]
    Cluster(ClusterCommand),
    /// List the applications that use the cluster or a topic, with their libraries and rates
    #[command(subcommand, arg_required_else_help = true, alias = "clients", after_help = client::EXAMPLES)]
    Client(ClientCommand),
    /// Show what the object store holds and what a restore would lose, and verify or adopt its objects
    #[command(subcommand, arg_required_else_help = true)]
    Tier(TierCommand),
    /// Copy topics from Kafka or Cairn with equal offsets, to migrate or to keep a standby
    #[command(subcommand, arg_required_else_help = true, alias = "links", after_help = link::EXAMPLES)]
    Link(LinkCommand),
    /// Copy topics and consumer group offsets to another cluster, exactly once
    #[command(after_help = mirror::EXAMPLES)]
    Mirror(Box<MirrorArgs>),
    /// Make a topic tamper-evident: sign its records, and verify them later
    #[command(subcommand, arg_required_else_help = true, after_help = seal::EXAMPLES)]
    Seal(SealCommand),
    /// Create, list and delete users, and set their passwords
    #[command(subcommand, arg_required_else_help = true, alias = "users")]
    User(UserCommand),
    /// Allow or deny operations on topics, groups and the cluster
    #[command(subcommand, arg_required_else_help = true, alias = "acls", after_help = acl::EXAMPLES)]
    Acl(AclCommand),
    /// Limit the bytes, request time and connections of clients
    #[command(subcommand, arg_required_else_help = true, alias = "quotas", after_help = quota::EXAMPLES)]
    Quota(QuotaCommand),
    /// Make topics, schemas, functions, tables, users, ACLs and quotas match a file, and show the difference
    #[command(after_help = apply::EXAMPLES)]
    Apply(ApplyArgs),
    /// Print the topics, functions, tables, users, ACLs and quotas as a file for `cairn apply`
    Export(ExportArgs),
    /// Generate the certificates and the first user of a secure cluster, or renew the certificates
    #[command(subcommand, arg_required_else_help = true)]
    Security(SecurityCommand),
    /// Find the root causes of problems in the cluster; exit 1 if there is a warning or worse
    Doctor(DoctorArgs),
    /// Probe every broker end to end, and export availability and latency as Prometheus metrics
    Canary(CanaryArgs),
    /// Inject faults while checking that no record is lost or repeated
    Chaos(ChaosArgs),
    /// Measure throughput and latency against a running broker
    #[command(subcommand, arg_required_else_help = true)]
    Bench(BenchCommand),
    /// Verify every checksum in a stopped broker's data directory, or test a running cluster
    Verify(VerifyArgs),
    /// Save the addresses, timeouts and logins of clusters under names, and switch between them
    #[command(subcommand, arg_required_else_help = true, alias = "profiles", after_help = profile::EXAMPLES)]
    Profile(ProfileCommand),
    /// Print the version of this program
    Version,
    /// Print a completion script for a shell
    Completions {
        /// Shell to generate the script for
        #[arg(ignore_case = true)]
        shell: Shell,
    },
}

/// Returns the format that `--output` selects, so that a parse error can also be printed in that format.
pub(crate) fn requested_format(arguments: impl Iterator<Item = String>) -> OutputFormat {
    let mut previous = String::new();
    for argument in arguments.map(|argument| argument.to_ascii_lowercase()) {
        let value =
            if previous == "--output" { Some(argument.as_str()) } else { argument.strip_prefix("--output=") };
        match value {
            Some("json") => return OutputFormat::Json,
            Some("nagios") => return OutputFormat::Nagios,
            _ if argument == "--" => break,
            _ => previous = argument,
        }
    }
    OutputFormat::Table
}

#[cfg(test)]
mod tests;
