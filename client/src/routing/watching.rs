//! The task that receives routing updates. It keeps one watch open on any reachable broker. When the watch fails, it
//! immediately tries the next broker, with hedging so that an unresponsive host does not block it.

use super::Wishes;
use crate::{
    client::Core,
    clock,
    connection::{Traffic, cluster_client, describe},
    hedge::{PATIENCE, first_answer},
    retry::Backoff,
};
use cairn_proto::v1::{WatchRequest, WatchResponse};
use std::{convert::Infallible, future::pending, pin::pin, sync::Arc, time::Duration};
use tonic::{Code, Status, Streaming, transport::Channel};

/// Minimum interval between opening watches, regardless of how many refreshes are requested.
const REOPEN_INTERVAL: Duration = Duration::from_millis(20);
/// Minimum interval when the table only seems stale and no caller is waiting for a topic.
const DOUBT_INTERVAL: Duration = Duration::from_millis(200);
/// A watch that is silent for this long (randomized up to twice as long) is replaced, on another broker if possible.
/// Each replacement costs an image of the watched topics, even in an idle cluster.
const SILENCE_MIN: Duration = Duration::from_secs(60);

/// An open watch on one broker.
struct Watch {
    address: String,
    stream: Streaming<WatchResponse>,
    _channel: Arc<Channel>,
    /// The wish version that the watch covers.
    version: u64,
    /// The watch covers all topics.
    everything: bool,
}

impl Watch {
    /// Returns the next update, or the reason why the watch ended.
    async fn next(&mut self) -> Result<WatchResponse, String> {
        match self.stream.message().await {
            Ok(Some(news)) => Ok(news),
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
    let mut backoff = Backoff::connecting();
    let mut watch: Option<Watch> = None;
    loop {
        while core.routing.wishes().named == 0 {
            core.routing.wished.notified().await;
        }
        match open(core, &mut watch).await {
            Ok(opened) => {
                watch = Some(opened);
                backoff.reset();
            }
            Err(trouble) => {
                tracing::debug!(%trouble, "cannot open a metadata watch on any broker");
                core.routing.publish(|table| table.trouble = Some(trouble));
                follow_for(core, &mut watch, backoff.wait(rand::random())).await;
                continue;
            }
        }
        let doubts_after = tokio::time::Instant::from_std(clock::now()) + DOUBT_INTERVAL;
        // One new watch covers all wishes that arrive during this interval.
        follow_for(core, &mut watch, REOPEN_INTERVAL).await;
        let Some(version) = watch.as_ref().map(|watch| watch.version) else { continue };
        // Add jitter, because all clients received the last update at the same time.
        let silence = SILENCE_MIN.mul_f64(1.0 + rand::random::<f64>());
        tokio::select! {
            () = follow(core, &mut watch) => {}
            () = core.routing.newer_wish(version, doubts_after, silence) => {}
        }
    }
}

/// Applies updates, if any arrive, for `period`.
async fn follow_for(core: &Core, watch: &mut Option<Watch>, period: Duration) {
    let mut over = pin!(tokio::time::sleep(period));
    tokio::select! {
        () = &mut over => {}
        () = follow(core, watch) => over.await,
    }
}

/// Applies updates until the watch ends, then sets it to `None`.
async fn follow(core: &Core, watch: &mut Option<Watch>) {
    while let Some(telling) = watch {
        match telling.next().await {
            Ok(news) => {
                core.routing.seen(news.metadata_index);
                core.routing.publish(|table| table.apply(news, None));
            }
            Err(trouble) => {
                tracing::warn!("metadata stream failed, reconnecting: {trouble}");
                core.connections.note(&telling.address, false);
                *watch = None;
            }
        }
    }
}

/// Opens a watch that covers all wishes and applies its image. Keeps following the old watch in the meantime.
async fn open(core: &Core, old: &mut Option<Watch>) -> Result<Watch, String> {
    let wishes = core.routing.wishes();
    let mut addresses = core.addresses();
    let is_doubted = old.as_ref().is_some_and(|old| wishes.doubted > old.version);
    if is_doubted && let Some(old) = old {
        // Try the broker that supplied the stale table last.
        let told = addresses.iter().position(|address| *address == old.address);
        let told = told.map(|place| addresses.remove(place));
        addresses.extend(told);
    }
    let attempts = addresses.into_iter().map(|address: String| open_at(core, address, &wishes));
    let opening = first_answer(attempts, PATIENCE);
    let going_on = async {
        follow(core, old).await;
        pending::<Infallible>().await
    };
    let opened = tokio::select! {
        opened = opening => opened,
        never = going_on => match never {},
    };
    let (watch, image) = opened.map_err(|failures| failures.join("; "))?;
    core.connections.note(&watch.address, true);
    if core.routing.table().is_ahead_of(&image) {
        // This image would discard updates from the old watch, even whole topics, which would reset their producers.
        return Err(format!("{} has older metadata than another broker", watch.address));
    }
    core.routing.publish_image(image, watch.version, watch.everything);
    Ok(watch)
}

async fn open_at(core: &Core, address: String, wishes: &Wishes) -> Result<(Watch, WatchResponse), String> {
    let channel =
        core.connections.channel_for_stream(&address, Traffic::Control).map_err(|error| error.to_string())?;
    let timeout = core.options.request_timeout;
    let names = wishes.names.iter().cloned().collect();
    let opening = async {
        match ask(core, &channel, names, wishes.seen_index).await {
            // An empty list means all topics.
            Err(status) if !wishes.everything && names_too_much(&status) => {
                let told = ask(core, &channel, Vec::new(), wishes.seen_index).await;
                told.map(|(stream, image)| (stream, image, true))
            }
            told => told.map(|(stream, image)| (stream, image, wishes.everything)),
        }
    };
    match tokio::time::timeout(timeout, opening).await {
        Ok(Ok((stream, Some(image), everything))) => {
            let version = wishes.version;
            Ok((Watch { address, stream, _channel: channel, version, everything }, image))
        }
        Ok(Ok((_, None, _))) => Err(format!("{address} ended the watch")),
        Ok(Err(status)) => Err(describe(&address, &status)),
        Err(_) => Err(format!("{address} did not respond within {timeout:?}")),
    }
}

/// Whether the broker rejected the topic list as too large or too long. For too many topics, match the name of the
/// setting: the status code alone can also mean too many connections, or a broker that is waiting for its quorum.
fn names_too_much(status: &Status) -> bool {
    status.code() == Code::OutOfRange || status.message().contains("watch-topics-max")
}

async fn ask(
    core: &Core,
    channel: &Channel,
    topics: Vec<String>,
    seen_index: u64,
) -> Result<(Streaming<WatchResponse>, Option<WatchResponse>), Status> {
    let cluster_id = core.routing.table().cluster_id.clone();
    let request = WatchRequest { topics, cluster_id, seen_index };
    let mut stream = cluster_client(channel.clone()).watch(request).await?.into_inner();
    let image = stream.message().await?;
    Ok((stream, image))
}
