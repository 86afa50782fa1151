//! What the leader of one partition remembers about its uploads, for one leader epoch.

use super::{
    chain::Chain,
    checks::Checks,
    erasure::BackupErasure,
    head::Head,
    job::{Done, Job, Shared},
    lag::Lag,
    plan::{self, Deferred, Step, Waiting},
    repair::Checked,
    retention::Retention,
};
use crate::{error::TierError, options::TierOptions, reset::has_lost_records, status::PendingUpload};
use cairn_base::{
    ages::Ages,
    clock::Monotonic,
    ids::{ClusterId, LeaderEpoch, Offset, TopicPartition},
};
use cairn_metadata::{LossConsent, PartitionRecord, TierKind, TierLoss, TierPointer, TierPolicy};
use cairn_replication::{Backlog, FetchError};
use futures_util::{
    FutureExt,
    future::{AbortHandle, Abortable, BoxFuture, abortable},
};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

/// After this many failures to load a backup's corrupt manifest, the leader writes a new backup.
const CORRUPT_LOADS_MAX: u32 = 3;
/// After this many failures to read a corrupt batch, the leader uploads the records after it.
const CORRUPT_READS_MAX: u32 = 3;
const HELD: &str = "the log has lost records that its backup still has, so the leader uploads nothing. To save them, run \
    `cairn cluster restore` on a new cluster. Then replace the backup with `cairn tier abandon`";

/// The clocks' readings.
pub(super) struct Time {
    pub(super) now: Monotonic,
    pub(super) wall_ms: i64,
    /// `None` while nothing may be deleted by age.
    pub(super) ages: Option<Ages>,
}

/// The settings of a topic that uploads depend on.
#[derive(Clone, Copy)]
pub(super) struct Settings {
    pub(super) policy: TierPolicy,
    pub(super) segment_bytes: u64,
    pub(super) holds_schemas: bool,
    /// `max.compaction.lag.ms`, if the topic is compacted and sets it.
    pub(super) compaction_lag_max: Option<Duration>,
}

/// The inputs of [`Partition::plan`].
pub(super) struct View<'a> {
    pub(super) record: &'a PartitionRecord,
    pub(super) settings: Settings,
    /// The local log from [`Partition::uploaded_end`] on.
    pub(super) backlog: Backlog,
    /// The partition's lost objects.
    pub(super) loss: Option<TierLoss>,
    pub(super) consent: Option<LossConsent>,
    pub(super) options: &'a TierOptions,
    pub(super) time: &'a Time,
}

/// A job that is due.
#[derive(Clone, Copy)]
pub(super) struct Work {
    pub(super) step: Step,
    start: Offset,
    /// The end of the records that were waiting at `planned`.
    backlog_end: Offset,
    planned: Monotonic,
}

/// A job in flight. Dropping this cancels it.
struct Running {
    work: Work,
    abort: AbortHandle,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.abort.abort();
    }
}

/// Consecutive failed jobs.
struct Failures {
    count: u32,
    since: Monotonic,
    last: TierError,
}

pub(super) type JobFuture = Abortable<BoxFuture<'static, (TopicPartition, Result<Done, TierError>)>>;

pub(super) struct Partition {
    id: TopicPartition,
    pub(super) epoch: LeaderEpoch,
    pub(super) kind: TierKind,
    pub(super) chain: Chain,
    pub(super) checks: Checks,
    pub(super) erasure: Option<BackupErasure>,
    /// The lost objects at the last plan.
    loss: Option<TierLoss>,
    /// Whether the last check found damage in a backup, which a rewrite repairs.
    is_backup_damaged: bool,
    /// When the last rewrite ended.
    rewritten_at: Option<Monotonic>,
    /// The job to start next.
    pub(super) due: Option<Work>,
    pub(super) is_queued: bool,
    /// The start that retention requires, if it is above the current one.
    pub(super) expired_below: Option<Offset>,
    head: Option<Arc<Head>>,
    /// The start of the newest manifest. Until `check_at`, it is assumed to be the pointer's.
    manifest_start: Offset,
    /// When to load the manifest once, in case the previous leader raised the start and did not trim it.
    check_at: Option<Monotonic>,
    /// Retention does not load an evicted manifest again before this time.
    reload_at: Monotonic,
    /// A time at which records were waiting, and how long they had waited by then.
    waiting: Option<(Monotonic, Duration)>,
    is_new: bool,
    /// The log has no batch between the uploaded end and this offset.
    gap_end: Offset,
    deferred: Option<Deferred>,
    /// Since when the leader has kept a backup with records that its log has lost.
    held_since: Option<Monotonic>,
    running: Option<Running>,
    failures: Option<Failures>,
    retry_at: Monotonic,
    lag: Lag,
    /// The records that may not be uploaded yet, usually because of an open transaction.
    pub(super) unstable: Lag,
}

