//! A store under test and its model. Each change is applied to the model before the store, so that the model is valid
//! at every disk call of the change.

use super::{
    Settings, SharedModel,
    check::match_states,
    model::{LogModel, ModelBatch},
    repair::repair,
    settings::log_options,
};
use crate::faulty_disk::FaultyDisk;
use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use cairn_base::{
    clock::Clock,
    ids::{LeaderEpoch, LogId, Offset},
    testing::ManualClock,
};
use cairn_disk::SharedDisk;
use cairn_record::Batch;
use cairn_storage::{
    AppendError, Appended, CommitDriver, Log, LogOptions, ReadError, Store, StoreFailure, StoreSetup,
    TruncateError,
};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use std::{
    collections::{BTreeMap, VecDeque},
    path::PathBuf,
    sync::{Arc, OnceLock},
    time::Duration,
};

/// Which store errors are expected and do not fail the test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tolerance {
    /// None: no fault was injected.
    Nothing,
    /// A full disk: the store may reject writes but must not fail.
    Rejections,
    /// One injected disk error: the store may reject a write or fail.
    Failures,
}

/// A store under test.
pub struct Run {
    /// `None` only between the end of one store and the opening of the next.
    store: Option<Store>,
    pub(super) disk: SharedDisk,
    /// The same disk, if the run may corrupt it.
    pub faulty_disk: Option<FaultyDisk>,
    pub(super) path: PathBuf,
    pub(super) settings: Settings,
    pub(super) clock: Arc<ManualClock>,
    pub(super) random: ChaCha8Rng,
    /// Shared with the power-loss checker.
    pub model: SharedModel,
    /// Slices that readers still hold, each with a copy of its original bytes.
    pub(super) held_slices: VecDeque<(Bytes, Vec<u8>)>,
    pub(super) next_log: u64,
    pub(super) next_leader_epoch: i32,
    /// The last leader epoch started on each log since the store was opened.
    pub(super) leader_epochs: BTreeMap<u64, i32>,
    pub(super) options: BTreeMap<u64, LogOptions>,
    pub(super) tolerance: Tolerance,
    /// Every action so far, for the report.
    pub trace: Vec<String>,
}

impl Run {
    /// Opens the store on a disk whose state the model knows.
    ///
    /// # Errors
    /// The store fails to open, or its state is not allowed by the model.
    pub fn open(
        disk: SharedDisk,
        path: PathBuf,
        settings: Settings,
        seed: u64,
        model: SharedModel,
        tolerance: Tolerance,
    ) -> Result<Self> {
        let clock = Arc::new(ManualClock::at(1_700_000_000_000));
        clock.advance(Duration::from_secs(1));
        let store = open_store(&disk, &path, &settings, &clock, &model)?;
        let mut run = Self {
            store: Some(store),
            disk,
            faulty_disk: None,
            path,
            settings,
            clock,
            random: ChaCha8Rng::seed_from_u64(seed),
            model,
            held_slices: VecDeque::new(),
            next_log: 1,
            next_leader_epoch: 0,
            leader_epochs: BTreeMap::new(),
            options: BTreeMap::new(),
            tolerance,
            trace: Vec::new(),
        };
        run.resync_model()?;
        Ok(run)
    }

    /// Compares the store with the model, then resets the model to the observed state.
    fn resync_model(&mut self) -> Result<()> {
        let model = self.model.0.lock().clone();
        if let Some(id) = model.damaged {
            repair(self.store.as_ref().context("no store")?, id, &model, &mut self.random)
                .context("healing after a start")?;
        }
        let states = match_states(self.store()?, &model)?;
        let highest_id = self.model.0.lock().histories().map(|(id, _)| id).max().unwrap_or(0);
        self.next_log = self.next_log.max(highest_id + 1);
        for id in states.keys() {
            let latest = self.log(*id)?.latest_epoch().map_or(0, LeaderEpoch::get);
            self.next_leader_epoch = self.next_leader_epoch.max(latest);
        }
        self.model.0.lock().reset_to(states);
        self.leader_epochs.clear();
        for id in self.store()?.log_ids() {
            self.randomize_options(id.get())?;
        }
        Ok(())
    }

