//! Derives a link's status from its state. The views are also the JSON of `cairn link status`.

use crate::{Activity, Binding, Cutover, Loss, Phase, Problem, SourceKind, State, Stop};
use serde::Serialize;

/// A link is stale after this long without a heartbeat, or after [`HEARTBEATS_MISSED_MAX`] intervals if that is longer.
const HEARTBEAT_AGE_MS_MAX: u64 = 30_000;
const HEARTBEATS_MISSED_MAX: u64 = 3;

/// The condition of a whole link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum LinkHealth {
    /// The link runs, and nothing fails.
    Running,
    /// The link runs, and has a problem, a stopped topic or a mismatch.
    Failing,
    /// The link should copy, but has written no recent heartbeat.
    Stale,
    /// The link does not run, and all its topics are promoted or reverted.
    Finished,
}

/// The condition of one topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum TopicStatus {
    /// The link copies it.
    Copying,
    /// The link should copy it, but does not run.
    Stale,
    /// The link retries it.
    Failing,
    /// `verify` has found a difference.
    Mismatch,
    /// Its copy cannot continue its source.
    Stopped,
    /// `promote` has begun, and may have fenced the source.
    Promoting,
    /// It accepts producers.
    Promoted,
    /// It is promoted, and the source has records that it lacks.
    SourceWritten,
    /// `revert` has begun.
    Reverting,
    /// It is read-only, and its records are on the source.
    Reverted,
}

impl LinkHealth {
    /// The name in JSON.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Failing => "failing",
            Self::Stale => "stale",
            Self::Finished => "finished",
        }
    }
}

impl TopicStatus {
    /// The name in JSON.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Copying => "copying",
            Self::Stale => "stale",
            Self::Failing => "failing",
            Self::Mismatch => "mismatch",
            Self::Stopped => "stopped",
            Self::Promoting => "promoting",
            Self::Promoted => "promoted",
            Self::SourceWritten => "source_written",
            Self::Reverting => "reverting",
            Self::Reverted => "reverted",
        }
    }
}

/// A link's status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LinkView {
    /// The link's name.
    pub name: String,
    /// Its condition.
    pub state: LinkHealth,
    /// The source's protocol.
    pub source_kind: SourceKind,
    /// The source's cluster id.
    pub source_cluster: String,
    /// The time of the last heartbeat.
    pub heartbeat_ms: Option<u64>,
    /// The topics that have a copy, by name.
    pub topics: Vec<TopicView>,
    /// The failures at the last heartbeat that belong to none of `topics`.
    pub problems: Vec<Problem>,
    /// How many failures did not fit into the heartbeat.
    pub omitted_problems: usize,
    /// Describes the ACLs that the link left on only one cluster at the last heartbeat.
    pub acl_differences: Vec<String>,
}

/// A topic's status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TopicView {
    /// The topic's name.
    pub topic: String,
    /// Its condition.
    pub state: TopicStatus,
    /// The offsets that remain to be copied. `None` unless the link runs and can look up the source's ends.
    pub lag: Option<u64>,
    /// Every record that the source had at this time has been copied, or reported as lost.
    pub caught_up_ms: Option<u64>,
    /// The copied offsets that `verify` has not compared yet.
    pub unverified: u64,
    /// The partitions at the last refresh.
    pub partitions: Vec<PartitionView>,
    /// Oldest first.
    pub losses: Vec<Loss>,
    /// The failures at the last heartbeat.
    pub problems: Vec<Problem>,
    /// The first difference in each partition that has one.
    pub mismatches: Vec<String>,
    /// Why the link has stopped copying the topic.
    pub stop: Option<Stop>,
    /// Whether a promotion has denied writes on the source.
    pub fenced: bool,
    /// Whether a `promote` or `revert` of this topic has written a heartbeat within the last 30 s.
    pub command_running: bool,
}

/// A partition's offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct PartitionView {
    /// The partition number.
    pub partition: u32,
    /// The end of the copy.
    pub position: i64,
    /// The source's high watermark.
    pub source_end: i64,
    /// Both sides have equal records below this offset.
    pub verified: i64,
}

