//! The part of a [`Snapshot`] that describes functions and tables. It has no code, environment variable or log line.

use crate::snapshot::Snapshot;
use cairn_pool::{
    Counters, DEFINITIONS_PARTITION, Fault, FunctionState, FunctionView, Loss, Pool, TableLoss,
    TableProgress, TableView, definitions_topic, pool_of_topic, status_topic,
};
use cairn_proto::v1::TopicOutage;
use cairn_values::text::printable;
use serde::Serialize;

/// The length at which a function's error is truncated.
const ERROR_CHARACTERS_MAX: usize = 500;

/// Returns the start of a function's error as one printable line, with an ellipsis if it is incomplete.
pub fn excerpt(message: &str, characters_max: usize) -> String {
    match message.char_indices().nth(characters_max).and_then(|(end, _)| message.get(..end)) {
        Some(start) => printable(start) + "…",
        None => printable(message),
    }
}

fn shorten(error: Fault) -> Fault {
    Fault { message: excerpt(&error.message, ERROR_CHARACTERS_MAX), ..error }
}

/// What one pool runs.
#[derive(Clone, Debug)]
pub struct PoolReport {
    functions: Vec<FunctionReport>,
    tables: Vec<TableReport>,
}

impl PoolReport {
    /// Summarizes every function and table of a pool. `now_ms` is the time by a broker's clock.
    pub fn of(pool: &Pool, now_ms: i64) -> Self {
        let functions = pool.definitions.keys().filter_map(|name| pool.function(name, now_ms));
        let tables = pool.tables.keys().filter_map(|name| pool.table(name, now_ms));
        Self {
            functions: functions.map(FunctionReport::of).collect(),
            tables: tables.map(TableReport::of).collect(),
        }
    }
}

/// One table, without its columns.
#[derive(Clone, Debug, Serialize)]
pub struct TableReport {
    /// The table's name.
    pub name: String,
    /// Its state in the whole pool.
    pub state: FunctionState,
    /// The input topic. `None` if the definition is unreadable.
    pub input: Option<String>,
    /// The records that did not fit within [`cairn_pool::RECENT_PERIOD`], in the current writer.
    pub recent_failures: u64,
    /// The last error. Its message can quote a record.
    pub error: Option<Fault>,
    /// Whether the error comes from the audit of the table's files, which does not stop its writer.
    pub has_failed_audit: bool,
    /// The losses since the table was last created, changed, paused or resumed.
    pub losses: Vec<TableLoss>,
    /// The time since which the table may lack new records, if it is paused or behind.
    pub incomplete_since_ms: Option<i64>,
    /// The latest report of a writer.
    pub progress: Option<TableProgress>,
}

impl TableReport {
    fn of(view: TableView) -> Self {
        let writers =
            view.workers.iter().filter(|worker| view.state_in(worker) == Some(FunctionState::Running));
        let recent_failures =
            writers.map(|worker| worker.status.recent_failures).fold(0, u64::saturating_add);
        let losses = view.new_losses();
        let incomplete_since_ms = view.incomplete_since_ms();
        Self {
            name: view.name,
            state: view.state,
            input: view.definition.map(|definition| definition.spec.input),
            recent_failures,
            has_failed_audit: view.error.as_ref().is_some_and(|error| error.is_failed_audit),
            error: view.error.map(shorten),
            losses,
            incomplete_since_ms,
            progress: view.progress,
        }
    }
}

/// One function, without the definition's contents.
#[derive(Clone, Debug, Serialize)]
pub struct FunctionReport {
    /// The function's name.
    pub name: String,
    /// Its state in the whole pool.
    pub state: FunctionState,
    /// The input topic. `None` if the definition is unreadable.
    pub input: Option<String>,
    /// The output topics and the dead-letter topic.
    pub written: Vec<String>,
    /// Where failed records go. `None` if the function skips them or stops.
    pub dead_letter_topic: Option<String>,
    /// The records that have failed within [`cairn_pool::RECENT_PERIOD`], in the live workers that run the current revision.
    pub recent_failures: u64,
    /// The last error. Its message can quote a record, the code or an environment variable.
    pub error: Option<Fault>,
    /// The last loss that each worker has found since the function was last deployed, paused or resumed.
    pub losses: Vec<Loss>,
    /// The totals of its workers.
    pub counters: Counters,
}

