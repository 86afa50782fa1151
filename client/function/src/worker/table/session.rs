//! One session of a table's writer: loads the table, reads from its positions, and commits rows together with the new positions.
//!
//! A session can end at any moment, because nothing but the table stores its progress.

mod reading;

use super::{
    foreign, identity,
    input::{Input, Probe},
    memory::Account,
    options::{requested_partitioning, row_options},
    pacing::{Freshness, LINGER, Pending},
    positions::Positions,
    schemas::Imports,
    stall::Stall,
    start,
    task::Task,
};
use crate::worker::{
    EventKind,
    failure::{Cause, Failure},
    function::now_ms,
};
use cairn_pool::{LossCause, TableProgress, WorkerState};
use cairn_table::{
    iceberg::{self, Append, Outcome, Table},
    rows::{Options, Source, WriteError, Writer, current_view, initial_schema},
};
use futures_util::{future::BoxFuture, stream::FuturesUnordered};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::{
    sync::watch,
    task::block_in_place,
    time::{Instant, sleep},
};

/// Why a session stops reading early.
enum Interruption {
    /// The input's name now leads to another topic or cluster, or to more partitions. The rows that were read are still valid.
    InputChanged,
    /// The revision has ended within a run of records. The rest of that run is dropped, so the session must not take another.
    Ended,
    /// Another worker has committed, or another engine has changed the schema or rolled the table back. The uncommitted rows are void.
    Superseded,
    Failed(Failure),
}

impl From<Failure> for Interruption {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

fn cannot_load(error: iceberg::Error) -> Failure {
    Failure::cannot("load the table", &error)
}

fn cannot_write(error: WriteError) -> Failure {
    // The message can name a column, which is a field of a record.
    Failure::new(Cause::Environment, error.to_string()).private("cannot write the table's columns")
}

/// A time in the future would expire young snapshots, and Iceberg Java could not commit to the table until then.
async fn commit_time_ms(task: &Task<'_>) -> i64 {
    let admin = task.shared.client.admin();
    Box::pin(admin.limit_to_broker_time(now_ms())).await
}

fn new_writer(task: &Task<'_>, options: &Options, table: &Table) -> Result<Writer, Failure> {
    let writer = Writer::new(options, table.schema(), table.last_column_id()).map_err(cannot_write)?;
    Ok(writer.with_partitioning(table.partitioning(requested_partitioning(&task.definition.spec))))
}

/// Returns a text such as `day(_timestamp)`.
fn describe_partitioning(task: &Task<'_>, table: &Table) -> Option<String> {
    let by = table.partitioning(requested_partitioning(&task.definition.spec))?;
    let source = table.schema().fields.iter().find(|field| field.id == by.source_id)?;
    Some(format!("{}({})", by.transform.name(), source.name))
}

/// The view depends on the columns, so it needs rows.
fn describe_view(task: &Task<'_>, table: &Table, positions: &Positions) -> Option<String> {
    let spec = &task.definition.spec;
    let source = if spec.catalog.is_some() {
        Source::Catalog(&spec.destination)
    } else {
        Source::Folder(table.location())
    };
    let mut causes = positions.losses.iter().map(|loss| loss.cause);
    let is_reused =
        causes.any(|cause| matches!(cause, LossCause::SourceTruncated | LossCause::SourceRecreated));
    current_view(task.name, source, table.schema(), is_reused).filter(|_| positions.counters.rows > 0)
}

fn stored_positions(table: &Table, input: &Input) -> Result<Option<Positions>, String> {
    let Some(current) = table.positions().map(Positions::decode).transpose()? else { return Ok(None) };
    let Some(abandoned) = table.abandoned_positions() else { return Ok(Some(current)) };
    let abandoned = Positions::decode(abandoned)?;
    // A rollback must not return the table to a cluster that has been replaced.
    if current.cluster_id == input.cluster_id && abandoned.cluster_id != input.cluster_id {
        return Err("the table has moved to another cluster, whose workers must repair its rollback; stop this cluster's workers".to_owned());
    }
    Ok(Some(abandoned.roll_back(current)))
}

pub(super) struct Session<'a> {
    task: &'a Task<'a>,
    input: Input,
    table: Table,
    options: Options,
    writer: Writer,
    memory: Account<'a>,
    /// The positions after the rows in `writer`.
    positions: Positions,
    /// Since when `positions` have differed from the table's.
    changed_at: Option<Instant>,
    /// The number of losses that the table has.
    committed_losses: u64,
    probes: watch::Receiver<Option<Probe>>,
    freshness: Freshness,
    stall: Stall,
    imports: Imports,
    /// The consumer's subscription to each partition when the session last checked it for a rollback.
    checked: BTreeMap<u32, u32>,
    /// The partitions whose check has failed.
    paused: BTreeSet<u32>,
    /// Each future ends when one of the paused partitions can be checked.
    unchecked: FuturesUnordered<BoxFuture<'a, ()>>,
}

