//! `cairn topic erase`: writes tombstones for a key, and waits until the brokers have removed its values from all files.
//!
//! The brokers erase all partitions, because a replica or the backup may have values that the leader no longer has. Repeating the
//! command is therefore enough after any interruption. No message contains the key.

mod copies;
mod matches;
mod retention;

use crate::support::{
    failure::Failure,
    key_search::KeyArgs,
    progress::Progress,
    prompt,
    session::Session,
    table::{counted, duration, printable},
    values::DurationArg,
};
use cairn_client::{AdminError, SearchKey, TopicDescription};
use cairn_durable::TopicRole;
use cairn_proto::v1::{ErasureResponse, ErasureWait};
use clap::Args;
use matches::Matches;
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The least time between two lines of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
const RUN_AGAIN: &str = "the brokers continue the erasure; run this command again to confirm its end";

/// Arguments of `topic erase`.
#[derive(Debug, Args)]
#[command(mut_arg("key", |arg| arg.required(true).help("The key to erase, as for `cairn consume --key`")))]
pub(crate) struct EraseArgs {
    /// Topic name
    name: String,
    #[command(flatten)]
    key: KeyArgs,
    /// Do not ask for confirmation; required without a terminal
    #[arg(short, long)]
    yes: bool,
    /// Count the key's records and list the other copies, but change nothing
    #[arg(long)]
    dry_run: bool,
    /// Erase even if no record has the key, such as after its tombstones have expired
    #[arg(long)]
    allow_absent: bool,
    /// Fail if the brokers have not finished in this time; they still continue [default: wait indefinitely]
    #[arg(long, value_name = "DURATION")]
    timeout: Option<DurationArg>,
}

pub(super) async fn run(args: &EraseArgs, session: &Session) -> Result<(), Failure> {
    let name = &args.name;
    let admin = session.client.admin();
    let key = args.key.search_key()?.ok_or_else(|| Failure::usage("--key is required"))?;
    let topic = session.describe(name, None).await?;
    if topic.summary.internal || TopicRole::of(name, false).is_internal() {
        return Err(Failure::failed(format!(
            "topic '{name}' holds Cairn's own state, so no key can be erased"
        )));
    }
    // The broker omits the settings that the user may not read.
    if topic.configs.is_empty() {
        return Err(Failure::failed(format!(
            "not authorized to read the settings of topic '{name}', so nothing was erased"
        ))
        .advise("an erasure needs read, write, delete and describe-configs on the topic"));
    }
    if !retention::has_policy(&topic, "compact") {
        return Err(retention::explain(&topic, &Matches::find(&admin, &topic, &key).await?));
    }
    if !args.yes && !args.dry_run && !prompt::is_interactive() {
        return Err(Failure::usage("an erasure is permanent, and there is no terminal to confirm it")
            .advise("check it with --dry-run, and then add --yes"));
    }
    // Before the first tombstone, so that a missing permission or feature level changes nothing.
    let mut erasure = admin.start_erasure(name, true).await?;
    let found = Matches::find(&admin, &topic, &key).await?;
    if found.last_offsets.is_empty() && !args.allow_absent {
        return Err(Failure::failed(format!(
            "no record of topic '{name}' has this key, so nothing was erased"
        ))
        .detail("values", 0)
        .advise(
            "compare it with the keys that `cairn consume` prints. If it is right, add --allow-absent \
                 to remove any old values that files still have",
        ));
    }
    let link = admin.linked_topics().await?.into_iter().find(|linked| linked.name == *name);
    let active_link = link.as_ref().filter(|linked| !linked.is_promoted);
    if let Some(linked) = active_link.filter(|_| !found.is_deleted()) {
        return Err(Failure::failed(format!(
            "topic '{name}' accepts only the records of link '{}'",
            linked.link
        ))
        .advise(
            "erase the key on the source, and run this command again once the link has copied the tombstones",
        ));
    }
    let mut text = String::new();
    if args.dry_run {
        text += &plan(&topic, &found);
        text += "dry run: nothing was changed\n";
    } else {
        if !args.yes && !prompt::confirm(format!("{}Continue? [y/N] ", plan(&topic, &found))).await {
            return Err(Failure::failed("not confirmed; nothing was changed"));
        }
        if active_link.is_none() {
            found.write_tombstones(session, name).await?;
        }
        let id = admin.start_erasure(name, false).await?.id;
        erasure = wait(args, id, topic.summary.partitions, session).await?;
        verify(session, name, &key).await?;
        text += &outcome(&topic, &found);
    }
    let copies = copies::list(session, name, link.as_ref(), &erasure).await;
    let value = json!({
        "topic": name,
        "erased": !args.dry_run,
        "dry_run": args.dry_run,
        "values": found.values,
        "partitions": found.last_offsets.keys().collect::<Vec<_>>(),
        "key_encodings": found.encodings(),
        "tombstone_retention_ms": retention::limit(&topic, "delete.retention.ms"),
        "other_copies": copies,
    });
    session.output.print(&value, || text + &copies::text(&copies))
}

