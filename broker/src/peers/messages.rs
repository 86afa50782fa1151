//! Decodes the incoming messages of one gRPC stream, on a client or a server. Large fields are slices of the HTTP/2
//! receive buffers.

use bytes::Bytes;
use cairn_proto::framing::{Chunks, FramingError};
use prost::Message;
use std::{future::poll_fn, marker::PhantomData, pin::Pin};
use tonic::{Code, Status, body::Body, codegen::Body as _};

/// A stream of requests, or of responses.
pub(crate) struct Messages<M> {
    body: Body,
    chunks: Chunks,
    bytes_max: usize,
    message: PhantomData<fn() -> M>,
}

impl<M: Message + Default> Messages<M> {
    /// Reads messages of at most `bytes_max` each from `body`.
    pub(crate) fn new(body: Body, bytes_max: usize) -> Self {
        Self { body, chunks: Chunks::default(), bytes_max, message: PhantomData }
    }

    /// Returns the next message, or `None` if the sender ended the stream or disconnected. Cancel-safe.
    ///
    /// # Errors
    /// The bytes are not a valid message, or a server ended the stream with an error. Nothing more can be read
    /// afterwards.
    pub(crate) async fn message(&mut self) -> Result<Option<M>, Status> {
        loop {
            if let Some(message) = self.chunks.next_message(self.bytes_max).map_err(framing_status)? {
                return Ok(Some(message));
            }
            match poll_fn(|context| Pin::new(&mut self.body).poll_frame(context)).await {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => self.chunks.push(data),
                    Err(frame) => check_trailers(frame)?,
                },
                Some(Err(status)) if status.code() == Code::Cancelled => return Ok(None),
                Some(Err(status)) => return Err(status),
                None if self.chunks.is_empty() => return Ok(None),
                None => return Err(Status::internal("the stream ended within a message")),
            }
        }
    }
}

/// Fails if a response's trailers have an error status. A request's trailers have no status.
fn check_trailers(frame: http_body::Frame<Bytes>) -> Result<(), Status> {
    match frame.into_trailers().ok().and_then(|trailers| Status::from_header_map(&trailers)) {
        Some(status) if status.code() != Code::Ok => Err(status),
        _ => Ok(()),
    }
}

fn framing_status(error: FramingError) -> Status {
    match error {
        FramingError::Compressed => Status::unimplemented(error.to_string()),
        FramingError::TooLong { .. } => Status::out_of_range(error.to_string()),
        FramingError::Flag(_) | FramingError::Malformed(_) => Status::internal(error.to_string()),
    }
}
