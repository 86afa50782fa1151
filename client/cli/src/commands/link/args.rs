//! The arguments of `cairn link`. The global options select the target, and [`SourceArgs`] the source.

use super::check::CheckArgs;
use crate::{
    commands::{profile, topic::config::plain_value},
    support::{
        failure::Failure,
        values::{self, DurationArg, key_value, whole_name},
    },
};
use cairn_link::Options;
use clap::{Args, Subcommand};
use regex_lite::Regex;
use std::{collections::BTreeMap, net::SocketAddr, num::NonZeroU32, path::PathBuf};

/// Printed at the end of `cairn link --help`.
pub(crate) const EXAMPLES: &str = "\
Examples:
  export CAIRN_SOURCE_KAFKA=client.properties               or --source-profile east, for a Cairn source
  cairn link check                                          what would not work
  cairn link run old --regex '.*' --groups '.*' --acls
  cairn link status old                                     lag, losses and verified offsets
  cairn link verify old                                     while producers still run
  cairn link promote old orders                             after a disaster: --force
  cairn link revert old orders                              the way back

--broker, --profile and the security options select the cluster that holds the copies.
";

const SOURCE: &str = "Source";

/// Subcommands of `link`.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum LinkCommand {
    /// Report what would not work after a move to Cairn, and how much disk the copies need; exit 1 if anything blocks it
    Check {
        #[command(flatten)]
        args: Box<CheckArgs>,
        #[command(flatten)]
        from: SourceArgs,
    },
    /// Copy topics with equal offsets, and their settings, group offsets, ACLs and schemas, until stopped
    Run(Box<RunArgs>),
    /// Show each topic's lag, losses, problems and verified offsets
    #[command(visible_alias = "describe")]
    Status {
        /// The link's name
        #[arg(value_parser = profile::name)]
        name: String,
    },
    /// List the links that write to this cluster
    #[command(visible_alias = "ls")]
    List,
    /// Accept the losses that the link has reported so far, so that the doctor reports only later ones
    Acknowledge {
        /// The link's name
        #[arg(value_parser = profile::name)]
        name: String,
        /// Topics whose losses to accept [default: all]
        #[arg(value_name = "TOPIC", value_delimiter = ',')]
        topics: Vec<String>,
    },
    /// Compare the copies with their source record by record; exit 7 if they differ
    Verify(VerifyArgs),
    /// Complete and verify copies, and open them to producers
    Promote(PromoteArgs),
    /// Make promoted topics read-only, and return their new records and their groups to the source
    Revert(RevertArgs),
}

impl LinkCommand {
    /// Returns the options of the source, unless the command works without one.
    pub(super) fn source(&self) -> Option<&SourceArgs> {
        match self {
            Self::Check { from, .. } => Some(from),
            Self::Run(args) => Some(&args.from),
            Self::Verify(args) => Some(&args.from),
            Self::Promote(args) => (!args.force).then_some(&args.from),
            Self::Revert(args) => Some(&args.from),
            Self::Status { .. } | Self::List | Self::Acknowledge { .. } => None,
        }
    }
}

/// Selects the source.
#[derive(Clone, Debug, Args)]
pub(crate) struct SourceArgs {
    /// Kafka client properties of the cluster to read; a Cairn cluster in --source or --source-profile takes precedence
    #[arg(long, help_heading = SOURCE, value_name = "FILE", env = "CAIRN_SOURCE_KAFKA")]
    pub(super) source_kafka: Option<PathBuf>,
    /// Shell command that prints an OAUTHBEARER token for Kafka
    #[arg(long, help_heading = SOURCE, value_name = "COMMAND")]
    pub(super) token_command: Option<String>,
    /// Comma-separated addresses of the cluster to read: Kafka's if --source-kafka has no bootstrap.servers, otherwise the gRPC
    /// addresses of a Cairn cluster, which gets credentials only from --source-profile
    #[arg(long, help_heading = SOURCE, value_name = "HOST:PORT", value_delimiter = ',', value_parser = |text: &str| values::address(text).map(|_| text.to_owned()))]
    pub(super) source: Vec<String>,
    /// Profile with the addresses, timeouts and credentials of a Cairn cluster to read
    #[arg(long, help_heading = SOURCE, value_name = "NAME", value_parser = profile::name)]
    pub(super) source_profile: Option<String>,
}