/// Describes what the erasure will do.
fn plan(topic: &TopicDescription, found: &Matches) -> String {
    let name = printable(&topic.summary.name);
    let mut text = match found.values {
        0 => format!(
            "topic '{name}' shows no value for the key; an erasure removes any that compaction has left in files\n"
        ),
        _ => format!("this permanently erases {} from topic '{name}'\n", found.describe()),
    };
    if found.encodings() > 1 {
        let encodings = found.encodings();
        text += &format!("{encodings} different stored keys match; --key-encoding hex selects one\n");
    }
    text += "the whole topic is compacted now: other keys keep their latest value, and lose their older ones";
    if let Some(lag_ms) = retention::limit(topic, "min.compaction.lag.ms").filter(|lag_ms| *lag_ms > 0) {
        text += &format!(", even within min.compaction.lag.ms ({})", duration(lag_ms));
    }
    text + "\n"
}

/// Describes a complete erasure.
fn outcome(topic: &TopicDescription, found: &Matches) -> String {
    let name = printable(&topic.summary.name);
    let mut text = match found.values {
        0 => format!("topic '{name}' showed no value for the key\n"),
        _ => format!("erased {} from topic '{name}'\n", found.describe()),
    };
    text += "no replica, journal or tiered object has its old values; other keys were compacted too\n";
    if !found.last_offsets.is_empty() {
        let kept = duration(retention::limit(topic, "delete.retention.ms").unwrap_or(0));
        text +=
            &format!("the key itself stays in its tombstones for at least delete.retention.ms ({kept})\n");
    }
    text
}

/// Returns once the metadata records the erasure's completion.
async fn wait(
    args: &EraseArgs,
    id: u64,
    partitions: u32,
    session: &Session,
) -> Result<ErasureResponse, Failure> {
    let admin = session.client.admin();
    let started = Instant::now();
    let progress = Progress::steps();
    let total = u64::from(partitions);
    let mut printed = String::new();
    let mut printed_at = started;
    loop {
        let described = admin.describe_erasure(&args.name, id).await;
        let erasure = described.map_err(|error| match error {
            AdminError::UnknownTopic { .. } => Failure::from(error)
                .advise("it was deleted during the erasure, so nothing confirms that its files are gone"),
            AdminError::Rejected { retryable: false, .. } => Failure::from(error),
            _ => Failure::from(error).advise(RUN_AGAIN),
        })?;
        if erasure.complete {
            return Ok(erasure);
        }
        let line = waiting_line(&erasure.waits);
        if args.timeout.is_some_and(|timeout| started.elapsed() >= timeout.0) {
            let encode = |wait: &ErasureWait| json!({ "broker_id": wait.broker_id, "reason": wait.reason, "partitions": wait.partitions });
            return Err(Failure::failed(format!("the erasure is not complete, and is {line}"))
                .detail("waits", erasure.waits.iter().map(encode).collect::<Vec<_>>())
                .advise(RUN_AGAIN));
        }
        let unfinished = erasure.waits.iter().map(|wait| wait.partitions.into()).max().unwrap_or(total);
        progress.set(total.saturating_sub(unfinished), total);
        progress.message(format!("partitions, {line}"));
        if line != printed && printed_at.elapsed() >= PROGRESS_INTERVAL {
            session.output.print_progress(&line);
            printed = line;
            printed_at = Instant::now();
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Names the brokers first, because the other waits often follow from them.
fn waiting_line(waits: &[ErasureWait]) -> String {
    let (brokers, others): (Vec<_>, Vec<_>) = waits.iter().partition(|wait| wait.broker_id.is_some());
    let describe = |wait: &ErasureWait| {
        let partitions = counted(wait.partitions.into(), "partition");
        match wait.broker_id {
            Some(broker) => format!("broker {broker} in {partitions} ({})", wait.reason),
            None => format!("{partitions} ({})", wait.reason),
        }
    };
    let parts: Vec<_> = brokers.into_iter().chain(others).map(describe).collect();
    format!("waiting for {}", if parts.is_empty() { "the brokers' reports".into() } else { parts.join(", ") })
}

/// Fails if the key still has a value. A producer may have written one since the first search, also to a new partition, and an
/// election that loses records can lose a tombstone.
async fn verify(session: &Session, name: &str, key: &SearchKey) -> Result<(), Failure> {
    let search =
        async { Matches::find(&session.client.admin(), &session.describe(name, None).await?, key).await };
    let left =
        search.await.map_err(|failure| failure.advise("run this command again to confirm the erasure"))?;
    if left.values == 0 {
        return Ok(());
    }
    Err(Failure::failed(format!("topic '{name}' still has {} after the erasure", left.describe()))
        .detail("values", left.values)
        .advise("stop whatever still writes the key, and run this command again"))
}
