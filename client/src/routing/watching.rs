//! The task that receives routing updates. It keeps one watch open on any reachable broker. When the watch fails, it
//! immediately tries the next broker, with hedging so that an unresponsive host does not block it.

use super::WatchSpec;
use crate::{
    BrokerChannel,
    client_core::{AddressFailure, Core, join_reasons},
    clock,
    connection::{StreamSlot, Traffic, cluster_client, describe},
    hedge::{HEDGE_DELAY, first_success},
    retry::CONNECT_BACKOFF,
};
use cairn_proto::v1::{FailureCause, WatchRequest, WatchResponse};
use std::{future::pending, pin::pin, sync::Arc, time::Duration};
use tonic::{Code, Status, Streaming};

/// Minimum interval between opening watches, regardless of how many refreshes are requested.
const REOPEN_INTERVAL: Duration = Duration::from_millis(20);
/// Minimum interval when the table only seems stale and no caller is waiting for a topic.
const STALE_REOPEN_INTERVAL: Duration = Duration::from_millis(200);
/// A watch that is silent for this long (randomized up to twice as long) is replaced, on another broker if possible.
/// Each replacement costs an image of the watched topics, even in an idle cluster.
const SILENCE_MIN: Duration = Duration::from_secs(60);

/// An open watch on one broker.
struct Watch {
    address: String,
    stream: Streaming<WatchResponse>,
    _slot: StreamSlot,
    /// The wish version that the watch covers.
    version: u64,
    /// The watch covers all topics.
    all_topics: bool,
}

impl Watch {
    /// Returns the next update, or the reason why the watch ended.
    async fn next(&mut self) -> Result<WatchResponse, String> {
        match self.stream.message().await {
            Ok(Some(update)) => Ok(update),
            Ok(None) => Err(format!("{} ended the watch", self.address)),
            Err(status) => Err(describe(&self.address, &status)),
        }
    }
}

/// Receives routing updates until the client is closed.
pub(crate) async fn run(core: Arc<Core>) {
    let stop = core.stop.clone();
    tokio::select! {
        () = stop.cancelled() => {}
        () = listen(&core) => {}
    }
}

async fn listen(core: &Core) {
    let mut backoff = CONNECT_BACKOFF;
    let mut watch: Option<Watch> = None;
    loop {
        while core.routing.spec().topic_version == 0 {
            core.routing.spec_changed.notified().await;
        }
        match open(core, &mut watch).await {
            Ok(opened) => {
                watch = Some(opened);
                backoff.reset();
            }
            Err(reason) => {
                tracing::debug!(%reason, "cannot open a metadata watch on any broker");
                core.routing.publish(|table| table.last_error = Some(reason));
                follow_for(core, &mut watch, backoff.next_jittered(rand::random())).await;
                continue;
            }
        }
        let stale_after = tokio::time::Instant::from_std(clock::now()) + STALE_REOPEN_INTERVAL;
        // One new watch covers all wishes that arrive during this interval.
        follow_for(core, &mut watch, REOPEN_INTERVAL).await;
        let Some(version) = watch.as_ref().map(|watch| watch.version) else { continue };
        // Add jitter, because all clients received the last update at the same time.
        let silence = SILENCE_MIN.mul_f64(1.0 + rand::random::<f64>());
        tokio::select! {
            () = follow(core, &mut watch) => {}
            () = core.routing.wait_for_refresh(version, stale_after, silence) => {}
        }
    }
}

/// Applies updates, if any arrive, for `period`.
async fn follow_for(core: &Core, watch: &mut Option<Watch>, period: Duration) {
    let mut timer = pin!(tokio::time::sleep(period));
    tokio::select! {
        () = &mut timer => {}
        () = follow(core, watch) => timer.await,
    }
}

/// Applies updates until the watch ends, then sets it to `None`.
async fn follow(core: &Core, watch: &mut Option<Watch>) {
    while let Some(current) = watch {
        match current.next().await {
            Ok(update) => {
                core.routing.observe_index(update.metadata_index);
                core.routing.publish(|table| table.apply(update, None));
                core.observe_brokers(core.routing.table().broker_count());
            }
            Err(reason) => {
                tracing::warn!("metadata stream failed, reconnecting: {reason}");
                core.responsiveness.record_failure(&current.address);
                *watch = None;
            }
        }
    }
}

