//! Writes heartbeats while `promote` or `revert` runs, so that the doctor reports only a cutover that has been left unfinished.

use crate::{context::Context, error::LinkError, report::Report, status::now_ms};
use cairn_link_state::{Binding, Change, Entry};
use futures_util::future::LocalBoxFuture;
use std::time::Duration;
use tokio::time::sleep;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);

/// Runs a command on these topics. The first heartbeat precedes its first step.
pub(crate) async fn with_heartbeats(
    context: &Context,
    topics: &[String],
    is_dry_run: bool,
    command: LocalBoxFuture<'_, Result<Report, LinkError>>,
) -> Result<Report, LinkError> {
    if is_dry_run {
        return command.await;
    }
    context.store.refresh().await?;
    context.definition()?;
    let bindings = context.bindings(topics)?;
    heartbeat(context, &bindings).await?;
    tokio::select! {
        biased;
        result = command => result,
        never = Box::pin(repeat(context, &bindings)) => match never {},
    }
}

async fn repeat(context: &Context, bindings: &[Binding]) -> ! {
    loop {
        sleep(HEARTBEAT_INTERVAL).await;
        // The command reports a failure of the state topic when it needs that topic itself.
        drop(heartbeat(context, bindings).await);
    }
}

async fn heartbeat(context: &Context, bindings: &[Binding]) -> Result<(), LinkError> {
    let change = |binding: &Binding| Change::set(&binding.copy_id, Entry::CommandHeartbeat(now_ms()));
    // Unlike a plain write, an update never conflicts with the command's own updates.
    Box::pin(context.store.update(|_| Ok(bindings.iter().map(change).collect()))).await
}