    pub(super) fn randomize_options(&mut self, id: u64) -> Result<()> {
        let options = log_options(&mut self.random);
        if options.compaction.is_some() {
            self.model.0.lock().mark_compactable(id);
        }
        self.log(id)?.set_options(options.clone());
        // No caller waits for this log's syncs, so they are delayed.
        self.log(id)?.track_written(self.random.random_bool(self.settings.async_share));
        self.options.insert(id, options);
        Ok(())
    }

    pub(super) fn stamps_append_time(&self, id: u64) -> bool {
        self.options.get(&id).is_some_and(|options| options.stamp_append_time)
    }

    /// Drops the store without closing it, and opens another.
    ///
    /// # Errors
    /// As for [`Run::open`].
    pub fn restart(&mut self) -> Result<()> {
        let held_slices = std::mem::take(&mut self.held_slices);
        check_held_slices(held_slices)?;
        let store = self.store()?;
        let logs = store.log_ids().into_iter().filter_map(|id| store.log(id));
        let written: Vec<_> = logs.map(|log| (log.id(), log.written())).collect();
        // Dropping the store commits its pending writes and notifies the model.
        drop(self.store.take());
        self.store = Some(open_store(&self.disk, &self.path, &self.settings, &self.clock, &self.model)?);
        for (id, written) in written.into_iter().filter(|_| self.tolerance == Tolerance::Nothing) {
            let end = self.store()?.log(id).map_or(Offset::ZERO, |log| log.end());
            ensure!(end >= written, "log {id} was written up to {written}, and ends at {end} after a kill");
        }
        self.resync_model()
    }

    pub(super) fn store(&self) -> Result<&Store> {
        self.store.as_ref().context("the store did not open again")
    }

    pub(super) fn log(&self, id: u64) -> Result<Log> {
        self.store()?.log(LogId(id)).with_context(|| format!("log {id} is missing"))
    }

    pub(super) fn state(&self, id: u64) -> Result<LogModel> {
        self.model.0.lock().latest(id).cloned().with_context(|| format!("log {id} is unknown"))
    }

    /// Runs after every action. Checks that the log bounds match the model and that the store made no invalid report.
    pub(super) fn check_bounds(&self) -> Result<()> {
        let mut model = self.model.0.lock();
        model.check_reports()?;
        ensure!(self.store()?.failure().is_none() || model.failed(), "the store failed without reporting it");
        for id in model.live_logs() {
            let Some(log) = self.store()?.log(LogId(id)) else { bail!("log {id} is missing") };
            let durable = log.durable();
            ensure!(durable <= log.end(), "log {id}: durable {durable} above the end {}", log.end());
            model.mark_durable(id, durable.get());
            let Some(state) = model.latest(id) else { continue };
            let observed = (log.start().get(), log.end().get());
            let expected = (state.start, state.end);
            ensure!(
                model.failed() || observed == expected,
                "log {id} shows {observed:?}, the model {expected:?}"
            );
        }
        Ok(())
    }

    /// Stamps a batch for the end of the log, as the leader would.
    pub(super) fn stamped(&self, state: &LogModel, sent: &Batch, epoch: i32, stamp_time: bool) -> ModelBatch {
        let append_time_ms = stamp_time.then(|| self.clock.wall_ms());
        let stamped = sent.stamp(state.end, epoch, append_time_ms);
        ModelBatch {
            bytes: stamped.to_bytes(),
            sent: sent.clone(),
            base: state.end,
            end: stamped.header().next_offset(),
            epoch,
            append_time_ms,
            records: OnceLock::new(),
        }
    }

    /// Checks the result of an append whose batch should have the offsets `base..end`.
    pub(super) fn check_append(
        &mut self,
        id: u64,
        base: i64,
        end: i64,
        result: Result<Appended, AppendError>,
    ) -> Result<()> {
        match result {
            Ok(appended) => {
                let expected = (base, end);
                let observed = (appended.base_offset.get(), appended.end_offset.get());
                ensure!(
                    !appended.duplicate,
                    "log {id}: a new batch was taken for a duplicate of {observed:?}"
                );
                ensure!(observed == expected, "log {id}: appended at {observed:?}, expected {expected:?}");
                Ok(())
            }
            Err(AppendError::Failed(failure)) => self.check_failure(&failure),
            Err(AppendError::NoSpace(_)) if self.tolerance != Tolerance::Nothing => {
                self.model.0.lock().undo_last(id);
                Ok(())
            }
            Err(error) => bail!("log {id}: append was rejected: {error}"),
        }
    }