impl Partition {
    pub(super) fn new(
        id: TopicPartition,
        epoch: LeaderEpoch,
        kind: TierKind,
        pointer: Option<TierPointer>,
        checks: Checks,
    ) -> Self {
        Self {
            id,
            epoch,
            kind,
            chain: Chain::new(pointer),
            checks,
            erasure: None,
            loss: None,
            is_backup_damaged: false,
            rewritten_at: None,
            due: None,
            is_queued: false,
            expired_below: None,
            head: None,
            manifest_start: pointer.map_or(Offset::ZERO, |pointer| pointer.start),
            check_at: None,
            reload_at: Monotonic::default(),
            waiting: None,
            is_new: true,
            gap_end: Offset::ZERO,
            deferred: None,
            held_since: None,
            running: None,
            failures: None,
            retry_at: Monotonic::default(),
            lag: Lag::default(),
            unstable: Lag::default(),
        }
    }

    pub(super) fn uploaded_end(&self) -> Offset {
        self.chain.uploaded().map_or(Offset::ZERO, |uploaded| uploaded.end)
    }

    /// Updates `due`, `expired_below` and the lag.
    pub(super) fn plan(&mut self, view: &View<'_>) {
        let backlog = &view.backlog;
        let now = view.time.now;
        let uploaded = self.chain.uploaded();
        let start = match uploaded {
            Some(uploaded) if self.kind == TierKind::Tier => uploaded.start,
            _ => uploaded.map_or(Offset::ZERO, |uploaded| uploaded.start).max(backlog.local_start),
        };
        let upload = self.plan_upload(view, start);
        let is_load_due = self.plan_retention(view, start) || self.check_at.is_some_and(|at| now >= at);
        let is_held = self.holds_backup(view, uploaded.as_ref());
        let erasure = self.erasure.as_ref();
        let erase =
            erasure.and_then(|erasure| erasure.plan(&self.chain, backlog, view.settings.policy.uploads, now));
        let step = match uploaded.filter(|uploaded| uploaded.manifest.is_some()) {
            _ if is_held => None,
            _ if erase.is_some() => erase,
            Some(backup) if self.needs_rewrite(view, &backup) => {
                view.settings.policy.uploads.then_some(Step::Rewrite)
            }
            Some(_) if upload.is_none() && start > self.manifest_start => Some(Step::Trim),
            Some(_) if upload.is_none() && is_load_due => Some(Step::Load),
            _ => upload,
        };
        let committed = self.chain.committed.map_or(Offset::ZERO, |committed| committed.end);
        self.lag.update(committed, if upload.is_some() { backlog.end } else { self.uploaded_end() }, now);
        self.unstable.update(
            backlog.end,
            if view.settings.policy.uploads { backlog.log_end } else { backlog.end },
            now,
        );
        if step.is_none() {
            self.failures = None;
        }
        // A check has its own backoff, so that neither it nor an upload can fail and keep the other waiting.
        let manifest = self.chain.committed.and_then(|committed| committed.manifest);
        let check = self.checks.is_due(manifest, view.loss.as_ref(), now).then_some(Step::Check);
        let step = check.or(step.filter(|_| now >= self.retry_at)).filter(|_| self.running.is_none());
        self.loss.clone_from(&view.loss);
        self.due = step.map(|step| Work { step, start, backlog_end: backlog.end, planned: now });
    }

    fn plan_upload(&mut self, view: &View<'_>, start: Offset) -> Option<Step> {
        let View {
            settings: Settings { policy, segment_bytes, holds_schemas, .. },
            backlog,
            options,
            time,
            ..
        } = view;
        if std::mem::take(&mut self.is_new) {
            // Count the time under earlier leaders, or frequent elections would postpone the upload indefinitely.
            let age_ms = backlog.oldest_append_ms.map_or(0, |oldest| time.wall_ms.saturating_sub(oldest));
            self.waiting = Some((time.now, Duration::from_millis(u64::try_from(age_ms).unwrap_or(0))));
            self.check_at = (start > Offset::ZERO).then(|| Monotonic(time.now.0 + options.deletion_delay));
        }
        self.waiting = (backlog.bytes > 0 && backlog.end > self.gap_end)
            .then(|| self.waiting.unwrap_or((time.now, Duration::ZERO)));
        let (since, before) = self.waiting.filter(|_| policy.uploads)?;
        let waiting = Waiting {
            backlog,
            waited: before + time.now.since(since),
            segment_bytes: *segment_bytes,
            holds_schemas: *holds_schemas,
            lag: policy.copy_lag,
            deferred: self.deferred.filter(|deferred| deferred.start == self.uploaded_end().max(start)),
        };
        plan::upload(&waiting, options, time.wall_ms)
    }