impl<'a> Session<'a> {
    /// Loads the table, or creates it if no worker has reported one, and finds where it continues in the input.
    pub(super) async fn open(
        task: &'a Task<'a>,
        mut probes: watch::Receiver<Option<Probe>>,
    ) -> Result<Self, Failure> {
        let spec = &task.definition.spec;
        let options = row_options(spec).map_err(|reason| Failure::new(Cause::Stop, reason))?;
        let initial = initial_schema(&options).map_err(cannot_write)?;
        let input = Input::identify(task).await?;
        let catalog = task.catalog();
        let warehouse = &task.options.warehouse;
        let known = task.progress();
        let table = match &known {
            Some(known) => Box::pin(Table::open_existing(warehouse, catalog, &spec.destination))
                .await
                .map_err(cannot_load)?
                .ok_or_else(|| identity::mismatch(task, known, "no table"))?,
            None => {
                let time_ms = commit_time_ms(task).await;
                Box::pin(Table::open(warehouse, catalog, &spec.destination, &initial, time_ms))
                    .await
                    .map_err(cannot_load)?
            }
        };
        let stored = stored_positions(&table, &input).map_err(|reason| Failure::new(Cause::Stop, reason))?;
        let counters = stored.as_ref().map(|stored| stored.counters).unwrap_or_default();
        if let Some(known) = &known
            && let Some(found) = identity::difference(known, table.uuid(), counters)
        {
            return Err(identity::mismatch(task, known, &found));
        }
        let mut foreign = Vec::new();
        let mut without_rows = Vec::new();
        if let Some((known, stored)) = known.as_ref().zip(stored.as_ref()) {
            foreign = Box::pin(foreign::find(task, &input, known, stored)).await?;
            without_rows = Box::pin(foreign::find_without_rows(task, &input, known, stored)).await?;
        }
        // The status must keep the known offsets until the table has returned to them.
        if let Some(stored) = stored.as_ref().filter(|_| foreign.is_empty() && without_rows.is_empty()) {
            publish(task, &table, stored, None, probes.borrow_and_update().as_ref());
        }
        let mut positions = Box::pin(start::resolve(task, &input, stored.as_ref())).await?;
        if let Some(known) = known.as_ref().filter(|known| known.counters.losses < counters.losses) {
            positions.forget_rows_before(&known.offsets);
        }
        for (partition, offset) in foreign {
            positions.rewind_to(partition, offset, task.finder());
        }
        for (partition, offset) in without_rows {
            positions.return_to(partition, offset);
        }
        let writer = new_writer(task, &options, &table)?;
        if table.abandoned_positions().is_some() {
            let message = "another engine has rolled the table back; adding the later records again";
            task.report(EventKind::Restored, message.to_owned());
        }
        let must_commit = stored.as_ref() != Some(&positions) || table.needs_repair();
        Ok(Self {
            task,
            input,
            table,
            options,
            writer,
            memory: task.options.memory.account(),
            changed_at: must_commit.then(Instant::now),
            committed_losses: counters.losses,
            positions,
            probes,
            freshness: Freshness::default(),
            stall: Stall::default(),
            imports: Imports::default(),
            checked: BTreeMap::new(),
            paused: BTreeSet::new(),
            unchecked: FuturesUnordered::new(),
        })
    }

    /// Returns `Ok` when the revision ends, or when a new session must load the table and identify the input again.
    pub(super) async fn run(mut self) -> Result<(), Failure> {
        let result = match Box::pin(self.begin()).await {
            Ok(()) => match Box::pin(self.read()).await {
                // The topic may be gone, and these rows with it unless the table gets them now.
                Ok(()) | Err(Interruption::InputChanged | Interruption::Ended) => {
                    Box::pin(self.commit()).await
                }
                interrupted => interrupted,
            },
            interrupted => interrupted,
        };
        match result {
            Ok(()) | Err(Interruption::InputChanged | Interruption::Ended | Interruption::Superseded) => {
                Ok(())
            }
            Err(Interruption::Failed(failure)) => Err(failure),
        }
    }

    /// Commits the positions at once if they have moved to another topic or cluster, which fences that cluster's workers.
    async fn begin(&mut self) -> Result<(), Interruption> {
        self.require_same_input().await?;
        self.commit().await?;
        self.task.set_state(WorkerState::Running);
        Ok(())
    }

    async fn require_same_input(&mut self) -> Result<(), Interruption> {
        if self.input.is_routed(self.task).await? { Ok(()) } else { Err(Interruption::InputChanged) }
    }

    fn mark_changed(&mut self) {
        self.changed_at.get_or_insert_with(Instant::now);
    }

    /// Returns whether the session has read up to the input's last known ends.
    fn check_caught_up(&mut self) -> bool {
        let probe = self.probes.borrow();
        let Some(probe) = probe.as_ref().filter(|probe| probe.topic_id == self.input.topic_id) else {
            return false;
        };
        let offsets = self.positions.offsets();
        self.freshness.update(&offsets, &probe.ends);
        probe.ends.is_reached_by(&offsets)
    }

