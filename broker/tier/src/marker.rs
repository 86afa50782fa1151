//! Creates the marker that identifies the cluster's store, and reads it periodically. That read also lets an idle broker
//! notice that the store has failed or recovered.

use crate::{
    context::Context,
    error::TierError,
    format::marker_name,
    owner,
    status::{MarkerState, Ownership},
};
use cairn_base::ids::StoreId;
use cairn_metadata::{Command, TieringChange};
use cairn_objects::ErrorKind;
use std::sync::Arc;

pub(crate) async fn run(context: Arc<Context>) {
    create(&context).await;
    let mut failures = 0;
    let mut was_missing = false;
    loop {
        // The owner may delete any object, so another cluster keeps its local copies.
        let result = context.check_marker().await.and_then(|()| match context.gate.ownership() {
            ownership @ Ownership::NotOwner(_) => Err(ownership.into()),
            _ => Ok(()),
        });
        was_missing |= result.as_ref().is_err_and(is_missing);
        if result.is_ok() && std::mem::take(&mut was_missing) {
            context.losses.on_store_returned();
        }
        context.replicas.accept_proofs(result.is_ok());
        failures = if result.is_ok() { 0 } else { failures + 1 };
        record(&context, result);
        let options = &context.options;
        context
            .host
            .sleep(if failures == 0 { options.probe_interval } else { options.backoff(failures) })
            .await;
    }
}

/// Returns once the metadata names a marker. Any broker may create it, because the controller may have no store. No
/// broker writes a recorded marker again by itself: it would make an empty mount point look like the store.
async fn create(context: &Context) {
    let host = &context.host;
    let options = &context.options;
    let id = StoreId(host.random_id());
    let started = context.clock.now();
    let mut written = None;
    let mut failures = 0;
    let recorded = loop {
        let image = host.image();
        if let Some(recorded) = image.tiering.store {
            break recorded;
        }
        let may_create = host.is_controller() || context.clock.now().since(started) >= options.probe_interval;
        let Some(cluster) = image.cluster.filter(|_| may_create) else {
            host.sleep(options.poll_interval).await;
            continue;
        };
        if written.is_none() {
            let name = marker_name(cluster, id);
            let result = match owner::may_create_marker(context, cluster).await {
                Ok(true) => context.create_marker(&name, id).await.map_err(Into::into),
                Ok(false) => Err(TierError::from(context.gate.ownership()).into()),
                Err(error) => Err(error),
            };
            written = result.is_ok().then_some(name);
            context.status.lock().marker_error = result.err().map(|error| error.to_string());
        }
        // Record the marker only after it is written, or a crash would leave the metadata naming one that no broker creates.
        if written.is_some()
            && let Err(error) = host.propose(Command::AlterTiering(TieringChange::SetStore(id))).await
        {
            tracing::debug!("cannot record the store's marker: {error}");
        }
        if host.image().tiering.store.is_none() {
            failures += 1;
            host.sleep(options.backoff(failures)).await;
        }
    };
    if let Some(name) = written.filter(|_| recorded != id)
        && let Err(error) = context.gate.ungated.delete(&name).await
    {
        tracing::debug!("cannot delete an unused marker: {error}");
    }
}

fn record(context: &Context, result: Result<(), TierError>) {
    let before = context.status.lock().marker;
    let marker = match &result {
        Ok(()) => MarkerState::Matches,
        Err(TierError::MarkerMissing(_)) => MarkerState::Mismatch,
        Err(error) => {
            context.report(error);
            before
        }
    };
    match &result {
        Err(error) if marker != before => {
            tracing::warn!(event = "store_marker_missing", "uploads have stopped: {error}")
        }
        Ok(()) if before == MarkerState::Mismatch => {
            tracing::info!(event = "store_marker_found", "the store has its marker again, uploads continue");
        }
        _ => {}
    }
    let mut status = context.status.lock();
    status.marker = marker;
    status.marker_error = result.err().map(|error| error.to_string());
}

/// Whether the error shows that the bucket, the folder or the marker is gone.
fn is_missing(error: &TierError) -> bool {
    match error {
        TierError::Store(error) => matches!(error.kind(), ErrorKind::NoBucket | ErrorKind::Rejected),
        error => matches!(error, TierError::MarkerMissing(_)),
    }
}
