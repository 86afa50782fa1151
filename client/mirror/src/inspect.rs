//! Reads a mirror's lag, losses and problems from its state topic. Writes nothing, and does not need the mirror to run.

use crate::{
    Activity, Loss, MirrorError, Problem, STATE_TOPIC_PREFIX,
    Side::{Source, Target},
    context::{millis, unix_time},
    entry::Entry,
    error::{Interruption, OnSide as _},
    source::{CONCURRENT_REQUESTS, topic_ends},
    state::State,
    store::{self, Contents},
};
use cairn_client::{Client, Isolation};
use futures_util::{StreamExt as _, stream};
use serde::Serialize;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::timeout;

/// How long the lookup of one topic's lag may take. A source without a quorum still names leaders that are down.
const LAG_TIMEOUT: Duration = Duration::from_secs(5);

/// A mirror as of its last commit. The JSON form is the output of `cairn mirror status`.
#[derive(Clone, Debug, Serialize)]
pub struct MirrorReport {
    /// The mirror's name.
    pub name: String,
    /// The id of the cluster that it reads.
    pub source_cluster: String,
    /// The time of its last commit, in milliseconds since the Unix epoch.
    pub committed_ms: i64,
    /// The age of that commit when the state was read, in milliseconds.
    #[serde(skip)]
    pub commit_age_ms: u64,
    /// Whether the lags come from the source. Otherwise they are those of the last commit.
    pub lag_is_current: bool,
    /// Its topics, sorted by name.
    pub topics: Vec<TopicReport>,
    /// The groups that fail.
    pub group_errors: Vec<Problem>,
}

/// One topic of a [`MirrorReport`].
#[derive(Clone, Debug, Default, Serialize)]
pub struct TopicReport {
    /// The name on the source.
    pub topic: String,
    /// The name on the target.
    pub target_topic: String,
    /// Whether the topic was deleted on the source, or is no longer selected.
    pub dropped: bool,
    /// The source offsets that are not copied yet, if that is known.
    pub lag: Option<i64>,
    /// All losses, oldest first.
    pub losses: Vec<StoredLoss>,
    /// The current failures.
    pub errors: Vec<Problem>,
}

/// A loss with its time.
#[derive(Clone, Debug, Serialize)]
pub struct StoredLoss {
    /// When the mirror reported the loss, in milliseconds since the Unix epoch.
    pub timestamp_ms: u64,
    /// The loss.
    #[serde(flatten)]
    pub loss: Loss,
}

impl MirrorReport {
    /// Reports on the mirror with this name, or on all mirrors that write to `target`. With `source`, reports only on the mirrors
    /// of that cluster, and looks up their current lag there.
    ///
    /// # Errors
    /// A cluster does not respond or rejects a request, a state topic is invalid, or all mirrors have another source.
    pub async fn fetch(
        target: &Client,
        name: Option<&str>,
        source: Option<&Client>,
    ) -> Result<Vec<Self>, MirrorError> {
        Box::pin(fetch(target, name, source)).await.map_err(|interruption| match interruption {
            Interruption::Fatal(error) => error,
            other => MirrorError::Unavailable(other.to_string()),
        })
    }

