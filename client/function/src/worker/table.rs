//! The task of one table. It joins the table's group, and writes the table while the group has elected this worker.
//!
//! ```text
//! election ─► session: consumer ─► column writer ─► commit of the files and the positions
//!             probe: the input's id and end offsets ─► lag, and the session's pacing
//!             audit: the table's files ─► damage
//! ```
//!
//! The election only avoids wasted work. Each commit is conditional on the positions at which its rows start, so a worker that
//! was deposed without knowing it repeats no record.

mod audit;
mod election;
mod foreign;
mod identity;
mod input;
mod memory;
mod options;
mod pacing;
mod positions;
mod reread;
mod rollback;
mod schemas;
mod session;
mod stall;
mod start;
mod task;

pub(crate) use options::row_options;
pub use options::{TableOptions, TableSettings, parse_column};

use super::{EventKind, definitions::Definitions, failure::Failure, function::Shared, runner::END_TIMEOUT};
use cairn_pool::WorkerState;
use election::Election;
use session::Session;
use std::{sync::Arc, time::Duration};
use task::Task;
use tokio::{sync::watch, task::spawn_blocking, time::sleep};

/// The pause after a session that has ended without a failure, as when another worker has committed.
const REOPEN_INTERVAL: Duration = Duration::from_millis(500);
/// How often the worker reads the warehouse's credentials again.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);

/// Runs the revisions of a table, until it is deleted or the worker exits.
pub(super) async fn run(shared: Arc<Shared>, name: String, definitions: watch::Receiver<Definitions>) {
    let Some(options) = &shared.options.tables else { return };
    let current = || definitions.borrow().tables.get(&name).cloned();
    while let Some(definition) = current() {
        let task = Task::start(&shared, options, &name, definition, definitions.clone());
        let overdue = async {
            task.ended().await;
            sleep(END_TIMEOUT).await;
        };
        tokio::select! {
            () = Box::pin(run_revision(&task)) => {}
            () = overdue => {}
        }
        if current().is_none() {
            task.report(EventKind::Ended, "ended in this worker".to_owned());
        }
    }
    shared.statuses.end(&cairn_pool::table_key(&name));
}

async fn run_revision(task: &Task<'_>) {
    if task.definition.paused {
        task.set_state(WorkerState::Paused);
        task.report(EventKind::Paused, "paused".to_owned());
        return task.ended().await;
    }
    if let Err(reason) = task.options.check_eligible(&task.definition.spec) {
        task.reject(reason);
        return task.ended().await;
    }
    loop {
        let result = Box::pin(take_part(task)).await;
        let pause = async {
            match result {
                Ok(()) => Box::pin(election::stay_out(task)).await,
                Err(failure) => sleep(task.fail(failure)).await,
            }
        };
        tokio::select! {
            biased;
            () = task.ended() => return,
            () = pause => {}
        }
    }
}

/// Stays in the table's group until the revision ends or this worker resigns, and writes the table whenever this worker is elected.
async fn take_part(task: &Task<'_>) -> Result<(), Failure> {
    let mut election = tokio::select! {
        () = task.ended() => return Ok(()),
        joined = Box::pin(Election::join(task)) => joined?,
    };
    loop {
        task.stand_by();
        tokio::select! {
            () = task.ended() => break,
            elected = election.wait_until(true) => elected?,
        }
        task.report(EventKind::Started, "this worker writes the table".to_owned());
        let (publish, probes) = watch::channel(None);
        tokio::select! {
            () = Box::pin(write(task, probes)) => break,
            deposed = election.wait_until(false) => deposed?,
            () = Box::pin(election::wait_until_replaceable(task)) => {
                task.report(EventKind::Ended, "this worker keeps failing, and leaves the table to another".to_owned());
                break;
            }
            never = Box::pin(input::probe(task, &publish)) => match never {},
            never = Box::pin(audit::repeat(task)) => match never {},
        }
        task.report(EventKind::Ended, "the table's group elects another writer".to_owned());
    }
    // The other workers take over at once, and `cairn table pause` learns that the last commit is done.
    Box::pin(election.leave()).await;
    Ok(())
}

/// Runs one session after another until the revision ends. Each starts at the positions that the table has.
async fn write(task: &Task<'_>, probes: watch::Receiver<Option<input::Probe>>) {
    let mut is_recalled = false;
    loop {
        let open = async {
            if !is_recalled {
                Box::pin(identity::recall(task)).await?;
                is_recalled = true;
            }
            Box::pin(Session::open(task, probes.clone())).await
        };
        let opened = tokio::select! {
            biased;
            () = task.ended() => return,
            opened = open => opened,
        };
        let result = match opened {
            Ok(session) => Box::pin(session.run()).await,
            Err(failure) => Err(failure),
        };
        let pause = result.map_or_else(|failure| task.fail(failure), |()| REOPEN_INTERVAL);
        tokio::select! {
            () = task.ended() => return,
            () = sleep(pause) => {}
        }
    }
}

/// Picks up rotated credentials of the warehouse. After a failure, the previous ones stay in use.
pub(super) async fn reload_credentials(shared: &Shared) -> ! {
    let Some(options) = &shared.options.tables else { std::future::pending::<!>().await };
    let mut last_problem = String::new();
    loop {
        sleep(RELOAD_INTERVAL).await;
        let warehouse = options.warehouse.clone();
        match spawn_blocking(move || warehouse.reload()).await {
            Ok(Err(reason)) => {
                shared.report_retry(
                    &mut last_problem,
                    format!("cannot reload the warehouse's credentials: {reason}"),
                );
            }
            _ => last_problem.clear(),
        }
    }
}
