//! The arguments of `cairn mirror`, and the connection options of its two clusters.

use crate::{
    commands::{profile, topic::config::plain_value},
    support::{
        credentials::CredentialArgs,
        failure::Failure,
        global_args::{CommonOptions, GlobalArgs},
        producer_args::CompressionOption,
        values::{self, DurationArg, key_value, whole_name},
    },
};
use cairn_client::Compression;
use cairn_mirror::{Options, Side};
use clap::{Args, Subcommand, parser::ValueSource};
use regex_lite::Regex;
use std::{ffi::OsString, net::SocketAddr, num::NonZeroU32, time::Duration};

/// Printed at the end of `cairn mirror --help`.
pub(crate) const EXAMPLES: &str = "\
Examples:
  cairn mirror orders payments --source east-1 --target west-1
  cairn mirror --regex '.*' --groups '.*' --source-profile east --target-profile west       every topic and group
  cairn mirror readings --source 9095 --target-profile hub --prefix site7. --rate-limit 200KB
  cairn mirror status --target west-1                                                       lag, losses and errors

A cluster with a profile uses only that profile's credentials. The security options apply to a cluster without one.
";

const CLUSTERS: &str = "Clusters";

/// Arguments of `mirror`.
#[derive(Clone, Debug, Args)]
#[command(subcommand_negates_reqs = true, disable_help_subcommand = true)]
pub(crate) struct MirrorArgs {
    #[command(subcommand)]
    pub(super) command: Option<MirrorCommand>,
    /// Topics to copy. Name `_schemas` to copy the schema registry
    #[arg(value_name = "TOPIC", required_unless_present = "regex", value_delimiter = ',')]
    topics: Vec<String>,
    /// Also copy the topics whose whole name matches, including those that are created later
    #[arg(long, value_name = "PATTERN", value_parser = whole_name)]
    regex: Option<Regex>,
    /// Omit the topics whose whole name matches from those of --regex
    #[arg(long, value_name = "PATTERN", value_parser = whole_name, requires = "regex")]
    exclude: Option<Regex>,
    /// Put this before each topic's name on the target
    #[arg(long, value_name = "TEXT", value_parser = profile::name)]
    prefix: Option<String>,
    /// Use this setting for the target topics instead of the source's; may be repeated
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = key_value)]
    config: Vec<(String, String)>,
    /// Translate the offsets of the consumer groups whose whole name matches
    #[arg(long, value_name = "PATTERN", value_parser = whole_name)]
    groups: Option<Regex>,
    /// Identifies the mirror's progress on the target; a new instance fences the one with the same name [default: the
    /// source's cluster id]
    #[arg(long, value_parser = profile::name)]
    name: Option<String>,
    /// Send at most this many bytes per second, counted before compression
    #[arg(long, value_name = "SIZE", value_parser = |text: &str| values::size(text.trim_end_matches("/s"), 1000..=u32::MAX))]
    rate_limit: Option<u32>,
    /// Compression codec for the batches that go to the target
    #[arg(short = 'z', long, value_enum, ignore_case = true, default_value_t, value_name = "CODEC")]
    compression: CompressionOption,
    /// The most bytes of records in one transaction; the mirror reads half as much ahead
    #[arg(long, value_name = "SIZE", default_value = "64MiB", value_parser = |text: &str| values::size(text, 65_536..=1 << 30))]
    buffer_bytes: u32,
    /// How long a transaction waits for more records
    #[arg(long, value_name = "DURATION", default_value = "100ms", value_parser = commit_interval)]
    commit_interval: Duration,
    /// Time between checks of the source's topics, lag and groups
    #[arg(long, value_name = "DURATION", default_value = "5s")]
    refresh_interval: DurationArg,
    /// Do not add the header that prevents loops; only for topics that are never copied back
    #[arg(long)]
    no_origin_header: bool,
    /// Exit with code 1 when records were deleted or lost, instead of reporting them and continuing
    #[arg(long)]
    stop_on_loss: bool,
    /// If the end of a restored or truncated copy cannot be found on the source, or an earlier release left a gap in it, continue from an earlier position
    #[arg(long)]
    accept_repeats: bool,
    /// Copy records although their schema ids name other schemas on the target; only if consumers use the source's registry
    #[arg(long)]
    ignore_schema_ids: bool,
    /// Exit after copying the records that exist at the start
    #[arg(short, long)]
    exit_at_end: bool,
    /// Address on which to serve /metrics
    #[arg(long, value_name = "IP:PORT")]
    pub(super) listen: Option<SocketAddr>,
    /// Comma-separated gRPC addresses of the cluster to read
    #[arg(long, help_heading = CLUSTERS, value_name = "HOST:PORT", value_delimiter = ',', value_parser = values::address, required_unless_present = "source_profile")]
    source: Vec<String>,
    /// Profile with the addresses, timeouts and credentials of the cluster to read
    #[arg(long, help_heading = CLUSTERS, value_name = "NAME", value_parser = profile::name)]
    source_profile: Option<String>,
    /// Comma-separated gRPC addresses of the cluster to write
    #[arg(long, help_heading = CLUSTERS, value_name = "HOST:PORT", value_delimiter = ',', value_parser = values::address, required_unless_present = "target_profile")]
    target: Vec<String>,
    /// Profile with the addresses, timeouts and credentials of the cluster to write
    #[arg(long, help_heading = CLUSTERS, value_name = "NAME", value_parser = profile::name)]
    target_profile: Option<String>,
}

/// Subcommands of `mirror`.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum MirrorCommand {
    /// Show each mirrored topic's lag, losses and errors; with --source, `status` is the name of a topic to copy instead
    Status(StatusArgs),
}

