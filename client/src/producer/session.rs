//! The task that sends batches to one broker. A request stream takes the next batch whenever the transport has room,
//! and a loop reads the responses. The task reconnects as long as there is work.

use super::{Effects, Shared, state::Job};
use crate::{
    clock,
    connection::{Traffic, describe, log_client},
    reconnect_log::ReconnectLog,
    retry::CONNECT_BACKOFF,
};
use cairn_pacing::Backoff;
use cairn_proto::{
    identity::is_misrouted, keepalive, transactions::TRANSACTIONAL_ID_HEADER, v1::ProduceRequest,
};
use futures_core::Stream;
use std::{
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};
use tonic::{Request, metadata::MetadataValue};

/// Serves one broker until the producer stops.
pub(super) async fn run(shared: Arc<Shared>, broker: u32) {
    let stop = shared.stop.clone();
    tokio::select! {
        () = stop.cancelled() => {}
        () = serve(&shared, broker) => {}
    }
}

async fn serve(shared: &Arc<Shared>, broker: u32) {
    let mut backoff = CONNECT_BACKOFF;
    let mut log = ReconnectLog::default();
    loop {
        poll_fn(|context| {
            if shared.state.lock().has_work(broker, context.waker()) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
        let session = shared.state.lock().begin_session(broker);
        tracing::debug!(session, "opening a produce stream");
        let reason = connect(shared, broker, session, &mut backoff, &mut log).await;
        let closed = shared.change(|state, effects| {
            state.end_session(broker, session, &reason, effects);
            state.is_closed()
        });
        if closed {
            return;
        }
        log.failed("produce", &reason);
        let update = shared.core.routing.refresh_and_wait();
        // A routing update may show that the broker is back or has no more work.
        let _ = tokio::time::timeout(backoff.next_jittered(rand::random()), update).await;
    }
}

/// Runs one produce stream. Returns the reason why it ended.
async fn connect(
    shared: &Arc<Shared>,
    broker: u32,
    session: u64,
    backoff: &mut Backoff,
    log: &mut ReconnectLog,
) -> String {
    let Some(address) = shared.core.routing.table().address(broker).cloned() else {
        return format!("broker {broker} has no address");
    };
    let slot = match shared.core.connections.stream_slot(Some(broker), &address, Traffic::Produce) {
        Ok(slot) => slot,
        Err(error) => return error.to_string(),
    };
    let mut requests = Request::new(Requests { shared: Arc::clone(shared), broker, session });
    let interval_ms = shared.core.connections.timeouts.keepalive_interval().as_millis();
    requests
        .metadata_mut()
        .insert(keepalive::INTERVAL_HEADER, u64::try_from(interval_ms).unwrap_or(u64::MAX).into());
    if let Some(id) = &shared.options.transactional_id {
        requests.metadata_mut().insert_bin(TRANSACTIONAL_ID_HEADER, MetadataValue::from_bytes(id.as_bytes()));
    }
    let mut client = log_client(slot.channel.clone());
    let mut responses = match shared.core.routing.refresh_while(client.produce(requests)).await {
        Ok(response) => response.into_inner(),
        Err(status) => {
            if is_misrouted(&status) {
                shared.change(|state, effects| state.reject_session(broker, session, effects));
            }
            return describe(&address, &status);
        }
    };
    loop {
        match responses.message().await {
            Ok(Some(response)) if response.request_id == keepalive::REQUEST_ID => {}
            Ok(Some(response)) => {
                backoff.reset();
                log.recovered();
                shared.change(|state, effects| state.on_response(broker, response, clock::now(), effects));
            }
            Ok(None) => return format!("{address} ended the stream"),
            Err(status) => return describe(&address, &status),
        }
    }
}

/// The request stream of one connection. It builds each request when the transport polls for it.
#[derive(Debug)]
struct Requests {
    shared: Arc<Shared>,
    broker: u32,
    session: u64,
}

impl Stream for Requests {
    type Item = ProduceRequest;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<ProduceRequest>> {
        loop {
            let mut effects = Effects::default();
            let job = {
                let mut state = self.shared.state.lock();
                state.next_job(self.broker, self.session, context.waker(), &mut effects)
            };
            self.shared.run(effects);
            match job {
                Err(()) => return Poll::Ready(None),
                Ok(None) => return Poll::Pending,
                Ok(Some(Job::Send(request))) => return Poll::Ready(Some(request)),
                Ok(Some(Job::Work(index, number, work))) => {
                    let result = work.run();
                    self.shared.change(|state, effects| state.on_encoded(index, number, result, effects));
                }
            }
        }
    }
}
