//! `cairn tier status`: shows the condition of the store, and the offsets that a restore would lose.

use super::function_names;
use crate::support::{
    failure::Failure,
    session::Session,
    table::{
        Align::{Left, Right},
        Table, bytes, counted, duration, printable,
    },
};
use cairn_client::{PendingAdoption, TierMode, TierPartition, TierStatus, TierTopic};
use serde::Serialize;

const UNKNOWN: &str = "unknown";
/// Without a topic or `--partitions`, the output lists at most this many partitions.
const PARTITIONS_SHOWN: usize = 20;

/// Arguments of `tier status`.
#[derive(Debug, clap::Args)]
pub(crate) struct StatusArgs {
    /// Show only this topic, with all its partitions
    topic: Option<String>,
    /// List every partition, instead of the first 20 that would lose records
    #[arg(long)]
    partitions: bool,
}

#[derive(Serialize)]
struct Json<'a> {
    lost_offsets: u64,
    complete: bool,
    #[serde(flatten)]
    status: &'a TierStatus,
}

pub(super) async fn run(args: &StatusArgs, session: &Session) -> Result<(), Failure> {
    let admin = session.client.admin();
    let mut status = admin.tier_status().await?;
    function_names::add(&mut status, &session.client).await;
    if let Some(name) = &args.topic {
        status.topics.retain(|topic| topic.name == *name);
        status.hidden_topics = 0;
        if status.topics.is_empty() {
            // This distinguishes a missing permission from a missing topic.
            admin.describe_topic(name).await?;
            return Err(Failure::failed(format!("a restore does not cover topic {name}")));
        }
    }
    let json = Json { lost_offsets: status.lost_offsets(), complete: status.is_complete(), status: &status };
    session.output.print(&json, || {
        let partitions = partitions(&status, args.partitions || args.topic.is_some());
        let sections = [summary(&status), brokers(&status), topics(&status), partitions];
        sections.into_iter().filter(|section| !section.is_empty()).collect::<Vec<_>>().join("\n")
    })
}

fn at_least(is_complete: bool) -> &'static str {
    if is_complete { "" } else { "at least " }
}

fn summary(status: &TierStatus) -> String {
    let mut lines = vec![format!("cluster {}", status.cluster_id)];
    lines.push(match status.backup_age_ms.map(duration) {
        _ if !status.has_store() => "there is no backup: start the brokers with --remote-store".into(),
        None => "no controller reports a metadata backup, and a restore needs one".into(),
        Some(age) if status.backup_is_current => format!("the metadata backup is {age} old and current"),
        Some(age) => format!(
            "the metadata backup is {age} old and lacks later changes, such as new topics, users or uploads"
        ),
    });
    let lost = counted(status.lost_offsets(), "offset");
    lines.push(match (status.lost_offsets(), status.is_complete()) {
        (0, false) => "what a restore would lose now is unknown".into(),
        (_, is_complete) => format!("a restore now would lose {}{lost}", at_least(is_complete)),
    });
    lines.extend(
        status.topics.iter().filter_map(TierTopic::lost_contents).map(|lost| format!("  including {lost}")),
    );
    if status.topics.iter().any(|topic| topic.mode == TierMode::Local && topic.lost_offsets() > 0) {
        lines.push(
            "local topics lose all their records: set remote.backup.enable=true on them, or as a topic default".into(),
        );
    }
    if status.hidden_topics > 0 {
        let hidden = counted(status.hidden_topics.into(), "topic");
        lines.push(format!("this leaves out {hidden} that you may not describe"));
    }
    if status.brokers.iter().any(|broker| !broker.error.is_empty()) {
        lines.push(
            "the figures assume that the uploaded objects are intact; check them with: cairn tier verify"
                .into(),
        );
    }
    lines.extend(match status.pending_adoption {
        PendingAdoption::Restoring => Some(
            "the restore has not finished; if it was interrupted, repeat: cairn cluster restore --from CLUSTER".into(),
        ),
        PendingAdoption::Recovered => {
            Some("this recovered cluster uploads nothing until you run: cairn tier adopt".into())
        }
        PendingAdoption::Restored => Some(
            "this restored cluster shares objects with its source until you run: cairn tier adopt".into(),
        ),
        _ => None,
    });
    lines.extend(
        status.restored_from.iter().map(|source| format!("this cluster was restored from cluster {source}")),
    );
    lines.extend(status.other_backups.iter().map(|other| {
        format!("the store has a backup of cluster {other}, which is not running; see: cairn doctor explain backup-found")
    }));
    let unknown = status.unknown_prefixes.iter();
    lines.extend(
        unknown.map(|prefix| format!("the prefix {prefix} belongs to no known topic, and is never deleted")),
    );
    lines.iter().map(|line| printable(line) + "\n").collect()
}

