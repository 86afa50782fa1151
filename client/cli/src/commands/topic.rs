//! `cairn topic`: creates, inspects, alters and deletes topics.

mod checks;
pub(crate) mod config;
mod confirm;
mod describe;
mod elect;
mod erase;
mod reassign;
mod settings;
mod several;
mod throttles;

use crate::support::{
    deletions::{self, ConsentArgs, Deletion},
    exit::Exit,
    failure::Failure,
    prompt,
    session::Session,
    table::{self, Align, Table},
    values::key_value,
};
use cairn_client::{AdminError, NewTopic, SettingsChange, TopicAlteration, TopicSummary};
use cairn_durable::TopicRole;
use cairn_values::text::operand;
use clap::{ArgGroup, Args, Subcommand, value_parser};
use serde_json::json;

/// Subcommands of `topic`.
#[derive(Debug, Subcommand)]
pub(crate) enum TopicCommand {
    /// Create topics
    Create(CreateArgs),
    /// List all topics
    #[command(visible_alias = "ls")]
    List {
        /// Also show each topic's size
        #[arg(short, long)]
        sizes: bool,
    },
    /// Show the partitions, changed settings, throttles and problems of topics
    Describe {
        /// Topic names
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
        /// Also show the settings that have their built-in default; JSON output always has them
        #[arg(short, long)]
        all: bool,
    },
    /// Show a topic's settings, or change them with --set and --reset; all changes apply atomically
    Config(settings::ConfigArgs),
    /// Add partitions to a topic; it can change settings in the same step
    Alter(AlterArgs),
    /// Permanently delete topics and their records
    #[command(visible_alias = "rm")]
    Delete {
        /// Topic names
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
        /// Succeed if a topic does not exist
        #[arg(long)]
        if_exists: bool,
        /// Do not ask for confirmation; otherwise the command asks in a terminal if a topic has records or active consumers
        #[arg(short, long)]
        yes: bool,
        /// Count the records that would be deleted, but delete nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Permanently delete all records of topics; the topics, their settings and their end offsets remain
    Purge {
        /// Topic names
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
        #[command(flatten)]
        confirmation: ConfirmationArgs,
    },
    /// Permanently delete a partition's records before an offset
    DeleteRecords(DeleteRecordsArgs),
    /// Permanently remove a key's values from a compacted topic, and wait until no replica, journal or tiered object has them
    Erase(erase::EraseArgs),
    /// Move partition replicas to other brokers and wait for the reassignment to finish
    Reassign(reassign::ReassignArgs),
    /// Elect the preferred leaders, or force an unclean election if no replica has all acknowledged records
    ElectLeaders(elect::ElectArgs),
}

/// Arguments of `topic create`.
#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    /// Topic names, each 1 to 249 characters from a-z A-Z 0-9 . _ -
    #[arg(value_name = "NAME", required = true)]
    names: Vec<String>,
    /// Succeed if a topic already exists, and leave it unchanged
    #[arg(long)]
    if_not_exists: bool,
    /// Number of partitions [default: the broker's setting]
    #[arg(short, long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    partitions: Option<u32>,
    /// Number of replicas of each partition [default: the broker's setting]
    #[arg(short, long, value_name = "N", value_parser = value_parser!(u32).range(1..), visible_alias = "replicas")]
    replication_factor: Option<u32>,
    /// Set a topic configuration key, such as retention.ms=7d or retention.bytes=1GB; may be repeated
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = key_value)]
    config: Vec<(String, String)>,
}

/// Arguments of `topic alter`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("change").required(true).multiple(true).args(["partitions", "config"])))]
pub(crate) struct AlterArgs {
    /// Topic name
    name: String,
    /// New total number of partitions; it can only increase
    #[arg(short, long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    partitions: Option<u32>,
    /// Set a topic configuration key; an empty value restores the default; may be repeated
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = key_value)]
    config: Vec<(String, String)>,
    #[command(flatten)]
    consent: ConsentArgs,
}