    /// Returns `None` for a mirror that has never committed.
    fn new(name: &str, contents: Contents) -> Option<(Self, State)> {
        let mut topics: BTreeMap<String, TopicReport> = BTreeMap::new();
        for entry in &contents.entries {
            if let Entry::Loss { timestamp_ms, loss, exact_cause } = entry {
                let loss = Loss { cause: exact_cause.unwrap_or(loss.cause), ..loss.clone() };
                let report = topics.entry(loss.topic.clone()).or_default();
                report.losses.push(StoredLoss { timestamp_ms: *timestamp_ms, loss });
            }
        }
        let state = State::from_entries(contents.entries);
        let identity = state.identity.clone()?;
        // The first release stored neither field, so its lag is unknown.
        let sampled = state.checkpoints.iter().filter(|(_, at)| at.caught_up_ms > 0 || at.source_end > 0);
        for ((topic, _), checkpoint) in sampled {
            let lag = topics.entry(topic.to_string()).or_default().lag.get_or_insert(0);
            *lag += (checkpoint.source_end - checkpoint.position).max(0);
        }
        let (group_errors, errors): (Vec<_>, Vec<_>) =
            state.problems.iter().cloned().partition(|problem| problem.activity == Activity::TranslateGroup);
        for problem in errors {
            topics.entry(problem.name.clone()).or_default().errors.push(problem);
        }
        for topic in state.topics.keys() {
            topics.entry(topic.clone()).or_default();
        }
        let topics = topics.into_iter().map(|(topic, mut report)| {
            report.losses.sort_by_key(|stored| stored.timestamp_ms);
            let dropped =
                report.errors.is_empty() && state.topics.get(&topic).is_none_or(|known| known.is_dropped);
            let target_topic = format!("{}{topic}", identity.prefix);
            let lag = report.lag.filter(|_| !dropped);
            TopicReport { topic, target_topic, dropped, lag, ..report }
        });
        let report = Self {
            name: name.to_owned(),
            topics: topics.collect(),
            source_cluster: identity.source_cluster,
            committed_ms: contents.committed_ms?,
            commit_age_ms: millis(unix_time())
                .saturating_sub(u64::try_from(contents.committed_ms?).unwrap_or(0)),
            lag_is_current: false,
            group_errors,
        };
        Some((report, state))
    }

    async fn look_up_lags(&mut self, source: &Client, state: &State) {
        self.lag_is_current = true;
        let topics = stream::iter(self.topics.iter_mut().filter(|report| !report.dropped));
        let lookups = topics.for_each_concurrent(CONCURRENT_REQUESTS, |report| async move {
            let lag = timeout(LAG_TIMEOUT, current_lag(source, state, &report.topic)).await;
            let lag = lag.unwrap_or_else(|_| {
                Err(Interruption::Retry("source: timed out looking up the end offsets".to_owned()))
            });
            report.lag = lag.as_ref().ok().copied();
            if let Err(error) = lag {
                let name = report.topic.clone();
                let reason = error.to_string();
                let since_ms = millis(unix_time());
                // If the mirror has stored the same failure, that entry has the time at which it began.
                if !report.errors.iter().any(|known| known.reason == reason) {
                    report.errors.push(Problem { activity: Activity::CheckTopic, name, reason, since_ms });
                }
            }
        });
        lookups.await;
    }
}

async fn fetch(
    target: &Client,
    name: Option<&str>,
    source: Option<&Client>,
) -> Result<Vec<MirrorReport>, Interruption> {
    let source = match source {
        Some(source) => Some((source, source.admin().cluster_status().await.on(Source)?.cluster_id)),
        None => None,
    };
    let mut reports = Vec::new();
    let mut mismatch = None;
    for topic in target.admin().list_topics().await.on(Target)? {
        let found = topic.name.strip_prefix(STATE_TOPIC_PREFIX);
        let Some(found) = found.filter(|found| name.is_none_or(|name| name == *found)) else { continue };
        let contents = store::read(target, &topic.name, None).await?;
        let Some((mut report, state)) = MirrorReport::new(found, contents) else { continue };
        match &source {
            Some((_, cluster)) if *cluster != report.source_cluster => {
                let MirrorReport { name, source_cluster, .. } = report;
                mismatch = Some(MirrorError::OtherSource { given: cluster.clone(), name, source_cluster });
                continue;
            }
            Some((source, _)) => report.look_up_lags(source, &state).await,
            None => {}
        }
        reports.push(report);
    }
    match mismatch {
        Some(error) if reports.is_empty() => Err(error.into()),
        _ => Ok(reports),
    }
}

/// Returns the offsets from the stored positions to the source's high watermarks.
async fn current_lag(source: &Client, state: &State, topic: &str) -> Result<i64, Interruption> {
    let described = source.admin().describe_topic(topic).await.on(Source)?;
    if let Some(offline) = described.partitions.iter().find(|partition| partition.leader.is_none()) {
        return Err(Interruption::Retry(format!("source: {topic}/{} has no leader", offline.partition)));
    }
    let summary = described.summary;
    let is_same = state.topics.get(topic).is_some_and(|known| known.source_id == summary.topic_id);
    let ends = topic_ends(source, &topic.into(), summary.partitions, Isolation::ReadUncommitted).await?;
    Ok(ends.iter().map(|(key, end)| if is_same { (end - state.position(key)).max(0) } else { *end }).sum())
}
