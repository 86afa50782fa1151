//! Requests a function's offsets from the cluster at intervals. The consumer retries an unavailable leader or coordinator
//! indefinitely and without an error, so a session would otherwise take their outage for a lack of input.

use super::{
    failure::Failure,
    function::Function,
    progress::{BLOCKED_AFTER, Offsets},
};
use std::{collections::BTreeMap, fmt::Display, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

const INTERVAL: Duration = Duration::from_secs(5);

/// The result of one round of requests.
#[derive(Debug)]
pub(super) struct Probe {
    pub(super) started_at: Instant,
    pub(super) offsets: Result<Offsets, Failure>,
}

/// Publishes each probe.
pub(super) async fn run(function: &Function, publish: &watch::Sender<Option<Probe>>) -> ! {
    loop {
        let started_at = Instant::now();
        let (ends, committed) = tokio::join!(ends(function), committed(function));
        let offsets = ends.and_then(|ends| committed.map(|committed| Offsets { committed, ends }));
        publish.send_replace(Some(Probe { started_at, offsets }));
        sleep(INTERVAL).await;
    }
}

async fn ends(function: &Function) -> Result<BTreeMap<u32, i64>, Failure> {
    let admin = function.shared.client.admin();
    let input = &function.definition.spec.input;
    let request = async {
        let partitions = Vec::from_iter(0..admin.describe_topic(input).await?.summary.partitions);
        admin.last_stable_offsets(input, &partitions).await
    };
    let response = timeout(BLOCKED_AFTER, Box::pin(request)).await.ok();
    let ends = check(response, "read the input topic", "the leader of a partition")?;
    Ok(ends.iter().map(|end| (end.partition, end.offset.unwrap_or(0))).collect())
}

async fn committed(function: &Function) -> Result<BTreeMap<u32, i64>, Failure> {
    let admin = function.shared.client.admin();
    let response = timeout(BLOCKED_AFTER, Box::pin(admin.describe_group(&function.group))).await.ok();
    let group = check(response, "describe the function's group", "its coordinator")?;
    let offsets = group.offsets.iter().filter(|entry| entry.topic == function.definition.spec.input);
    Ok(offsets.map(|entry| (entry.partition, entry.offset)).collect())
}

/// Converts a response, which is `None` if `broker` has not sent it in time.
fn check<T>(response: Option<Result<T, impl Display>>, action: &str, broker: &str) -> Result<T, Failure> {
    match response {
        Some(result) => result.map_err(|error| Failure::cannot(action, &error)),
        None => Err(Failure::cannot(action, &format!("{broker} has been unavailable for {BLOCKED_AFTER:?}"))),
    }
}