    /// Checks the result of a change other than an append.
    pub(super) fn check_change(&mut self, id: u64, result: Result<(), TruncateError>) -> Result<()> {
        match result {
            Ok(()) => Ok(()),
            Err(TruncateError::Failed(failure)) => self.check_failure(&failure),
            Err(TruncateError::NoSpace(_)) if self.tolerance != Tolerance::Nothing => {
                self.model.0.lock().undo_last(id);
                Ok(())
            }
            Err(error) => bail!("log {id}: {error}"),
        }
    }

    /// Accepts a failure only if a fault was injected. The last change may or may not have been applied.
    pub(super) fn check_failure(&mut self, failure: &StoreFailure) -> Result<()> {
        ensure!(self.tolerance == Tolerance::Failures, "the store failed: {failure}");
        ensure!(
            self.store()?.failure().is_some(),
            "a failure was returned, but the store is not fenced (I33)"
        );
        self.model.0.lock().mark_failed();
        Ok(())
    }

    /// Accepts a read error only if a fault was injected.
    pub(super) fn check_read_error(&self, error: &ReadError) -> Result<()> {
        let injected = self.tolerance == Tolerance::Failures;
        ensure!(injected && matches!(error, ReadError::Damaged { .. } | ReadError::Disk(_)), "{error}");
        Ok(())
    }

    /// Ends the run and checks that the slices that readers hold are unchanged.
    ///
    /// # Errors
    /// A slice has changed.
    pub fn finish(self) -> Result<()> {
        check_held_slices(self.held_slices)
    }

    pub(super) fn begin_epoch(&mut self, id: u64) -> Result<i32> {
        self.next_leader_epoch += 1;
        let epoch = self.next_leader_epoch;
        self.model.0.lock().record_update(id, |state| state.begin_epoch(epoch, state.end));
        self.log(id)?.begin_epoch(LeaderEpoch(epoch));
        self.leader_epochs.insert(id, epoch);
        Ok(epoch)
    }

    pub(super) fn create(&mut self) -> Result<u64> {
        let id = self.next_log;
        self.next_log += 1;
        let options = log_options(&mut self.random);
        self.options.insert(id, options.clone());
        let is_compacted = options.compaction.is_some();
        self.model.0.lock().record_create(id, 0);
        if is_compacted {
            self.model.0.lock().mark_compactable(id);
        }
        match self.store()?.create_log(LogId(id), Offset::ZERO, options) {
            Ok(_) => {}
            Err(AppendError::Failed(failure)) => self.check_failure(&failure)?,
            Err(error) => bail!("log {id} cannot be created: {error}"),
        }
        Ok(id)
    }
}

fn open_store(
    disk: &SharedDisk,
    path: &std::path::Path,
    settings: &Settings,
    clock: &Arc<ManualClock>,
    model: &SharedModel,
) -> Result<Store> {
    let (store, report) = Store::open(StoreSetup {
        disk: Arc::clone(disk),
        path: path.to_path_buf(),
        options: settings.store.clone(),
        clock: Arc::clone(clock) as _,
        driver: CommitDriver::Stepped,
        listener: Arc::new(model.clone()),
    })
    .context("the store does not open")?;
    ensure!(report.suspect_logs.is_empty(), "recovery reported suspect logs without corruption: {report:?}");
    // If a log's creation was lost, recovery keeps and reports its directory, like any unknown entry.
    let unknown = |problem: &&String| !problem.ends_with("it belongs to no known log");
    let problems: Vec<_> = report.problems.iter().filter(unknown).collect();
    ensure!(problems.is_empty(), "recovery reported problems without corruption: {problems:?}");
    Ok(store)
}

fn check_held_slices(held_slices: VecDeque<(Bytes, Vec<u8>)>) -> Result<()> {
    for (bytes, copy) in held_slices {
        ensure!(bytes == copy, "bytes changed under a reader");
    }
    Ok(())
}