/// Arguments of `topic delete-records`.
#[derive(Debug, Args)]
pub(crate) struct DeleteRecordsArgs {
    /// Topic name
    name: String,
    /// Partition to delete records from
    #[arg(short, long, value_name = "P")]
    partition: u32,
    /// First offset to keep; -1 deletes all records up to the high watermark
    #[arg(long, value_name = "OFFSET", allow_negative_numbers = true, value_parser = value_parser!(i64).range(-1..))]
    before: i64,
    #[command(flatten)]
    confirmation: ConfirmationArgs,
}

/// The flags of a command that deletes records from a topic.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct ConfirmationArgs {
    /// Do not ask for confirmation; otherwise the command asks in a terminal
    #[arg(short, long)]
    yes: bool,
    /// Count the records that would be deleted, but delete nothing
    #[arg(long)]
    dry_run: bool,
}

impl ConfirmationArgs {
    /// Fails if a user at a terminal declines the deletions.
    async fn confirm(self, deletions: &[Deletion]) -> Result<(), Failure> {
        if self.yes || self.dry_run || deletions.is_empty() || !prompt::is_interactive() {
            return Ok(());
        }
        deletions::confirm(deletions).await
    }
}

/// Runs the subcommand.
pub(crate) async fn run(command: &TopicCommand, session: &Session) -> Result<(), Failure> {
    match command {
        TopicCommand::Create(args) => {
            let topics =
                args.names.iter().map(|name| new_topic(name, args)).collect::<Result<Vec<_>, _>>()?;
            Box::pin(several::create(&args.names, topics, args.if_not_exists, session)).await
        }
        TopicCommand::List { sizes } => list(*sizes, session).await,
        TopicCommand::Describe { names, all } => {
            for (index, name) in names.iter().enumerate() {
                let description = session.describe(name, None).await?;
                let separator = if index == 0 { "" } else { "\n" };
                let throttles = match session.output.is_json() {
                    true => String::new(),
                    false => throttles::text(&description, session).await,
                };
                let text = || format!("{separator}{}{throttles}", describe::text(&description, *all));
                session.output.print(&describe::json(&description), text)?;
            }
            Ok(())
        }
        TopicCommand::Config(args) => Box::pin(settings::run(args, session)).await,
        TopicCommand::Alter(args) => alter(args, session).await,
        TopicCommand::Delete { names, if_exists, dry_run: true, .. } => {
            Box::pin(several::preview_deletion(names, *if_exists, session)).await
        }
        TopicCommand::Delete { names, if_exists, yes, .. } => {
            Box::pin(several::delete(names, *if_exists, *yes, session)).await
        }
        TopicCommand::Purge { names, confirmation } => Box::pin(purge(names, *confirmation, session)).await,
        TopicCommand::DeleteRecords(args) => Box::pin(delete_records(args, session)).await,
        TopicCommand::Erase(args) => Box::pin(erase::run(args, session)).await,
        TopicCommand::Reassign(args) => reassign::run(args, session).await,
        TopicCommand::ElectLeaders(args) => elect::run(args, session).await,
    }
}

fn new_topic(name: &str, args: &CreateArgs) -> Result<NewTopic, Failure> {
    let mut topic = NewTopic::named(name);
    if let Some(partitions) = args.partitions {
        topic = topic.partitions(partitions);
    }
    if let Some(replication_factor) = args.replication_factor {
        topic = topic.replication_factor(replication_factor);
    }
    for (key, value) in &args.config {
        topic = topic.config(key, config::plain_value(key, value)?);
    }
    Ok(topic)
}

async fn purge(names: &[String], confirmation: ConfirmationArgs, session: &Session) -> Result<(), Failure> {
    let dry_run = confirmation.dry_run;
    let topics = checks::purge(names, session).await?;
    let mut counted = Vec::from_iter(Deletion::of_topics(names, session).await.into_iter().flatten());
    confirmation.confirm(&counted).await?;
    for TopicSummary { name, partitions, .. } in topics {
        let deletions = Vec::from_iter(counted.extract_if(.., |deletion| deletion.topic == name));
        let mut starts = Vec::new();
        for partition in (0..partitions).filter(|_| !dry_run) {
            starts.push(session.client.admin().delete_records(&name, partition, None).await?);
        }
        let value = json!({ "topic": name, "purged": !dry_run, "log_start_offsets": starts });
        deletions::print(session, value, &deletions, dry_run, || {
            format!("deleted all records of topic '{name}'\n")
        })?;
    }
    Ok(())
}