/// Arguments of `mirror status`.
#[derive(Clone, Debug, Args)]
pub(crate) struct StatusArgs {
    /// Comma-separated gRPC addresses of the cluster that the mirror writes
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', value_parser = values::address, required_unless_present = "target_profile")]
    pub(super) target: Vec<String>,
    /// Profile of the cluster that the mirror writes
    #[arg(long, value_name = "NAME", value_parser = profile::name)]
    pub(super) target_profile: Option<String>,
    /// Show only the mirror with this name
    #[arg(long, value_parser = profile::name)]
    pub(super) name: Option<String>,
    /// Look up the current lag on this source cluster [default: show the lag at the mirror's last commit]
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', value_parser = values::address)]
    pub(super) lag_from: Vec<String>,
    /// Like --lag-from, with the source cluster's profile
    #[arg(long, value_name = "NAME", value_parser = profile::name)]
    pub(super) lag_from_profile: Option<String>,
}

/// Disables the subcommand `mirror status` if the arguments name a source, so that they can copy a topic named `status`.
pub(crate) fn allow_topic_named_status(
    command: clap::Command,
    mut arguments: impl Iterator<Item = OsString>,
) -> clap::Command {
    if !arguments.any(|argument| argument.as_encoded_bytes().starts_with(b"--source")) {
        return command;
    }
    // clap cannot remove a subcommand. No topic has this name.
    command.mut_subcommand("mirror", |mirror| {
        mirror.mut_subcommand("status", |status| status.name("(status)").hide(true))
    })
}

/// The connection options of both clusters.
#[derive(Debug)]
pub(crate) struct Clusters {
    pub(super) source: GlobalArgs,
    pub(super) target: GlobalArgs,
}

/// The upper bound leaves a transaction most of its timeout.
fn commit_interval(text: &str) -> Result<Duration, String> {
    let DurationArg(interval) = text.parse()?;
    if interval <= Duration::from_secs(20) { Ok(interval) } else { Err("expected at most 20s".to_owned()) }
}

impl MirrorArgs {
    pub(super) fn options(&self) -> Result<Options, Failure> {
        let setting = |(key, value): &(String, String)| {
            plain_value(key, value)
                .map(|value| (key.clone(), value))
                .map_err(|failure| Failure::usage(failure.message))
        };
        Ok(Options {
            name: self.name.clone(),
            topics: self.topics.clone(),
            include: self.regex.clone(),
            exclude: self.exclude.clone(),
            prefix: self.prefix.clone().unwrap_or_default(),
            settings: self.config.iter().map(setting).collect::<Result<_, _>>()?,
            groups: self.groups.clone(),
            origin_header: !self.no_origin_header,
            bytes_per_second_max: self.rate_limit.and_then(NonZeroU32::new),
            compression: match self.compression {
                CompressionOption::None => Compression::None,
                CompressionOption::Gzip => Compression::Gzip,
                CompressionOption::Snappy => Compression::Snappy,
                CompressionOption::Lz4 => Compression::Lz4,
                CompressionOption::Zstd => Compression::Zstd,
            },
            buffer_bytes: usize::try_from(self.buffer_bytes).unwrap_or(usize::MAX),
            commit_interval: self.commit_interval,
            refresh_interval: self.refresh_interval.0,
            stop_on_loss: self.stop_on_loss,
            accept_repeats: self.accept_repeats,
            ignore_schema_ids: self.ignore_schema_ids,
            exit_at_end: self.exit_at_end,
        })
    }

    /// Resolves each cluster's addresses, timeouts and credentials. The current profile applies to neither.
    pub(crate) fn clusters(&self, line: &mut CommonOptions) -> Result<Clusters, Failure> {
        if line.broker_source == Some(ValueSource::CommandLine) {
            return Err(
                Failure::usage("`cairn mirror` does not take --broker").advise("use --source and --target")
            );
        }
        let clusters = Clusters {
            source: cluster(line, Side::Source, &self.source, self.source_profile.as_deref())?,
            target: cluster(line, Side::Target, &self.target, self.target_profile.as_deref())?,
        };
        if self.source_profile.is_some() || self.target_profile.is_some() {
            check_password_variable([&clusters.source, &clusters.target])?;
        }
        Ok(clusters)
    }
}

/// Fails if both clusters would take their password from the environment.
pub(super) fn check_password_variable(clusters: [&GlobalArgs; 2]) -> Result<(), Failure> {
    let mut credentials = clusters.iter().map(|global| &global.credentials);
    if credentials.all(|given| given.username.is_some() && given.password_file.is_none()) {
        return Err(Failure::usage("CAIRN_PASSWORD would be sent to both clusters")
            .advise("unset it, and give each profile a --password-file"));
    }
    Ok(())
}

/// Returns the global options as they apply to one cluster. Leaves `line.global` as it was.
pub(super) fn cluster(
    line: &mut CommonOptions,
    side: Side,
    addresses: &[String],
    profile: Option<&str>,
) -> Result<GlobalArgs, Failure> {
    let given = line.global.clone();
    line.global.broker.clear();
    if let Some(name) = profile {
        line.profile = Some(name.to_owned());
        line.broker_source = None;
        line.global.credentials = CredentialArgs::default();
        profile::apply(line)?;
    } else {
        line.global.credentials.fill_from_environment()?;
    }
    let mut global = std::mem::replace(&mut line.global, given);
    if !addresses.is_empty() {
        global.broker = addresses.to_vec();
    }
    if global.broker.is_empty() {
        return Err(Failure::usage(format!("the {side}'s profile has no broker"))
            .advise(format!("add --{side} HOST:PORT")));
    }
    let on_side = |failure: Failure| Failure { message: format!("{side}: {}", failure.message), ..failure };
    global.load_credentials().map_err(on_side)?;
    Ok(global)
}