    /// Commits if the changes are due or include a loss, or if other tables need the memory.
    async fn commit_if_due(&mut self) -> Result<(), Interruption> {
        let is_caught_up = self.check_caught_up();
        if is_caught_up && self.paused.is_empty() {
            self.task.recover();
        }
        let Some(changed_at) = self.changed_at else { return Ok(()) };
        // The worker skips a malformed batch one offset at a time.
        let may_grow = changed_at.elapsed() < LINGER
            && self.positions.losses.last().is_some_and(|loss| loss.cause == LossCause::Corrupt);
        // Only a committed loss is reported, and the next revision would count it as acknowledged.
        if self.positions.counters.losses > self.committed_losses && !may_grow {
            return Box::pin(self.commit()).await;
        }
        let now_ms = now_ms();
        let pending = Pending {
            waited: changed_at.elapsed(),
            is_caught_up,
            since_commit_ms: now_ms.saturating_sub(self.positions.paced_ms),
            delay_ms: self.table.commit_delay_ms(self.writer.row_bytes() as u64, self.interval_ms(), now_ms),
            interval: Duration::from_millis(self.task.definition.spec.commit_interval_ms),
        };
        let is_due = pending.is_due();
        if !is_due && !self.memory.is_full() {
            return Ok(());
        }
        // The full files of a backlog do not delay its last rows.
        if is_due || is_caught_up {
            self.positions.paced_ms = now_ms;
        }
        Box::pin(self.commit()).await
    }

    fn interval_ms(&self) -> i64 {
        i64::try_from(self.task.definition.spec.commit_interval_ms).unwrap_or(i64::MAX)
    }

    /// Commits the rows and the positions, if they have changed. Retries with the same files, so that an outage leaves no orphans.
    async fn commit(&mut self) -> Result<(), Interruption> {
        if self.changed_at.is_none() {
            return Ok(());
        }
        let task = self.task;
        let append = self
            .finish_files()?
            .with_partitioning(requested_partitioning(&task.definition.spec))
            .with_expiry(task.may_expire());
        loop {
            let time_ms = commit_time_ms(task).await;
            let failure = match Box::pin(self.table.commit(&append, time_ms)).await {
                Ok(Outcome::Committed) => break,
                Ok(Outcome::Superseded) => return Err(Interruption::Superseded),
                Err(error) => Failure::cannot("commit to the table", &error),
            };
            tokio::select! {
                () = sleep(task.fail(failure.clone())) => {}
                () = task.ended() => return Err(failure.into()),
            }
        }
        drop(append);
        self.changed_at = None;
        self.memory.set(0);
        self.report_commit();
        // A catalog may have changed the ids of the schema.
        self.writer = new_writer(task, &self.options, &self.table)?;
        Ok(())
    }

    fn finish_files(&mut self) -> Result<Append, Failure> {
        let empty = new_writer(self.task, &self.options, &self.table)?;
        let writer = std::mem::replace(&mut self.writer, empty);
        let counters = &mut self.positions.counters;
        counters.rows = counters.rows.saturating_add(writer.rows());
        let finished = block_in_place(|| writer.finish()).map_err(cannot_write)?;
        counters.errors = counters.errors.saturating_add(finished.misfits);
        counters.files = counters.files.saturating_add(finished.files.len() as u64);
        let rows = Some(finished).filter(|finished| !finished.files.is_empty());
        Ok(Append::new(self.positions.encode(), rows, self.interval_ms()))
    }

    fn report_commit(&mut self) {
        let Positions { counters, losses, .. } = &self.positions;
        let new =
            usize::try_from(counters.losses.saturating_sub(self.committed_losses)).unwrap_or(usize::MAX);
        for loss in losses.iter().skip(losses.len().saturating_sub(new)) {
            self.task.report(EventKind::Loss, loss.to_string());
        }
        self.committed_losses = counters.losses;
        publish(
            self.task,
            &self.table,
            &self.positions,
            self.freshness.reached_ms,
            self.probes.borrow().as_ref(),
        );
        if self.paused.is_empty() {
            self.task.recover();
        }
    }
}

/// Shows the table's committed positions in its status. They cover every record that was readable at `reached_ms`.
fn publish(
    task: &Task<'_>,
    table: &Table,
    positions: &Positions,
    reached_ms: Option<i64>,
    probe: Option<&Probe>,
) {
    task.update_progress(|shown| {
        let mut progress = TableProgress {
            loaded_ms: now_ms(),
            location: table.location().to_owned(),
            uuid: table.uuid().to_owned(),
            cluster_id: positions.cluster_id.clone(),
            topic_id: positions.topic_id.clone(),
            offsets: positions.offsets(),
            lag: None,
            behind_since_ms: shown.as_ref().and_then(|shown| shown.behind_since_ms).max(reached_ms),
            commit_interval_ms: task.definition.spec.commit_interval_ms,
            partitioning: describe_partitioning(task, table),
            current_view: describe_view(task, table, positions),
            counters: positions.counters,
            losses: positions.losses.clone(),
        };
        if let Some(probe) = probe {
            probe.measure(&mut progress);
        }
        *shown = Some(progress);
    });
}
