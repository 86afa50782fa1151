//! Runs the handler of a request that must complete before the next one starts.

use super::Connection;
use crate::{call::Call, close_reason::CloseReason, data_path, dispatch::Throttle};
use cairn_base::ids::TopicPartition;
use cairn_proto::kafka::{Frame, RequestBody};
use cairn_service::admin_threads;
use std::pin::pin;
use tokio_util::sync::CancellationToken;

impl Connection {
    pub(super) async fn respond(&mut self, mut call: Call, body: RequestBody) -> Result<(), CloseReason> {
        self.flush_pending().await?;
        *call.starved.get_mut() = self.starved;
        let disconnected = self.frames.disconnected(&mut self.stream);
        let Handled { frame, throttle, reads_remote, starved } = if data_path::includes(&call, &body) {
            handle(call, body, disconnected).await?
        } else {
            handle_on_admin_threads(call, body, disconnected).await?
        };
        self.starved = starved;
        self.apply_throttle(throttle).await;
        if reads_remote { Box::pin(self.write_remote(frame)).await } else { self.write(frame).await }
    }
}

/// A response, and its effects on the connection.
struct Handled {
    frame: Frame,
    throttle: Option<Box<Throttle>>,
    reads_remote: bool,
    starved: Option<TopicPartition>,
}

/// Runs a request's handler. A disconnection ends only its waits.
async fn handle(
    call: Call,
    body: RequestBody,
    disconnected: impl Future<Output = ()>,
) -> Result<Handled, CloseReason> {
    let (frame, throttle) = tokio::select! {
        biased;
        response = call.respond(body) => response?,
        () = disconnected => return Err(CloseReason::Disconnected),
    };
    Ok(Handled {
        frame,
        throttle,
        reads_remote: call.reads_remote.into_inner(),
        starved: call.starved.into_inner(),
    })
}

/// Like [`handle`]. Waits for the handler to stop, so that it cannot store a session after its connection has ended.
async fn handle_on_admin_threads(
    call: Call,
    body: RequestBody,
    disconnected: impl Future<Output = ()>,
) -> Result<Handled, CloseReason> {
    let cancel = CancellationToken::new();
    let mut handler =
        pin!(admin_threads::run(Box::pin(handle(call, body, cancel.clone().cancelled_owned()))));
    tokio::select! {
        biased;
        handled = &mut handler => return handled,
        () = disconnected => cancel.cancel(),
    }
    handler.await
}