impl State {
    /// Returns the link's status at `now_ms`, or `None` if the link has never started.
    #[must_use]
    pub fn view(&self, name: &str, now_ms: u64) -> Option<LinkView> {
        let definition = self.definition()?;
        let heartbeat = self.heartbeat();
        let is_running = heartbeat.is_some_and(|last| {
            let age_max = last.interval_ms.saturating_mul(HEARTBEATS_MISSED_MAX).max(HEARTBEAT_AGE_MS_MAX);
            !last.has_exited && now_ms.saturating_sub(last.time_ms) <= age_max
        });
        let problems = heartbeat.map(|last| last.problems.as_slice()).unwrap_or_default();
        let omitted_problems = heartbeat.map_or(0, |last| last.omitted_problems);
        let topics: Vec<TopicView> =
            self.bindings().map(|binding| self.topic_view(binding, problems, is_running, now_ms)).collect();
        let has = |states: &[TopicStatus]| topics.iter().any(|topic| states.contains(&topic.state));
        let is_cut_over = |topic: &TopicView| {
            matches!(topic.state, TopicStatus::Promoted | TopicStatus::Reverted | TopicStatus::SourceWritten)
        };
        let is_failing = !problems.is_empty()
            || omitted_problems > 0
            || has(&[TopicStatus::Stopped, TopicStatus::Mismatch]);
        let state = match is_running {
            true if is_failing => LinkHealth::Failing,
            true => LinkHealth::Running,
            false if !topics.is_empty() && topics.iter().all(is_cut_over) => LinkHealth::Finished,
            false => LinkHealth::Stale,
        };
        let is_of_topic =
            |problem: &&Problem| problem.activity.names_topic() && self.binding(&problem.name).is_some();
        Some(LinkView {
            name: name.to_owned(),
            state,
            source_kind: definition.source_kind,
            source_cluster: definition.source_cluster.clone(),
            heartbeat_ms: heartbeat.map(|last| last.time_ms),
            topics,
            problems: problems.iter().filter(|problem| !is_of_topic(problem)).cloned().collect(),
            omitted_problems,
            acl_differences: heartbeat.map(|last| last.acl_differences.clone()).unwrap_or_default(),
        })
    }

    fn topic_view(
        &self,
        binding: &Binding,
        all_problems: &[Problem],
        is_running: bool,
        now_ms: u64,
    ) -> TopicView {
        let id = &binding.copy_id;
        let is_own = |problem: &&Problem| problem.activity.names_topic() && problem.name == binding.topic;
        let problems: Vec<Problem> = all_problems.iter().filter(is_own).cloned().collect();
        let has = |activity| problems.iter().any(|problem| problem.activity == activity);
        let is_unchecked = has(Activity::CheckTopic)
            || all_problems.iter().any(|problem| problem.activity == Activity::Refresh);
        let mismatches: Vec<String> = self.mismatches(id).cloned().collect();
        let stop = self.stop(id).cloned();
        let cutover = self.cutover(id);
        let state = match cutover.map(|cutover| cutover.phase) {
            Some(Phase::Promoted) if has(Activity::SourceWritten) => TopicStatus::SourceWritten,
            Some(Phase::Promoted) => TopicStatus::Promoted,
            Some(Phase::Reverting) => TopicStatus::Reverting,
            Some(Phase::Reverted) => TopicStatus::Reverted,
            _ if stop.is_some() => TopicStatus::Stopped,
            _ if !mismatches.is_empty() => TopicStatus::Mismatch,
            Some(Phase::Promoting) => TopicStatus::Promoting,
            _ if !is_running => TopicStatus::Stale,
            _ if is_unchecked || has(Activity::CopyTopic) => TopicStatus::Failing,
            _ => TopicStatus::Copying,
        };
        let progress = self.progress(id);
        let offsets = progress.map(|progress| progress.partitions.as_slice()).unwrap_or_default();
        let partitions: Vec<PartitionView> = (0..)
            .zip(offsets)
            .map(|(partition, at)| PartitionView {
                partition,
                position: at.position,
                source_end: at.source_end,
                verified: self.verified(id, partition).offset,
            })
            .collect();
        let unverified = partitions.iter().map(|at| u64::try_from(at.position.saturating_sub(at.verified)));
        let has_lag = is_running && !is_unchecked && stop.is_none() && self.follows_source(id);
        let is_fenced = |cutover: &Cutover| {
            !cutover.fence.is_empty()
                && !cutover.may_be_unfenced
                && matches!(cutover.phase, Phase::Promoting | Phase::Promoted)
        };
        TopicView {
            topic: binding.topic.clone(),
            state,
            lag: offsets.iter().map(|at| at.lag()).reduce(u64::saturating_add).filter(|_| has_lag),
            caught_up_ms: progress.map(|progress| progress.caught_up_ms).filter(|time_ms| *time_ms > 0),
            unverified: unverified.flatten().fold(0, u64::saturating_add),
            partitions,
            losses: self.losses(id),
            problems,
            mismatches,
            stop,
            fenced: cutover.is_some_and(is_fenced),
            command_running: self
                .command_heartbeat_ms(id)
                .is_some_and(|time_ms| now_ms.saturating_sub(time_ms) <= HEARTBEAT_AGE_MS_MAX),
        }
    }
}