fn brokers(status: &TierStatus) -> String {
    let mut table =
        Table::new(&[("BROKER", Right), ("CONDITION", Left), ("UPLOAD LAG", Right), ("STORE", Left)]);
    let mut errors = Vec::new();
    for broker in &status.brokers {
        let lag = duration(broker.upload_lag_ms);
        table.row([broker.broker_id.to_string(), broker.condition.name().into(), lag, broker.store.clone()]);
        errors.extend((!broker.error.is_empty()).then_some((&broker.broker_id, &broker.error)));
        let problem = broker.backup_problem.as_ref().filter(|problem| **problem != broker.error);
        errors.extend(problem.map(|problem| (&broker.broker_id, problem)));
    }
    for id in status.unreachable.keys() {
        table.row([id.to_string(), UNKNOWN.into(), UNKNOWN.into(), String::new()]);
    }
    let mut text = table.render();
    let errors = errors.into_iter().chain(&status.unreachable);
    text.extend(errors.map(|(id, error)| format!("broker {id}: {}\n", printable(error))));
    text
}

fn topics(status: &TierStatus) -> String {
    let mut table =
        Table::new(&[("TOPIC", Left), ("MODE", Left), ("IN STORE", Right), ("WOULD LOSE", Right)]);
    for topic in &status.topics {
        let lost = match (topic.lost_offsets(), topic.is_complete()) {
            (0, false) => UNKNOWN.into(),
            (lost, is_complete) => format!("{}{lost}", at_least(is_complete)),
        };
        table.row([topic.name.clone(), topic.mode.name().into(), bytes(topic.remote_bytes()), lost]);
    }
    if status.topics.is_empty() { String::new() } else { table.render() }
}

fn partitions(status: &TierStatus, shows_all: bool) -> String {
    let all =
        status.topics.iter().flat_map(|topic| topic.partitions.iter().map(|found| (&topic.name, found)));
    let mut rows = all
        .filter(|(_, found)| {
            shows_all || found.missing_offsets > 0 || found.loss.as_ref().is_none_or(|loss| !loss.is_empty())
        })
        .peekable();
    if rows.peek().is_none() {
        return String::new();
    }
    let mut table = Table::new(&[
        ("PARTITION", Left),
        ("START", Right),
        ("LOCAL START", Right),
        ("REMOTE END", Right),
        ("END", Right),
        ("WOULD LOSE", Left),
    ]);
    for (topic, found) in rows.by_ref().take(if shows_all { usize::MAX } else { PARTITIONS_SHOWN }) {
        let offsets = [found.start, found.local_start, found.remote_end, found.high_watermark];
        let offsets = offsets.map(|offset| offset.map_or_else(|| "-".into(), |offset| offset.to_string()));
        table.row([format!("{topic}/{}", found.partition)].into_iter().chain(offsets).chain([loss(found)]));
    }
    match rows.count() {
        0 => table.render(),
        more => format!("{}and {more} more; --partitions lists all\n", table.render()),
    }
}

fn loss(partition: &TierPartition) -> String {
    let latest = match &partition.loss {
        None => Some(UNKNOWN.into()),
        Some(loss) => (!loss.is_empty()).then(|| format!("offsets {} to {}", loss.start, loss.end - 1)),
    };
    let missing = (partition.missing_offsets > 0)
        .then(|| format!("{} in lost objects", counted(partition.missing_offsets, "offset")));
    let parts: Vec<_> = latest.into_iter().chain(missing).collect();
    if parts.is_empty() { "nothing".into() } else { parts.join(", and ") }
}
