//! `cairn canary`: probes every broker end to end and exports availability and latency.
//!
//! Probes start at a fixed rate, whether or not earlier ones have finished. The share of failed probes is therefore the
//! share of time that the cluster was unavailable. The canary keeps running and counting while no broker is reachable.

mod health_check;
mod metrics;
mod placement;
pub(crate) mod probe;
mod topic;

use crate::support::{
    failure::Failure, global_args::GlobalArgs, interrupt::Interrupt, metrics_server, output::Output,
    table::printable, values::DurationArg,
};
use metrics::Metrics;
use probe::TOPIC;
use serde_json::json;
use std::{net::SocketAddr, sync::Arc, time::Duration};
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::watch,
    task::JoinSet,
    time::{MissedTickBehavior, sleep, timeout},
};
use topic::{CanaryTopic, Targets};

/// The number of probe intervals between two checks of the brokers and the topic.
const INTERVALS_PER_REFRESH: u32 = 5;

/// Arguments of `canary`.
#[derive(Debug, clap::Args)]
pub(crate) struct CanaryArgs {
    /// Address on which to serve /metrics and /readyz
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:9645")]
    listen: SocketAddr,
    /// Time between two probes of one broker
    #[arg(long, value_name = "DURATION", default_value = "1s")]
    interval: DurationArg,
    /// A probe fails unless its record is acknowledged and consumed within this time
    #[arg(long, value_name = "DURATION", default_value = "5s")]
    timeout: DurationArg,
    /// Check the running canary at --listen: exit with 0 once one of its probes has succeeded, otherwise with 1
    #[arg(long)]
    health_check: bool,
}

/// Probes the cluster and serves the metrics until SIGINT or SIGTERM.
pub(crate) async fn run(args: &CanaryArgs, global: &GlobalArgs, interrupt: Interrupt) -> Result<(), Failure> {
    let output = Output::new(global.output);
    if args.health_check {
        return health_check::run(args.listen, args.timeout.0, output).await;
    }
    let mut terminate = signal(SignalKind::terminate())
        .map_err(|error| Failure::failed(format!("cannot install a signal handler: {error}")))?;
    let metrics = Arc::new(Metrics::new());
    let (address, server) = metrics_server::bind(args.listen, metrics::routes(Arc::clone(&metrics))).await?;
    output.print(&json!({ "metrics_address": address, "topic": TOPIC }), || {
        format!("probing through topic {TOPIC}; metrics at http://{address}/metrics\n")
    })?;
    let (publish, targets) = watch::channel(Targets::new());
    tokio::select! {
        () = server => Ok(()),
        never = refresh_targets(args, global, &metrics, publish) => match never {},
        never = start_probes(args, &metrics, targets) => match never {},
        () = interrupt.pressed() => Ok(()),
        _ = terminate.recv() => Ok(()),
    }
}

/// Follows the cluster's brokers. While the cluster is unreachable, the last known targets stay in effect.
async fn refresh_targets(
    args: &CanaryArgs,
    global: &GlobalArgs,
    metrics: &Metrics,
    publish: watch::Sender<Targets>,
) -> ! {
    let mut topic = CanaryTopic::new(global, args.timeout.0);
    let mut last_error = None;
    loop {
        let error = topic.refresh(metrics, &publish).await.err().map(|failure| failure.message);
        if let Some(message) = error.as_ref().filter(|_| error != last_error) {
            let warning = format!("warning: cannot prepare topic {TOPIC}, retrying: {}", printable(message));
            Output::new(global.output).print_note(&warning);
        }
        last_error = error;
        let has_targets = !publish.borrow().is_empty();
        sleep(args.interval.0.saturating_mul(if has_targets { INTERVALS_PER_REFRESH } else { 1 })).await;
    }
}

async fn start_probes(args: &CanaryArgs, metrics: &Arc<Metrics>, targets: watch::Receiver<Targets>) -> ! {
    let limit = args.timeout.0;
    let mut probes = JoinSet::new();
    let mut ticks = tokio::time::interval(args.interval.0);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    loop {
        ticks.tick().await;
        while probes.try_join_next().is_some() {}
        let current = targets.borrow().clone();
        if current.is_empty() {
            probes.spawn(expect_targets(targets.clone(), limit, Arc::clone(metrics)));
        }
        for target in current {
            let metrics = Arc::clone(metrics);
            probes.spawn(async move {
                let latencies = timeout(limit, target.probe()).await.ok().flatten();
                metrics.record(Some(target.broker), latencies);
            });
        }
    }
}

/// Replaces a probe while no broker is known. It counts a failure only after `limit`, so a normal startup counts none.
async fn expect_targets(mut targets: watch::Receiver<Targets>, limit: Duration, metrics: Arc<Metrics>) {
    if timeout(limit, targets.wait_for(|targets| !targets.is_empty())).await.is_err() {
        metrics.record(None, None);
    }
}
