//! The ways in which a job leaves the dead jobs: a redrive, a discard or retention. A full list drops jobs that have dead
//! letters, and keeps their number.
//!
//! A redrive may reopen any number of jobs. They enter the unfinished records only as far as the limit of those allows, so
//! the cost of an acknowledgement does not grow with them.
//!
//! Below feature level 6 the state cannot list dead jobs. Without a dead-letter topic they stay in the archiving state,
//! which every release stores, and count as unfinished.

use super::{
    Delivery,
    dead_jobs::{ALL, DEAD_RUNS_MAX, DeadJobs},
    spans::{Span, State, distance},
};
use cairn_base::ids::Offset;
use std::{ops::Range, sync::Arc};

/// Redriven jobs may die again and split their runs. They wait while there are this many dead runs.
const REDELIVERY_RUNS_MAX: usize = 2 * DEAD_RUNS_MAX;
/// A request for single offsets may split or add runs, up to this many in all.
const REQUEST_RUNS_MAX: usize = 4 * DEAD_RUNS_MAX;

/// What an operator does with dead jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeadJobAction {
    /// Delivers them again, with new delivery counts.
    Redrive,
    /// Delivers finished records again that are among [`DeadJobs::unlisted`]. Repeating the request changes nothing.
    RedriveLetters,
    /// Ends a redrive from letters: no letter reopens an offset that is unlisted now. The jobs that a full list has dropped and
    /// no letter has reopened count as lost.
    CloseLetters {
        /// [`DeadJobs::unlisted_version`] before the caller read the letters. With another version nothing changes, because
        /// the caller has not handled the offsets that were added since.
        version: u64,
    },
    /// Finishes them, unless they wait for their dead letters. A request for all includes those that a full list has dropped.
    Discard,
}

/// An operator's request for the dead jobs of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resolution {
    /// What happens to the jobs.
    pub action: DeadJobAction,
    /// Empty for all dead jobs. Offsets that are not dead are ignored.
    pub offsets: Vec<Offset>,
    /// Whether to change nothing.
    pub is_dry_run: bool,
}

/// The result of a [`Resolution`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resolved {
    /// The jobs to which it applied.
    pub offsets: Vec<Range<Offset>>,
    /// The number of further jobs, whose offsets a full list has dropped.
    pub unlisted: u64,
    /// The caller confirms the result once [`Delivery::is_durable`] holds for this number.
    pub sequence: u64,
}

impl Resolved {
    /// The number of jobs.
    pub fn jobs(&self) -> u64 {
        self.unlisted + self.offsets.iter().map(|offsets| distance(offsets.start, offsets.end)).sum::<u64>()
    }
}

