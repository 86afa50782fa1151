//! Runs the redrives that users have requested of this worker through the HTTP API, one at a time.
//!
//! Each is the [`Redrive`] of `cairn function redrive`, so it has the same position, fencing and guarantees.

use super::{
    Event, EventKind,
    definitions::Definitions,
    function::{Shared, now_ms},
};
use crate::{PoolError, Redrive, RedriveOptions, RedriveSummary, RedriveTrust, records::Rejection};
use cairn_client::dead_letter::TrustedCopies;
use cairn_pool::{RedriveProgress, RedriveRequest};
use cairn_values::text::printable;
use std::{collections::BTreeMap, future::pending};
use tokio::sync::watch;

/// Runs each request once.
pub(super) async fn serve(shared: &Shared, mut definitions: watch::Receiver<Definitions>) -> ! {
    let mut started: BTreeMap<String, RedriveRequest> = BTreeMap::new();
    loop {
        let requests = definitions.borrow_and_update().redrives.clone();
        match requests.into_iter().find(|(name, request)| started.get(name) != Some(request)) {
            Some((name, request)) => {
                Box::pin(run(shared, &name, &request)).await;
                started.insert(name, request);
            }
            None => {
                if definitions.changed().await.is_err() {
                    pending::<!>().await;
                }
            }
        }
    }
}

async fn run(shared: &Shared, name: &str, request: &RedriveRequest) {
    let publish = |progress: RedriveProgress| {
        let progress = RedriveProgress { requested_ms: request.requested_ms, ..progress };
        shared.statuses.update_if_present(name, |status| status.redrive = Some(progress));
    };
    // Every reader of the pool sees the function's log. The worker's output may quote a record.
    let report = |logged: &str, message: String| {
        shared.statuses.update_if_present(name, |status| status.log(now_ms(), logged));
        (shared.report)(Event::of_function(EventKind::Redrive, name, message));
    };
    let message = format!("redriving the dead letters for {}", printable(&request.principal));
    report(&message, message.clone());
    publish(RedriveProgress::default());
    let options = RedriveOptions {
        pool: shared.options.pool.clone(),
        name: name.to_owned(),
        dry_run: false,
        all: false,
        mirrored_since_ms: None,
        // The worker runs this definition anyway.
        trust: RedriveTrust { definition: true, copies: TrustedCopies::None },
    };
    let (progress, result) = match Box::pin(Redrive::open(&shared.client, &options)).await {
        Ok(mut redrive) => {
            let on_progress = |summary: &RedriveSummary| publish(progress_of(summary));
            on_progress(redrive.summary());
            let result = Box::pin(redrive.run(&on_progress)).await;
            (progress_of(redrive.summary()), result)
        }
        Err(error) => (RedriveProgress::default(), Err(error)),
    };
    let RedriveProgress { redriven, superseded, failed, missing, deleted_offsets, .. } = progress;
    let counts = format!(
        "{redriven} succeeded, {failed} failed again, {missing} cannot be retried, {superseded} superseded outputs were dropped, \
         and {deleted_offsets} offsets were already deleted"
    );
    let error = match result {
        Ok(()) => {
            let message = format!("the redrive has finished: {counts}");
            report(&message, message.clone());
            None
        }
        Err(error) => {
            let text = public_text(&error);
            report(
                &format!("the redrive has failed ({counts}): {text}"),
                format!("the redrive has failed ({counts}): {error}"),
            );
            Some(text)
        }
    };
    publish(RedriveProgress { has_ended: true, error, ..progress });
}

fn progress_of(summary: &RedriveSummary) -> RedriveProgress {
    let deleted = summary.deleted.iter().map(|deleted| deleted.offsets.end.abs_diff(deleted.offsets.start));
    RedriveProgress {
        redriven: summary.redriven,
        superseded: summary.superseded,
        failed: summary.failed,
        missing: summary.missing,
        deleted_offsets: deleted.sum(),
        ..RedriveProgress::default()
    }
}

/// Describes an error without quoting a record.
fn public_text(error: &PoolError) -> String {
    match error {
        PoolError::Code(_) => "the function's code cannot run; the worker's output has the reason".to_owned(),
        PoolError::Transaction(cause) if Rejection::of(cause).is_some() => {
            "the dead-letter topic rejects a letter; the worker's output has the reason".to_owned()
        }
        _ => error.to_string(),
    }
}
