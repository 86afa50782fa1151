//! The task that listens for news: one watch at a time, on any broker that answers. When that one goes, the next is asked at
//! once, and a host that says nothing holds nobody up.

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

/// Watches are not opened more often than this, however many refreshes are asked for.
const REOPEN_INTERVAL: Duration = Duration::from_millis(20);
/// And not more often than this where nobody waits for a topic, but what this one told is doubted.
const DOUBT_INTERVAL: Duration = Duration::from_millis(200);
/// A watch that told nothing for so long, or up to twice as long, gives way to another one, at another broker if one answers. That costs an image of the
/// wanted topics, also while nothing happens.
const SILENCE_MIN: Duration = Duration::from_secs(60);

/// A broker that tells news.
struct Watch {
    address: String,
    stream: Streaming<WatchResponse>,
    _channel: Arc<Channel>,
    /// The wishes that it answered.
    version: u64,
    /// It tells of all topics.
    everything: bool,
}

impl Watch {
    /// The next news, or why there is none any more.
    async fn next(&mut self) -> Result<WatchResponse, String> {
        match self.stream.message().await {
            Ok(Some(news)) => Ok(news),
            Ok(None) => Err(format!("{} ended the watch", self.address)),
            Err(status) => Err(describe(&self.address, &status)),
        }
    }
}

/// Listens until the client is closed.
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
                tracing::debug!(%trouble, "no broker tells who leads");
                core.routing.publish(|table| table.trouble = Some(trouble));
                follow_for(core, &mut watch, backoff.wait(rand::random())).await;
                continue;
            }
        }
        let doubts_after = tokio::time::Instant::from_std(clock::now()) + DOUBT_INTERVAL;
        // Every wish within this is answered by one more watch.
        follow_for(core, &mut watch, REOPEN_INTERVAL).await;
        let Some(version) = watch.as_ref().map(|watch| watch.version) else { continue };
        // Not all clients at the same moment: the last news came to all of them together.
        let silence = SILENCE_MIN.mul_f64(1.0 + rand::random::<f64>());
        tokio::select! {
            () = follow(core, &mut watch) => {}
            () = core.routing.newer_wish(version, doubts_after, silence) => {}
        }
    }
}

/// Takes in news for so long, where there is any.
async fn follow_for(core: &Core, watch: &mut Option<Watch>, period: Duration) {
    let mut over = pin!(tokio::time::sleep(period));
    tokio::select! {
        () = &mut over => {}
        () = follow(core, watch) => over.await,
    }
}

/// Takes in news until the watch ends; it is `None` then.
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

/// Opens a watch for all that is wished, and takes in its image. The old one goes on telling meanwhile.
async fn open(core: &Core, old: &mut Option<Watch>) -> Result<Watch, String> {
    let wishes = core.routing.wishes();
    let mut addresses = core.addresses();
    let is_doubted = old.as_ref().is_some_and(|old| wishes.doubted > old.version);
    if is_doubted && let Some(old) = old {
        // Whoever told what turned out wrong is asked last.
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
        // What the old watch told meanwhile would be forgotten: topics, even, whose producers would begin anew.
        return Err(format!("{} has not heard yet what another broker told", watch.address));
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
            // No names mean all topics.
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
        Err(_) => Err(format!("{address} did not answer within {timeout:?}")),
    }
}

/// Whether the names are longer or more than the broker takes. For their number it names its setting; the code alone may also come
/// from one that has too many connections, or waits for its quorum.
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