impl Delivery {
    /// Redrives or discards dead jobs. `log_start` is the partition's current log start.
    ///
    /// # Errors
    /// Says why nothing was changed.
    pub fn resolve(&mut self, resolution: &Resolution, log_start: Offset) -> Result<Resolved, &'static str> {
        self.on_log_start(log_start);
        let mut named = resolution.offsets.clone();
        named.retain(|offset| (log_start..self.end).contains(offset));
        named.sort_unstable();
        named.dedup();
        let selected = match resolution.offsets.as_slice() {
            [] => Vec::from_iter(Some(log_start..ALL.end)),
            _ => named.iter().map(|offset| *offset..offset.next()).collect(),
        };
        let mut changed = self.clone();
        let offsets = match resolution.action {
            DeadJobAction::RedriveLetters => changed.reopen(&named)?,
            DeadJobAction::CloseLetters { .. } => Vec::new(),
            action => selected.into_iter().flat_map(|offsets| changed.take_dead(offsets, action)).collect(),
        };
        let unlisted = changed.take_unlisted(resolution);
        let runs = |delivery: &Self| delivery.dead_jobs.as_ref().map_or(0, |jobs| jobs.run_count());
        if runs(&changed) > runs(self).max(REQUEST_RUNS_MAX) {
            return Err(
                "the partition tracks too many single jobs: let workers finish the redriven ones first",
            );
        }
        if !resolution.is_dry_run && (!offsets.is_empty() || changed.dead_jobs != self.dead_jobs) {
            *self = changed;
            self.spans.compact();
            self.make_room_for_dead_jobs();
            self.redrive_write = self.writes.change();
        }
        // Even an empty result may come from a state that a reset or another leader has replaced.
        Ok(Resolved { offsets, unlisted, sequence: self.request_check() })
    }

    /// Applies a resolution to the jobs that a full list has dropped, and returns their number.
    fn take_unlisted(&mut self, resolution: &Resolution) -> u64 {
        let Some(jobs) = self.dead_jobs.as_mut() else { return 0 };
        match resolution.action {
            DeadJobAction::Discard if resolution.offsets.is_empty() => Arc::make_mut(jobs).discard_overflow(),
            DeadJobAction::CloseLetters { version } if version == jobs.unlisted_version => {
                let lost = Arc::make_mut(jobs).close_letters();
                self.lost += lost;
                lost
            }
            _ => 0,
        }
    }

    /// Applies a redrive or a discard to the dead jobs among `offsets`, and returns those.
    fn take_dead(&mut self, offsets: Range<Offset>, action: DeadJobAction) -> Vec<Range<Offset>> {
        let is_redrive = action == DeadJobAction::Redrive;
        let mut taken = Vec::new();
        if let Some(jobs) = self.dead_jobs.as_mut().map(Arc::make_mut) {
            for run in jobs.dead.remove(offsets.clone()) {
                if is_redrive {
                    jobs.redriven.insert(run.offsets.clone(), ());
                }
                taken.push(run.offsets);
            }
        }
        if !is_redrive && self.settings.has_dead_letters {
            return taken;
        }
        let state = match action {
            DeadJobAction::Discard => State::Finished,
            _ => State::Released { write: self.writes.sent + 1, due: None },
        };
        for span in self.spans.within(offsets) {
            if matches!(span.state, State::Archiving { .. }) {
                self.dead.total += span.records();
                *span = Span { state, ..Span::available(span.first..span.end) };
                taken.push(span.first..span.end);
            }
        }
        taken
    }

    /// Redrives those of these ascending offsets that are finished and unlisted, and returns them.
    fn reopen(&mut self, offsets: &[Offset]) -> Result<Vec<Range<Offset>>, &'static str> {
        let jobs = self.dead_jobs.as_mut().map(Arc::make_mut);
        let jobs = jobs.ok_or("a redrive from dead letters needs feature level 6: finish the upgrade")?;
        let mut reopened = Vec::new();
        for &offset in offsets {
            if !jobs.unlisted.contains(&offset) {
                continue;
            }
            jobs.unlisted.start = offset.next();
            let is_unfinished = self.spans.after(offset).first().is_some_and(|span| span.first <= offset);
            if !is_unfinished && !jobs.overlaps(offset..offset.next()) {
                jobs.redriven.insert(offset..offset.next(), ());
                jobs.overflow.remove(offset);
                reopened.push(offset..offset.next());
            }
        }
        Ok(reopened)
    }

    /// Makes redriven jobs available, if their redrive is durable and as far as there is room.
    pub(super) fn admit_redriven(&mut self) {
        let room = self.unfinished_room();
        if room == 0 || !self.is_durable(self.redrive_write) {
            return;
        }
        let may_admit = |jobs: &&mut Arc<DeadJobs>| {
            jobs.redriven.first().is_some() && jobs.dead.runs().len() < REDELIVERY_RUNS_MAX
        };
        let Some(jobs) = self.dead_jobs.as_mut().filter(may_admit) else { return };
        let admitted = Arc::make_mut(jobs).redriven.remove_lowest(room);
        self.spans.insert(admitted.into_iter().map(|run| Span::available(run.offsets)));
    }

    /// Keeps a queue with a dead-letter topic below the bound. Its users may handle the letters themselves, as on Kafka, and
    /// never redrive or discard a job.
    pub(super) fn make_room_for_dead_jobs(&mut self) {
        let may_unlist = |jobs: &&mut Arc<DeadJobs>| {
            jobs.is_full() && jobs.dead.runs().iter().any(|run| run.value.has_letter)
        };
        if self.settings.has_dead_letters
            && let Some(jobs) = self.dead_jobs.as_mut().filter(may_unlist)
        {
            Arc::make_mut(jobs).unlist_oldest();
            self.writes.is_dirty = true;
        }
    }

    /// Whether new records must wait: for redriven jobs, or because there are too many dead ones.
    pub(super) fn holds_back_new_records(&self) -> bool {
        self.dead_jobs.as_ref().is_some_and(|jobs| jobs.is_full() || jobs.redriven.first().is_some())
    }

    /// Whether the archiving records are dead jobs that have no other place, and wait only for an operator.
    pub(super) fn is_archiving_final(&self) -> bool {
        self.dead_jobs.is_none() && !self.settings.has_dead_letters
    }

    /// Whether [`Self::on_log_start`] would count a dead or redriven job as lost. No read shows that.
    pub fn has_dead_jobs_below(&self, log_start: Offset) -> bool {
        if let Some(jobs) = &self.dead_jobs {
            return jobs.overlaps(Offset::ZERO..log_start) || jobs.overflow_below(log_start) > 0;
        }
        let mut deleted = self.spans.0.iter().take_while(|span| span.first < log_start);
        self.is_archiving_final() && deleted.any(|span| matches!(span.state, State::Archiving { .. }))
    }

    /// Forgets the unlisted offsets once the log has none of them, so that later ones do not extend them over finished jobs.
    pub(super) fn drop_deleted_unlisted(&mut self, log_start: Offset) {
        let is_deleted =
            |jobs: &&mut Arc<DeadJobs>| !jobs.unlisted.is_empty() && jobs.unlisted.end <= log_start;
        if let Some(jobs) = self.dead_jobs.as_mut().filter(is_deleted) {
            Arc::make_mut(jobs).unlisted = Offset::ZERO..Offset::ZERO;
        }
    }

    /// Forgets the dead and redriven jobs below the log start, and returns their number.
    pub(super) fn drop_deleted_jobs(&mut self, log_start: Offset) -> u64 {
        let deleted = Offset::ZERO..log_start;
        let has_deleted = self.has_dead_jobs_below(log_start);
        let Some(jobs) = self.dead_jobs.as_mut().filter(|_| has_deleted) else { return 0 };
        let jobs = Arc::make_mut(jobs);
        let count = jobs.dead.count(deleted.clone()) + jobs.redriven.count(deleted.clone());
        jobs.dead.remove(deleted.clone());
        jobs.redriven.remove(deleted);
        count + jobs.drop_overflow_below(log_start)
    }
}