async fn list(with_sizes: bool, session: &Session) -> Result<(), Failure> {
    let admin = session.client.admin();
    let listed = admin.list_topics().await?;
    let mut topics = Vec::new();
    if with_sizes {
        let names = Vec::from_iter(listed.iter().map(|topic| topic.name.clone()));
        for (topic, described) in listed.into_iter().zip(admin.describe_partitions(&names).await) {
            match described {
                Ok(description) => topics.push((topic, Some(describe::size_bytes(&description)))),
                // The topic was deleted after it was listed.
                Err(AdminError::UnknownTopic { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
    } else {
        topics.extend(listed.into_iter().map(|topic| (topic, None)));
    }
    if session.output.is_json() {
        for (topic, size_bytes) in &topics {
            let mut value = describe::summary_json(topic);
            if let (Some(fields), Some(size_bytes)) = (value.as_object_mut(), size_bytes) {
                fields.insert("size_bytes".into(), (*size_bytes).into());
            }
            session.output.print(&value, String::new)?;
        }
        return Ok(());
    }
    session.output.print(&(), || list_text(&topics, with_sizes))
}

fn list_text(topics: &[(TopicSummary, Option<u64>)], with_sizes: bool) -> String {
    if topics.is_empty() {
        return "no topics yet; create one with: cairn topic create NAME\n".into();
    }
    let mut columns = vec![("TOPIC", Align::Left), ("PARTITIONS", Align::Right), ("REPLICAS", Align::Right)];
    columns.extend(with_sizes.then_some(("SIZE", Align::Right)));
    columns.push(("", Align::Left));
    let mut table = Table::new(&columns);
    for (topic, size_bytes) in topics {
        let cells = [topic.name.clone(), topic.partitions.to_string(), topic.replication_factor.to_string()];
        // The JSON field covers only the topics that brokers write.
        let is_internal = topic.internal || TopicRole::of(&topic.name, false).is_internal();
        let note = if is_internal { "internal" } else { "" };
        table.row(cells.into_iter().chain(size_bytes.map(table::bytes)).chain([note.into()]));
    }
    table.render()
}

async fn alter(args: &AlterArgs, session: &Session) -> Result<(), Failure> {
    let name = &args.name;
    let mut alteration = TopicAlteration::of(name);
    if let Some(partitions) = args.partitions {
        alteration = alteration.partitions(partitions);
    }
    for (key, value) in &args.config {
        alteration = if value.is_empty() {
            alteration.reset_config(key)
        } else {
            alteration.config(key, config::plain_value(key, value)?)
        };
    }
    let dry_run = args.consent.dry_run;
    let deletions = args.consent.run(SettingsChange::topic(alteration), session).await?;
    let value = json!({ "topic": name, "altered": !dry_run });
    deletions::print(session, value, &deletions, dry_run, || {
        format!("altered topic '{name}'; inspect it with: cairn topic describe {}\n", operand(name))
    })
}

async fn delete_records(args: &DeleteRecordsArgs, session: &Session) -> Result<(), Failure> {
    let name = &args.name;
    let partition = args.partition;
    let before = (args.before >= 0).then_some(args.before);
    let deletions = Vec::from_iter(Deletion::of_records(name, partition, before, session).await);
    args.confirmation.confirm(&deletions).await?;
    if args.confirmation.dry_run {
        session.describe(name, Some(partition)).await?;
        let value = json!({ "topic": name, "partition": partition });
        return deletions::print(session, value, &deletions, true, String::new);
    }
    let start = session.client.admin().delete_records(name, partition, before).await?;
    let value = json!({ "topic": name, "partition": partition, "log_start_offset": start });
    if start < args.before {
        // This is not a broker error: records at or above the high watermark cannot be deleted yet.
        let message =
            format!("partition {partition} of '{name}' now begins at {start}, not at {}", args.before);
        return Err(Failure::new(Exit::Failed, message).detail("log_start_offset", start));
    }
    deletions::print(session, value, &deletions, false, || {
        format!("partition {partition} of '{name}' now begins at offset {start}\n")
    })
}