    /// Sets `expired_below`. Returns whether retention needs the manifest.
    fn plan_retention(&mut self, view: &View<'_>, start: Offset) -> bool {
        if self.kind != TierKind::Tier {
            return false;
        }
        let View { settings: Settings { policy, .. }, backlog, time, .. } = view;
        let is_too_old = |newest_ms| {
            let limit = policy.retention_ms.zip(time.ages.as_ref());
            limit.is_some_and(|(limit, ages)| ages.age_ms(newest_ms) > limit)
        };
        let retention = Retention { bytes: policy.retention_bytes, is_too_old: &is_too_old };
        let uploaded = self.chain.uploaded();
        let retained = retention.start(uploaded.as_ref(), self.head.as_deref(), backlog);
        self.expired_below = (retained > start).then_some(retained);
        self.head.is_none()
            && time.now >= self.reload_at
            && uploaded.is_some_and(|uploaded| retention.needs_manifest(&uploaded, backlog))
    }

    fn needs_rewrite(&self, view: &View<'_>, backup: &TierPointer) -> bool {
        let is_corrupt = self.failures.as_ref().is_some_and(|failures| {
            failures.count >= CORRUPT_LOADS_MAX && matches!(failures.last, TierError::Corrupt { .. })
        });
        // A rewrite cannot pass a corrupt batch, and the backup may have its only copy. Uploads continue instead.
        let is_outdated = (view.settings.policy.uploads
            && (self.is_backup_damaged || self.is_erasure_due(view, backup)))
            || plan::is_bloated(backup, &view.backlog, view.options);
        self.kind == TierKind::Backup
            && (is_corrupt
                || plan::is_diverged(backup, &view.backlog)
                || (is_outdated && !view.backlog.is_damaged))
    }

    /// Whether `max.compaction.lag.ms` requires a rewrite. It does so at most once for each lag, and not while the objects that the
    /// last rewrite replaced await their deletion: a short lag would fill the store with copies, and keep compaction paused.
    fn is_erasure_due(&self, view: &View<'_>, backup: &TierPointer) -> bool {
        let Some(lag) = view.settings.compaction_lag_max else { return false };
        let interval = lag.max(view.options.deletion_delay);
        self.rewritten_at.is_none_or(|at| view.time.now.since(at) >= interval)
            && plan::has_removed_records(backup, &view.backlog)
    }

    /// Whether the backup may be the only copy of lost records, and no operator has given them up.
    fn holds_backup(&mut self, view: &View<'_>, backup: Option<&TierPointer>) -> bool {
        let View { record, backlog, consent, time, .. } = view;
        if matches!(consent, Some(LossConsent::ReplaceBackup | LossConsent::SkipUnreadable))
            || !backup
                .is_some_and(|backup| has_lost_records(backup, record, backlog.log_end, backlog.epoch_before))
        {
            self.held_since = None;
            return false;
        }
        if self.held_since.is_none() {
            tracing::warn!(event = "backup_diverged", topic_id = %self.id.topic, partition = self.id.partition.get(), "{HELD}");
            self.held_since = Some(time.now);
        }
        true
    }

    /// Starts the job that is due.
    pub(super) fn start(&mut self, shared: &Arc<Shared>, cluster: ClusterId) -> Option<JobFuture> {
        let work = self.due.take()?;
        let partition = self.id;
        if work.step == Step::Check {
            self.checks.on_started(self.loss.as_ref());
        }
        if let Some(erasure) = &mut self.erasure {
            erasure.on_started(shared.sequence.load(Ordering::Relaxed));
        }
        let skips_damage = self.failures.as_ref().is_some_and(|failures| {
            failures.count >= CORRUPT_READS_MAX
                && matches!(failures.last, TierError::Log(FetchError::Damaged { .. }))
        });
        let job = Job {
            shared: Arc::clone(shared),
            cluster,
            partition,
            epoch: self.epoch,
            is_backup: self.kind == TierKind::Backup,
            uploaded: self.chain.uploaded(),
            head: self.head.clone(),
            start: work.start,
            loss: self.loss.clone(),
            skips_damage,
            attempted: Default::default(),
        };
        let (future, abort) = abortable(job.run(work.step).map(move |result| (partition, result)).boxed());
        self.running = Some(Running { work, abort });
        Some(future)
    }

