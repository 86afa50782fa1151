//! `cairn link run`: copies until a signal arrives, and prints the link's events.

use super::{
    args::RunArgs,
    connection::Clusters,
    metrics,
    registry::{Importer, Registry},
};
use crate::support::{
    event_line::print,
    exit::Exit,
    failure::Failure,
    interrupt::Interrupt,
    metrics_server,
    output::Output,
    table::{bytes, counted},
};
use cairn_client::Client;
use cairn_link::{Link, Origin, SchemaImporter, Status};
use cairn_link_state::Activity;
use serde_json::json;
use std::time::Duration;
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

const CONNECT_INTERVAL: Duration = Duration::from_secs(1);
/// How long a stopping link tries to store its last status.
const EXIT_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) async fn copy(
    args: &RunArgs,
    clusters: &Clusters,
    interrupt: &Interrupt,
    output: Output,
) -> Result<(), Failure> {
    let options = args.options()?;
    let registry = Registry::of(args)?;
    let status =
        Status::new(move |event| print(output, json!(event), event.is_warning(), &event.to_string()));
    let mut tasks = JoinSet::new();
    if let Some(address) = args.listen {
        tasks.spawn(metrics_server::listen(address, metrics::routes(status.clone()), output).await?);
    }
    let clients = tokio::select! {
        clients = Box::pin(connect(clusters, &status)) => Some(clients?),
        () = interrupt.pressed() => None,
    };
    if let Some((source, target)) = clients {
        let link = Link::new(&args.name, target.clone(), status.clone());
        let importer = registry.map(|registry| Importer::new(registry, target));
        let importer = importer.as_ref().map(|importer| importer as &dyn SchemaImporter);
        tokio::select! {
            ended = Box::pin(link.run(&source, &options, importer)) => match ended? {},
            () = interrupt.pressed() => {}
        }
        // Without this record, the status shows the link as stale a little later.
        drop(timeout(EXIT_TIMEOUT, link.record_exit(&options)).await);
    }
    let totals = status.snapshot().totals;
    let copied = counted(totals.records, "record");
    let summary =
        format!("stopped after copying {copied} ({}); losses: {}", bytes(totals.bytes), totals.losses);
    print(output, json!({ "event": "stopped", "totals": totals }), false, &summary);
    Ok(())
}

/// Waits while a cluster is unreachable, because the link may start during an outage. It also retries a login that the target
/// rejects, because a deployment may create the link's user after it has started the link.
async fn connect(clusters: &Clusters, status: &Status) -> Result<(Origin, Client), Failure> {
    loop {
        let results = tokio::join!(Box::pin(clusters.connect_source()), Box::pin(clusters.connect_target()));
        let failure = match results {
            (Ok(source), Ok(target)) => return Ok((source, target)),
            (Err(failure), _) if failure.exit != Exit::Unreachable => return Err(failure),
            (_, Err(failure)) if failure.exit == Exit::Usage => return Err(failure),
            (Err(failure), _) | (_, Err(failure)) => failure,
        };
        status.set_problem(Activity::Refresh, "", Some(failure.message));
        sleep(CONNECT_INTERVAL).await;
    }
}