/// Arguments of `link run`.
#[derive(Clone, Debug, Args)]
pub(crate) struct RunArgs {
    /// The link's name
    #[arg(value_parser = profile::name)]
    pub(super) name: String,
    /// Topics to copy, in addition to those that the link already has
    #[arg(value_name = "TOPIC", value_delimiter = ',', required_unless_present = "regex")]
    pub(super) topics: Vec<String>,
    /// Also copy the topics whose whole name matches, including those that are created later; repeat this at every start
    #[arg(long, value_name = "PATTERN", value_parser = whole_name)]
    pub(super) regex: Option<Regex>,
    /// Stop selecting new topics in a link that had --regex
    #[arg(long, conflicts_with = "regex")]
    no_regex: bool,
    /// Omit the topics whose whole name matches from those of --regex; '' omits none [default: the stored pattern]
    #[arg(long, value_name = "PATTERN", value_parser = whole_name, requires = "regex")]
    pub(super) exclude: Option<Regex>,
    /// Use this setting for the copies instead of the source's, or omit it with KEY=; stored with the link; may be repeated
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = key_value)]
    pub(super) config: Vec<(String, String)>,
    /// Remove this stored --config, so that the copies follow the source again; may be repeated
    #[arg(long, value_name = "KEY")]
    pub(super) reset_config: Vec<String>,
    /// Copy the offsets of the consumer groups whose whole name matches; '' selects none [default: the stored pattern]
    #[arg(long, value_name = "PATTERN", value_parser = whole_name)]
    pub(super) groups: Option<Regex>,
    /// Copy the source's ACLs; repeat this at every start
    #[arg(long)]
    pub(super) acls: bool,
    /// Stop copying ACLs in a link that had --acls
    #[arg(long, conflicts_with = "acls")]
    no_acls: bool,
    /// Import the schemas of this registry with their ids, instead of copying the topic _schemas; repeat this at every start
    #[arg(long, value_name = "URL")]
    pub(super) registry: Option<String>,
    /// Stop importing schemas in a link that had --registry
    #[arg(long, conflicts_with = "registry")]
    no_registry: bool,
    /// File with USER:PASSWORD for --registry
    #[arg(long, value_name = "FILE", requires = "registry")]
    pub(super) registry_user_file: Option<PathBuf>,
    /// PEM file with the authorities to trust for --registry [default: the system's]
    #[arg(long, value_name = "FILE", requires = "registry")]
    pub(super) registry_ca_file: Option<PathBuf>,
    /// Delete this topic's copy and copy it again, if it is stopped, reverted or differs from its source; may be repeated
    #[arg(long, value_name = "TOPIC", value_delimiter = ',')]
    pub(super) replace: Vec<String>,
    /// Read at most this many bytes per second, counted as the source stores them
    #[arg(long, value_name = "SIZE", value_parser = |text: &str| values::size(text.trim_end_matches("/s"), 1000..=u32::MAX))]
    pub(super) rate_limit: Option<u32>,
    /// The most bytes of records to hold in memory; each source broker can add one larger batch
    #[arg(long, value_name = "SIZE", default_value = "32MiB", value_parser = |text: &str| values::size(text, 65_536..=1 << 30))]
    pub(super) buffer_bytes: u32,
    /// Time between checks of the source's topics, lag, groups and ACLs
    #[arg(long, value_name = "DURATION", default_value = "5s")]
    pub(super) refresh_interval: DurationArg,
    /// Address on which to serve /metrics
    #[arg(long, value_name = "IP:PORT")]
    pub(super) listen: Option<SocketAddr>,
    /// List the topics that the link would copy, and change nothing
    #[arg(long)]
    pub(super) dry_run: bool,
    #[command(flatten)]
    pub(super) from: SourceArgs,
}

/// Combines an option with its negation. `None` if the command has neither.
fn choice(is_on: bool, is_off: bool) -> Option<bool> {
    (is_on || is_off).then_some(is_on)
}

impl RunArgs {
    pub(super) fn options(&self) -> Result<Options, Failure> {
        let mut settings = BTreeMap::new();
        for (key, value) in &self.config {
            let value = if value.is_empty() { Ok(String::new()) } else { plain_value(key, value) };
            settings.insert(key.clone(), value.map_err(|failure| Failure::usage(failure.message))?);
        }
        if self.registry.is_some() && self.topics.iter().any(|topic| topic == cairn_proto::schemas::TOPIC) {
            return Err(Failure::usage(
                "--registry imports schemas, so the link cannot also copy the registry's topic",
            ));
        }
        Ok(Options {
            topics: self.topics.clone(),
            include: self.regex.clone(),
            uses_regex: choice(self.regex.is_some(), self.no_regex),
            exclude: self.exclude.clone(),
            imports_schemas: choice(self.registry.is_some(), self.no_registry),
            settings,
            reset_settings: self.reset_config.clone(),
            groups: self.groups.clone(),
            copies_acls: choice(self.acls, self.no_acls),
            replace: self.replace.clone(),
            bytes_per_second_max: self.rate_limit.and_then(NonZeroU32::new),
            buffer_bytes: usize::try_from(self.buffer_bytes).unwrap_or(usize::MAX),
            refresh_interval: self.refresh_interval.0,
        })
    }
}

