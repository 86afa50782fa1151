//! The worker: runs the functions and tables of one pool, exactly once.
//!
//! ```text
//! definitions ─► one task for each function ─► reporter ─► status topic
//!                  runner: joins the group, and backs off after a failure
//!                  session: consumer ─► window ─► sandbox ─► window ─► writer
//!                one task for each table, which `table` describes
//! ```
//!
//! Functions share only the client and the reporter, so a slow or failing function delays no other.
//!
//! The worker is a client, because a crash of user code must not abort a broker. No transaction waits for the sandbox, so
//! the timeouts that bound a failover can be short. A record can run more than once, and only its committed outcome is
//! unique.
//!
//! The group fences a stale worker, so each process takes a random transactional id and needs no configured name. After a
//! crash, consumers of the outputs wait for the open transaction's timeout.
//!
//! Only an error that a record's content causes may fail that record (`records.rs`). Every other error keeps the function's
//! position.
//!
//! A text that can quote a record enters a status only through `Fault::hide` or `Status::log_output`, so that brokers
//! encrypt it.
//!
//! The worker checks a group's offsets before it joins. Joining recreates an expired group, which would then look like that
//! of a recreated input topic.
//!
//! The session cancels its calls to the consumer and the sandbox many times a second, so they must keep their progress.

mod dead_letter;
mod definitions;
mod event;
mod failure;
mod function;
mod health;
mod history;
mod monitor;
mod policy;
mod probe;
mod progress;
mod recent;
mod redrives;
mod reporter;
mod restored;
mod rules;
mod runner;
mod session;
mod statuses;
mod table;
mod window;
mod writer;

pub use event::{Event, EventKind};
pub use monitor::{Monitor, WrittenTable};
pub(crate) use table::row_options;
pub use table::{TableOptions, TableSettings, parse_column};

use cairn_client::Client;
use cairn_sandbox::Launcher;
use definitions::Definitions;
use function::Shared;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{
    sync::{oneshot, watch},
    task::JoinSet,
};

/// The settings of a worker.
#[derive(Clone, Debug)]
pub struct WorkerOptions {
    /// The pool whose functions the worker runs.
    pub pool: String,
    /// The worker's id. Two running workers with the same id would fence each other.
    pub id: String,
    /// Starts the sandboxes.
    pub launcher: Launcher,
    /// A function without input for this long stops its sandbox and its producer.
    pub idle_timeout: Duration,
    /// The other workers take this worker's partitions when it has sent no heartbeat for this long.
    pub session_timeout: Duration,
    /// The coordinator aborts a transaction that is open for this long.
    pub transaction_timeout: Duration,
    /// Without this, the worker ignores the pool's tables. With it, the worker needs a multi-threaded runtime.
    pub tables: Option<TableOptions>,
    /// Receives the worker's statuses.
    pub monitor: Monitor,
}

/// Runs the functions and tables of a pool until `stop` completes, and passes each event to `report`.
///
/// The worker waits for a pool that does not exist, and retries after every error. After `stop`, it commits the finished
/// records and leaves the groups, which takes at most nine seconds.
pub async fn run_worker(
    client: Client,
    options: WorkerOptions,
    report: impl Fn(Event) + Send + Sync + 'static,
    stop: impl Future<Output = ()>,
) {
    let statuses = Arc::clone(&options.monitor.0);
    let shared = Arc::new(Shared { client, options, report: Box::new(report), statuses });
    let (publish, definitions) = watch::channel(Definitions::default());
    let mut tasks = JoinSet::new();
    let (finish, finished) = oneshot::channel();
    let work = async {
        tokio::select! {
            () = stop => {}
            never = Box::pin(definitions::follow(&shared, &publish)) => match never {},
            never = Box::pin(redrives::serve(&shared, definitions.clone())) => match never {},
            never = Box::pin(table::reload_credentials(&shared)) => match never {},
            never = supervise(&shared, definitions.clone(), &mut tasks) => match never {},
        }
        publish.send_modify(|definitions| {
            definitions.functions.clear();
            definitions.tables.clear();
        });
        while tasks.join_next().await.is_some() {}
        // Stop the reporter last: a function's final commit may wait for it to store the count of skipped input.
        drop(finish);
    };
    tokio::join!(work, Box::pin(reporter::run(&shared, definitions.clone(), finished)));
}

/// Keeps one task running for each function and table. A task ends by itself when its definition is deleted.
async fn supervise(
    shared: &Arc<Shared>,
    mut definitions: watch::Receiver<Definitions>,
    tasks: &mut JoinSet<()>,
) -> ! {
    let mut running = BTreeMap::new();
    loop {
        let names: Vec<String> = definitions.borrow_and_update().functions.keys().cloned().collect();
        for name in names {
            running.entry(name).or_insert_with_key(|name| {
                tasks.spawn(runner::run(Arc::clone(shared), name.clone(), definitions.clone())).id()
            });
        }
        let tables: Vec<String> = definitions.borrow().tables.keys().cloned().collect();
        for name in tables {
            running.entry(cairn_pool::table_key(&name)).or_insert_with(|| {
                tasks.spawn(table::run(Arc::clone(shared), name, definitions.clone())).id()
            });
        }
        tokio::select! {
            // The caller holds the sender.
            _ = definitions.changed() => {}
            Some(ended) = tasks.join_next_with_id() => {
                let ended = ended.map_or_else(|error| error.id(), |(id, ())| id);
                running.retain(|_, id| *id != ended);
            }
        }
    }
}
