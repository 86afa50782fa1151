//! A mirror's progress, for metrics: its totals, its problems, and its lag at the last sample of the source. Does no I/O.

use crate::{
    Activity, Problem,
    state::{PartitionKey, State},
};
use parking_lot::Mutex;
use serde::Serialize;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// End offsets of the source's partitions.
pub(crate) type Ends = Vec<(PartitionKey, i64)>;

/// The progress of one mirror. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Status(Arc<Mutex<Progress>>);

#[derive(Debug, Default)]
struct Progress {
    snapshot: Snapshot,
    /// `None` until the state is loaded.
    state: Option<State>,
    samples: BTreeMap<PartitionKey, Sample>,
    /// The time of the last sample that covered all topics.
    sampled_at: Option<Duration>,
    problems: BTreeMap<(Activity, String), Problem>,
}

/// What the samples of the source show about one partition.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sample {
    /// The last stable offset.
    pub(crate) end: i64,
    /// The time of the last sample that the mirror has reached.
    pub(crate) reached_at: Option<Duration>,
    /// The oldest sample that the mirror has not reached, with its time.
    pending: Option<(Duration, i64)>,
}

/// Counts since the mirror started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Totals {
    /// Records in committed transactions.
    pub records: u64,
    /// Their size before compression.
    pub bytes: u64,
    /// Records that were not copied because they came from the target.
    pub returned_records: u64,
    /// Reported losses.
    pub losses: u64,
    /// Failures that were retried.
    pub retries: u64,
}

/// The progress at one moment. Times count from the Unix epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// Counts since the mirror started.
    pub totals: Totals,
    /// Each partition's lag at the last sample of the source.
    pub lag: Vec<PartitionLag>,
    /// The mirror has copied, or reported as lost, all records that were readable on the source at this time.
    pub caught_up_at: Option<Duration>,
    /// When the last transaction committed.
    pub committed_at: Option<Duration>,
    /// When the offsets of all groups were last translated.
    pub groups_synced_at: Option<Duration>,
    /// The topics and groups that currently fail.
    pub problems: Vec<Problem>,
    /// The number of reported losses, by topic.
    pub topic_losses: BTreeMap<String, u64>,
}

/// The lag of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionLag {
    /// The topic's name on the source.
    pub topic: Arc<str>,
    /// The partition number.
    pub partition: u32,
    /// The offsets from the mirror's position to the source's last stable offset.
    pub offsets: i64,
}

impl Progress {
    fn check_pending(&mut self) {
        let Some(state) = &self.state else { return };
        let mut caught_up_at = self.sampled_at;
        for (key, sample) in &mut self.samples {
            if let Some((time, _)) = sample.pending.take_if(|(_, end)| state.position(key) >= *end) {
                sample.reached_at = Some(time);
            }
            caught_up_at = caught_up_at.min(sample.reached_at);
        }
        self.snapshot.caught_up_at = self.snapshot.caught_up_at.max(caught_up_at);
    }
}

impl Status {
    /// Returns the current progress.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        let problems = self.problems();
        Snapshot { problems, ..self.0.lock().snapshot.clone() }
    }

    pub(crate) fn count(&self, change: impl FnOnce(&mut Totals)) {
        change(&mut self.0.lock().snapshot.totals);
    }

    pub(crate) fn on_loss(&self, topic: &str) {
        let snapshot = &mut self.0.lock().snapshot;
        snapshot.totals.losses += 1;
        *snapshot.topic_losses.entry(topic.to_owned()).or_default() += 1;
    }

    pub(crate) fn problems(&self) -> Vec<Problem> {
        self.0.lock().problems.values().cloned().collect()
    }

    /// Records a failure. Returns the problem if it or its reason is new.
    pub(crate) fn add_problem(&self, mut problem: Problem) -> Option<Problem> {
        let mut progress = self.0.lock();
        let key = (problem.activity, problem.name.clone());
        progress.snapshot.totals.retries += 1;
        problem.since_ms = progress.problems.get(&key).map_or(problem.since_ms, |known| known.since_ms);
        let previous = progress.problems.insert(key, problem.clone());
        (previous.as_ref() != Some(&problem)).then_some(problem)
    }

    /// Removes an activity's problems, except those to keep, and returns their names.
    pub(crate) fn remove_problems(&self, activity: Activity, keep: impl Fn(&str) -> bool) -> Vec<String> {
        let mut progress = self.0.lock();
        let removed = progress.problems.extract_if(.., |(of, name), _| *of == activity && !keep(name));
        removed.map(|((_, name), _)| name).collect()
    }

    pub(crate) fn samples(&self) -> BTreeMap<PartitionKey, Sample> {
        self.0.lock().samples.clone()
    }

    /// Returns the committed state, or `None` until it is loaded.
    pub(crate) fn state(&self) -> Option<State> {
        self.0.lock().state.clone()
    }

    pub(crate) fn on_commit(&self, state: State, time: Duration) {
        let mut progress = self.0.lock();
        progress.state = Some(state);
        progress.snapshot.committed_at = Some(time);
        progress.check_pending();
    }

    pub(crate) fn on_groups_synced(&self, time: Duration) {
        self.0.lock().snapshot.groups_synced_at = Some(time);
    }

    /// Records the source's last stable offsets, which were requested at `time`. The topics in `failed` keep their last sample.
    pub(crate) fn on_sample(&self, ends: Ends, failed: &[Arc<str>], time: Duration) {
        let progress = &mut *self.0.lock();
        let Some(state) = &progress.state else { return };
        let mut previous = std::mem::take(&mut progress.samples);
        for (key, end) in ends {
            let known = previous.remove(&key).unwrap_or_default();
            // A pending sample cannot be reached if the log has been truncated since.
            let pending = known.pending.filter(|(_, pending)| *pending <= end).or(Some((time, end)));
            progress.samples.insert(key, Sample { end, pending, ..known });
        }
        progress.samples.extend(previous.into_iter().filter(|(key, _)| failed.contains(&key.0)));
        let lags = progress.samples.iter().map(|(key, sample)| PartitionLag {
            topic: Arc::clone(&key.0),
            partition: key.1,
            offsets: (sample.end - state.position(key)).max(0),
        });
        progress.snapshot.lag = lags.collect();
        if failed.is_empty() {
            progress.sampled_at = Some(time);
        }
        progress.check_pending();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkpoint::Checkpoint;

    #[test]
    fn caught_up_time_advances_only_when_a_sample_is_reached() {
        let status = Status::default();
        let key: PartitionKey = ("t".into(), 0);
        let commit = |position| {
            let mut checkpoint = Checkpoint::default();
            checkpoint.position = position;
            let checkpoints = [(key.clone(), Arc::new(checkpoint))].into();
            status.on_commit(State { checkpoints, ..State::default() }, Duration::ZERO);
        };
        let sample =
            |end, seconds| status.on_sample(vec![(key.clone(), end)], &[], Duration::from_secs(seconds));
        let progress =
            || (status.snapshot().lag[0].offsets, status.snapshot().caught_up_at.map(|at| at.as_secs()));
        commit(0);
        sample(10, 1);
        sample(20, 2);
        assert_eq!(progress(), (20, None));
        commit(15);
        sample(30, 3);
        assert_eq!(progress(), (15, Some(1)));
        sample(5, 4);
        assert_eq!(progress(), (0, Some(4)), "a truncated source does not block later samples");
        status.on_sample(Vec::new(), &["other".into()], Duration::from_secs(5));
        assert_eq!(status.snapshot().caught_up_at, Some(Duration::from_secs(4)), "a topic was not sampled");
    }
}