/// Arguments of `link verify`.
#[derive(Clone, Debug, Args)]
pub(crate) struct VerifyArgs {
    /// The link's name
    #[arg(value_parser = profile::name)]
    pub(super) name: String,
    /// Topics to compare [default: all that are not promoted]
    #[arg(value_name = "TOPIC", value_delimiter = ',')]
    pub(super) topics: Vec<String>,
    /// Also compare the offsets that are already verified
    #[arg(long)]
    pub(super) all: bool,
    /// Show how many offsets remain to be compared, and read no record
    #[arg(long)]
    pub(super) dry_run: bool,
    #[command(flatten)]
    pub(super) from: SourceArgs,
}

/// Arguments of `link promote`.
#[derive(Clone, Debug, Args)]
pub(crate) struct PromoteArgs {
    /// The link's name
    #[arg(value_parser = profile::name)]
    pub(super) name: String,
    /// Topics to promote
    #[arg(value_name = "TOPIC", required_unless_present = "all", value_delimiter = ',')]
    pub(super) topics: Vec<String>,
    /// Move all of the link's topics, and stop if the other cluster lacks a topic, user, ACL or quota
    #[arg(long, conflicts_with = "topics")]
    all: bool,
    /// First deny writes to the topics on the source, which is the default; fail without asking if that is impossible
    #[arg(long)]
    pub(super) fence: bool,
    /// Leave the source writable; stop its producers yourself, because their later records are not copied
    #[arg(long, conflicts_with = "fence")]
    pub(super) no_fence: bool,
    /// Let every user read a fenced source topic that has no ACL, as allow.everyone.if.no.acl.found did before
    #[arg(long, conflicts_with_all = ["no_fence", "force"])]
    pub(super) allow_reads: bool,
    /// Leave behind the state whose whole name matches, such as a group outside --groups, a queue or function:NAME
    #[arg(long = "skip", visible_alias = "skip-groups", value_name = "PATTERN", value_parser = whole_name)]
    pub(super) skip_groups: Option<Regex>,
    /// Do not wait until the link has imported the schemas of its --registry
    #[arg(long)]
    pub(super) skip_schemas: bool,
    /// Promote although a copy has deleted records that are within the source's retention
    #[arg(long)]
    pub(super) accept_data_loss: bool,
    /// Promote the copies as they are, without the source; records and offsets that were not copied are lost
    #[arg(long, conflicts_with = "fence")]
    pub(super) force: bool,
    /// How long to wait for the source's producers and consumers to stop
    #[arg(long, value_name = "DURATION", default_value = "5m")]
    pub(super) timeout: DurationArg,
    /// Show what the promotion would wait for, and change nothing
    #[arg(long)]
    pub(super) dry_run: bool,
    #[command(flatten)]
    pub(super) from: SourceArgs,
}

/// Arguments of `link revert`.
#[derive(Clone, Debug, Args)]
pub(crate) struct RevertArgs {
    /// The link's name
    #[arg(value_parser = profile::name)]
    pub(super) name: String,
    /// Topics to revert; for an unfinished promotion, this only lifts the fence
    #[arg(value_name = "TOPIC", required_unless_present = "all", value_delimiter = ',')]
    pub(super) topics: Vec<String>,
    /// Move all of the link's topics, and stop if the other cluster lacks a topic, user, ACL or quota
    #[arg(long, conflicts_with = "topics")]
    all: bool,
    /// For a Cairn source whose topic does not end where the promotion did: delete that topic, and copy it again
    #[arg(long)]
    pub(super) replace: bool,
    /// For a Kafka source: append the records although Kafka has gained or lost others since the promotion
    #[arg(long)]
    pub(super) force: bool,
    /// Revert although records, tombstones or schemas are lost; without this, the command names them and stops
    #[arg(long)]
    pub(super) accept_data_loss: bool,
    /// Leave behind the state whose whole name matches, such as a group outside --groups, a queue or function:NAME
    #[arg(long = "skip", visible_alias = "skip-groups", value_name = "PATTERN", value_parser = whole_name)]
    pub(super) skip_groups: Option<Regex>,
    /// How long to wait for this cluster's transactions and consumers to end
    #[arg(long, value_name = "DURATION", default_value = "5m")]
    pub(super) timeout: DurationArg,
    /// Show what would be returned, and change nothing
    #[arg(long)]
    pub(super) dry_run: bool,
    #[command(flatten)]
    pub(super) from: SourceArgs,
}