impl FunctionReport {
    fn of(view: FunctionView) -> Self {
        let written = view.definition.iter().flat_map(|definition| definition.spec.written_topics());
        let written = written.map(str::to_owned).collect();
        let revision = view.definition.as_ref().map(|definition| definition.revision);
        let dead_letter_topic =
            view.definition.as_ref().and_then(|definition| definition.spec.dead_letters()).map(str::to_owned);
        let current =
            view.workers.iter().filter(|worker| worker.live && Some(worker.status.revision) == revision);
        let recent_failures =
            current.map(|worker| worker.status.recent_failures).fold(0, u64::saturating_add);
        let losses = view.workers.into_iter().filter_map(|worker| worker.status.last_loss);
        Self {
            name: view.name,
            state: view.state,
            input: view.definition.map(|definition| definition.spec.input),
            written,
            dead_letter_topic,
            recent_failures,
            error: view.error.map(shorten),
            losses: losses.filter(|loss| Some(loss.revision) == revision).collect(),
            counters: view.counters,
        }
    }
}

impl Snapshot {
    /// Lists the pools that the caller must read and pass to [`Self::add_pool`]. A pool with an offline topic counts as
    /// unexamined at once, because its read would only time out.
    pub fn pools_to_read(&mut self) -> Vec<String> {
        let topics = self.newest_report().into_iter().flat_map(|report| &report.topics);
        let names = topics.filter_map(|topic| pool_of_topic(&topic.name)).map(str::to_owned);
        let (offline, online): (Vec<_>, Vec<_>) = names.partition(|pool| {
            let topics = [definitions_topic(pool), status_topic(pool)];
            let mut outages = self.outages().filter(|outage| topics.contains(&outage.topic));
            outages.any(|outage| outage.unreadable.contains(&DEFINITIONS_PARTITION))
        });
        self.unexamined_pools.extend(offline.into_iter().map(|pool| (pool, "its topics are offline".into())));
        online
    }

    /// Records a pool's functions and tables, or why the caller could not read them.
    pub fn add_pool(&mut self, name: String, report: Result<PoolReport, String>) {
        match report {
            Ok(PoolReport { functions, tables }) => {
                if !tables.is_empty() {
                    self.tables.insert(name.clone(), tables);
                }
                self.pools.insert(name, functions);
            }
            Err(reason) => drop(self.unexamined_pools.insert(name, reason)),
        }
    }

    /// The time of the snapshot by the slowest broker's clock. Brokers timestamp the heartbeats of workers, so no clock that is
    /// wrong makes a live worker look dead.
    pub fn broker_time_ms(&self) -> i64 {
        let offsets = self.brokers.values().filter_map(|broker| Some(broker.clock?.offset_ms));
        self.time_ms.saturating_add(offsets.min().unwrap_or(0))
    }

    /// Removes the text of the errors of functions and tables, before the snapshot or its findings go to someone else.
    pub fn redact(&mut self) {
        let of_functions = self.pools.values_mut().flatten().filter_map(|function| function.error.as_mut());
        let of_tables = self.tables.values_mut().flatten().filter_map(|table| table.error.as_mut());
        for error in of_functions.chain(of_tables) {
            "(error text omitted)".clone_into(&mut error.message);
        }
    }

    /// The partitions that fail, as the brokers in contact with the quorum see them. Without a quorum, as all brokers see them.
    pub(super) fn outages(&self) -> impl Iterator<Item = &TopicOutage> {
        let observed = || self.health_reports().filter_map(|(_, health)| health.availability.as_ref());
        let has_quorum = observed().any(|found| !found.is_stale);
        observed().filter(move |found| found.is_stale != has_quorum).flat_map(|found| &found.outages)
    }
}