    pub(super) fn is_rewriting(&self) -> bool {
        self.running.as_ref().is_some_and(|running| running.work.step == Step::Rewrite)
    }

    /// Takes the result of the job in flight.
    pub(super) fn finish(&mut self, result: Result<Done, TierError>, options: &TierOptions, now: Monotonic) {
        let Some(work) = self.running.take().map(|running| running.work) else { return };
        let earlier = self.failures.take_if(|_| work.step != Step::Check);
        if let Some(erasure) = &mut self.erasure {
            match &result {
                Ok(Done::Written { head, .. }) => erasure.on_finished(work.step, Some(head.manifest.id)),
                Ok(_) => erasure.on_finished(work.step, None),
                Err(_) => erasure.on_failed(Monotonic(now.0 + options.retry_max)),
            }
        }
        match result {
            Ok(Done::Checked(Checked { is_damaged, repaired })) => {
                self.checks.is_first = false;
                self.checks.on_finished(!is_damaged, options, now);
                self.is_backup_damaged = is_damaged && self.kind == TierKind::Backup;
                if let Some((head, dropped)) = repaired {
                    self.checks.await_commit(head.manifest.id);
                    self.chain.push(head.pointer(), dropped);
                    self.set_head(head);
                }
            }
            Err(error) if work.step == Step::Check => {
                tracing::debug!(partition = %self.id, "cannot check or repair the objects: {error}");
                self.checks.on_finished(false, options, now);
            }
            Ok(Done::Loaded(head)) => self.set_head(head),
            Ok(Done::Written { head, dropped, has_gap }) => {
                let is_rewritten = work.step == Step::Rewrite;
                if has_gap || (is_rewritten && (self.is_backup_damaged || self.loss.is_some())) {
                    self.checks.await_commit(head.manifest.id);
                }
                self.is_backup_damaged &= !is_rewritten;
                if is_rewritten {
                    self.rewritten_at = Some(now);
                }
                if head.manifest.end >= work.backlog_end {
                    self.waiting = Some((work.planned, Duration::ZERO));
                }
                self.chain.push(head.pointer(), dropped);
                self.set_head(head);
            }
            Ok(Done::Deferred(deferred)) => {
                self.deferred = Some(deferred);
                self.retry_at = Monotonic(now.0 + options.retry_min);
            }
            Ok(Done::Deleted) => {}
            Ok(Done::Nothing) => self.gap_end = work.backlog_end,
            Err(last) => {
                tracing::debug!(partition = %self.id, "upload failed: {last}");
                let (count, since) = earlier.map_or((1, now), |earlier| (earlier.count + 1, earlier.since));
                self.retry_at = Monotonic(now.0 + options.backoff(count));
                self.failures = Some(Failures { count, since, last });
            }
        }
    }

    fn set_head(&mut self, head: Head) {
        self.manifest_start = head.manifest.start;
        self.check_at = None;
        self.head = Some(Arc::new(head));
    }

    /// Charges the manifest's entries to `budget`, or drops the manifest from memory if they do not fit.
    pub(super) fn limit_memory(&mut self, budget: &mut usize, reload_at: Monotonic) {
        match budget.checked_sub(self.head.as_ref().map_or(0, |head| head.entry_count())) {
            Some(rest) => *budget = rest,
            // Keep it until the start that it justifies is committed.
            None if self.expired_below.is_some() => {}
            None => {
                self.head = None;
                self.reload_at = reload_at;
            }
        }
    }

    pub(super) fn pending(&self, now: Monotonic) -> Option<PendingUpload> {
        let failed =
            self.failures.as_ref().map(|failures| (now.since(failures.since), failures.last.to_string()));
        let held = self.held_since.map(|since| (now.since(since), HELD.to_owned()));
        let (blocked_for, error) = failed.or(held).unzip();
        let due_for = self.lag.due_for(now).max(blocked_for)?;
        Some(PendingUpload { partition: self.id, due_for, error, is_diverged: self.held_since.is_some() })
    }
}
