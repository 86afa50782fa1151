//! Updates, which store a partition's state without repeating the dead jobs that have not changed.
//!
//! An update is cumulative: it covers every change since the last complete snapshot, its base. That snapshot and the latest
//! update are therefore the whole state, and compaction may remove the updates between them.
//!
//! ```text
//! base (u64)  changed offsets (as runs, see `dead_jobs`)  snapshot that lists only the dead jobs at those offsets
//! ```

use super::{
    DeadJobs, Death, Runs, Snapshot,
    dead_jobs::{ALL, put_runs, take_runs},
};
use bytes::{Buf as _, BufMut as _};
use cairn_base::ids::Offset;
use std::{ops::Range, sync::Arc};

/// The most runs in an update. Every write repeats them until the next snapshot, which a lower limit makes more frequent.
const RUNS_MAX: usize = 200;
/// An update must have fewer runs than the whole list, by more than this factor.
const SAVING_MIN: usize = 3;

/// A state whose dead jobs equal those of an earlier write, except at some offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Update {
    /// The sequence number of the last complete write, or 0 for the open. The update applies to that state and to later ones.
    pub(crate) base: u64,
    /// Includes every offset whose dead or redriven job has changed since the base, even if it has changed back.
    changed: Runs<()>,
    /// Lists only the jobs in `changed`.
    pub(crate) snapshot: Snapshot,
}

impl Update {
    /// Returns the complete state. It shares the dead jobs of `earlier` if they have not changed.
    pub(crate) fn apply(&self, earlier: &Snapshot) -> Option<Snapshot> {
        let mut jobs = earlier.dead_jobs.clone()?;
        let part = self.snapshot.dead_jobs.as_deref()?;
        if select(&jobs, &self.changed) != *part {
            let DeadJobs { mut dead, mut redriven, .. } = Arc::unwrap_or_clone(jobs);
            copy(&part.dead, &mut dead, &self.changed);
            copy(&part.redriven, &mut redriven, &self.changed);
            jobs = Arc::new(with_runs(part, dead, redriven));
        }
        Some(Snapshot { dead_jobs: Some(jobs), ..self.snapshot.clone() })
    }

    /// Appends the encoded update.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.put_u64(self.base);
        put_runs(out, &self.changed, |()| 0);
        self.snapshot.encode(out);
    }

    /// Decodes all of `bytes`. Returns `None` if they are malformed.
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        let base = bytes.try_get_u64().ok()?;
        let changed = take_runs(&mut bytes, ALL.end, |tag| (tag == 0).then_some(()))?;
        Some(Self { base, changed, snapshot: Snapshot::decode(bytes)? })
    }
}

/// What a leader has changed in the dead jobs since its last complete write.
#[derive(Clone, Debug)]
pub(super) struct Changes {
    base: u64,
    /// The jobs of the last write.
    jobs: Arc<DeadJobs>,
    offsets: Runs<()>,
}

impl Changes {
    /// Starts at the complete state of the write `base`. Returns `None` below feature level 6, which has no updates.
    pub(super) fn since(base: u64, snapshot: &Snapshot) -> Option<Self> {
        Some(Self { base, jobs: snapshot.dead_jobs.clone()?, offsets: Runs::default() })
    }

    /// Returns the update that stores `snapshot`. After `None`, the caller writes the snapshot and starts again from it.
    pub(super) fn next_update(&mut self, snapshot: &Snapshot) -> Option<Update> {
        let jobs = snapshot.dead_jobs.as_ref()?;
        if !Arc::ptr_eq(jobs, &self.jobs) {
            let dead = differences(&self.jobs.dead, &jobs.dead);
            let redriven = differences(&self.jobs.redriven, &jobs.redriven);
            if dead.len() + redriven.len() > RUNS_MAX {
                return None;
            }
            for offsets in dead.into_iter().chain(redriven) {
                self.offsets.remove(offsets.clone());
                self.offsets.insert(offsets, ());
            }
            self.jobs = Arc::clone(jobs);
        }
        let part = select(jobs, &self.offsets);
        let runs = self.offsets.runs().len() + part.run_count();
        (runs <= RUNS_MAX && runs < jobs.run_count() / SAVING_MIN).then(|| Update {
            base: self.base,
            changed: self.offsets.clone(),
            snapshot: Snapshot { dead_jobs: Some(Arc::new(part)), ..snapshot.clone() },
        })
    }
}

/// Returns the offsets of the runs that only one of the two sets has.
fn differences<T: Copy + Eq>(old: &Runs<T>, new: &Runs<T>) -> Vec<Range<Offset>> {
    let mut found = Vec::new();
    let mut old = old.runs().iter().peekable();
    for run in new.runs() {
        while let Some(removed) = old.next_if(|old| old.offsets.start < run.offsets.start) {
            found.push(removed.offsets.clone());
        }
        if old.next_if_eq(&run).is_none() {
            found.push(run.offsets.clone());
        }
    }
    found.extend(old.map(|removed| removed.offsets.clone()));
    found
}

/// Makes `to` equal to `from` at the `selected` offsets.
fn copy<T: Copy + Eq>(from: &Runs<T>, to: &mut Runs<T>, selected: &Runs<()>) {
    for offsets in selected.runs().iter().map(|run| &run.offsets) {
        if !from.within(offsets.clone()).eq(to.within(offsets.clone())) {
            to.remove(offsets.clone());
            from.within(offsets.clone()).for_each(|run| to.insert(run.offsets, run.value));
        }
    }
}

/// Returns `jobs` with only the runs at the `selected` offsets.
fn select(jobs: &DeadJobs, selected: &Runs<()>) -> DeadJobs {
    let mut part = with_runs(jobs, Runs::default(), Runs::default());
    copy(&jobs.dead, &mut part.dead, selected);
    copy(&jobs.redriven, &mut part.redriven, selected);
    part
}

fn with_runs(jobs: &DeadJobs, dead: Runs<Death>, redriven: Runs<()>) -> DeadJobs {
    DeadJobs { dead, redriven, unlisted: jobs.unlisted.clone(), overflow: jobs.overflow.clone(), ..*jobs }
}