/// Opens a watch that covers all wishes and applies its image. Keeps following the old watch in the meantime.
async fn open(core: &Core, old: &mut Option<Watch>) -> Result<Watch, String> {
    let spec = core.routing.spec();
    let mut addresses = core.addresses();
    let is_stale = old.as_ref().is_some_and(|old| spec.stale_version > old.version);
    if is_stale && let Some(old) = old {
        // Try the broker that supplied the stale table last.
        let stale = addresses.iter().position(|address| *address == old.address);
        let stale = stale.map(|index| addresses.remove(index));
        addresses.extend(stale);
    }
    let attempts = addresses.into_iter().map(|address: String| open_at(core, address, &spec));
    let opening = first_success(attempts, HEDGE_DELAY);
    let follow_old = async {
        follow(core, old).await;
        pending::<!>().await
    };
    let opened = tokio::select! {
        opened = opening => opened,
        never = follow_old => match never {},
    };
    let (watch, image) = match opened {
        Ok(opened) => opened,
        Err(failures) => {
            core.rebootstrap(&failures).await;
            return Err(join_reasons(failures));
        }
    };
    core.connections.expect_cluster(&image.cluster_id);
    if core.routing.table().is_ahead_of(&image) {
        // This image would discard updates from the old watch, even whole topics, which would reset their producers.
        return Err(format!("{} has older metadata than another broker", watch.address));
    }
    core.observe_brokers(image.brokers.len());
    core.routing.publish_image(image, &watch.address, watch.version, watch.all_topics);
    Ok(watch)
}

async fn open_at(
    core: &Core,
    address: String,
    spec: &WatchSpec,
) -> Result<(Watch, WatchResponse), AddressFailure> {
    let failure =
        |reason| AddressFailure { address: address.clone(), cause: FailureCause::Unspecified, reason };
    let slot = core
        .connections
        .stream_slot(None, &address, Traffic::Control)
        .map_err(|error| failure(error.to_string()))?;
    let timeout = core.options.request_timeout;
    let names = spec.names.iter().cloned().collect();
    let opening = async {
        match start_watch(core, &slot.channel, names, spec.seen_index).await {
            // The list is too large or too long. An empty one means all topics.
            Err(status) if !spec.all_topics && status.code() == Code::OutOfRange => {
                let result = start_watch(core, &slot.channel, Vec::new(), spec.seen_index).await;
                result.map(|(stream, image)| (stream, image, true))
            }
            result => result.map(|(stream, image)| (stream, image, spec.all_topics)),
        }
    };
    let attempt = core.responsiveness.attempt(&address);
    let opened = tokio::time::timeout(timeout, opening).await;
    attempt.finish(matches!(opened, Ok(Ok((_, Some(_), _)))));
    match opened {
        Ok(Ok((stream, Some(image), all_topics))) => {
            let version = spec.version;
            Ok((Watch { address, stream, _slot: slot, version, all_topics }, image))
        }
        Ok(Ok((_, None, _))) => Err(failure(format!("{address} ended the watch"))),
        Ok(Err(status)) => {
            Err(AddressFailure { cause: FailureCause::of(&status), ..failure(describe(&address, &status)) })
        }
        Err(_) => Err(failure(format!("{address} did not respond within {timeout:?}"))),
    }
}

async fn start_watch(
    core: &Core,
    channel: &BrokerChannel,
    topics: Vec<String>,
    seen_index: u64,
) -> Result<(Streaming<WatchResponse>, Option<WatchResponse>), Status> {
    let cluster_id = core.routing.table().cluster_id.clone();
    let request = WatchRequest { topics, cluster_id, seen_index };
    let mut stream = cluster_client(channel.clone()).watch(request).await?.into_inner();
    let image = stream.message().await?;
    Ok((stream, image))
}
