//! Sends a call's response as fast as the client reads it, and cancels the call when the client does.

use bytes::Bytes;
use h2::{Reason, SendStream, server::SendResponse};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use std::{future::poll_fn, time::Duration};
use tonic::{Status, body::Body, codegen::http::Response};

/// Cancels a call that has not begun its response within the client's timeout.
pub(super) async fn within(
    timeout: Option<Duration>,
    call: impl Future<Output = Result<Response<Body>, !>>,
) -> Response<Body> {
    let outcome = match timeout {
        Some(timeout) => tokio::time::timeout(timeout, call).await,
        None => Ok(call.await),
    };
    match outcome {
        Ok(Ok(response)) => response,
        Err(_elapsed) => Status::cancelled(tonic::TimeoutExpired(()).to_string()).into_http(),
    }
}

/// Runs `call` and sends its response.
pub(super) async fn send(
    call: impl Future<Output = Response<Body>>,
    mut responder: SendResponse<Bytes>,
) -> Result<(), h2::Error> {
    let (head, mut body) = tokio::select! {
        biased;
        response = call => response.into_parts(),
        reset = poll_fn(|context| responder.poll_reset(context)) => return reset.map(drop),
    };
    let mut has_ended = body.is_end_stream();
    let mut stream = responder.send_response(Response::from_parts(head, ()), has_ended)?;
    while !has_ended {
        let frame = tokio::select! {
            biased;
            reset = poll_fn(|context| stream.poll_reset(context)) => return reset.map(drop),
            frame = body.frame() => frame,
        };
        let data = match frame.map(|frame| frame.map(http_body::Frame::into_data)) {
            Some(Ok(Ok(data))) => data,
            Some(Ok(Err(frame))) => return stream.send_trailers(frame.into_trailers().unwrap_or_default()),
            Some(Err(_status)) => {
                stream.send_reset(Reason::INTERNAL_ERROR);
                return Ok(());
            }
            None => return stream.send_data(Bytes::new(), true),
        };
        has_ended = body.is_end_stream();
        writable(&mut stream).await?;
        stream.send_data(data, has_ended)?;
    }
    Ok(())
}

/// Waits until the client's window has room beyond the queued data. `h2` would otherwise queue without a limit.
async fn writable(stream: &mut SendStream<Bytes>) -> Result<(), h2::Error> {
    stream.reserve_capacity(1);
    while stream.capacity() == 0 {
        poll_fn(|context| stream.poll_capacity(context)).await.ok_or(Reason::CANCEL)??;
    }
    Ok(())
}
