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
            if let Some(message) = self.buffered()? {
                return Ok(Some(message));
            }
            if !self.receive().await? {
                return Ok(None);
            }
        }
    }

    /// Returns the next message if all its bytes have been received.
    ///
    /// # Errors
    /// As [`Self::message`].
    pub(crate) fn buffered(&mut self) -> Result<Option<M>, Status> {
        self.chunks.next_message(self.bytes_max).map_err(framing_status)
    }

    /// Like [`Self::message`], but leaves a message that is longer than `bytes_max` unread, and returns its length as
    /// the inner error.
    ///
    /// # Errors
    /// As [`Self::message`].
    pub(crate) async fn message_up_to(
        &mut self,
        bytes_max: usize,
    ) -> Result<Result<Option<M>, usize>, Status> {
        loop {
            match self.chunks.next_message(bytes_max.min(self.bytes_max)) {
                Ok(None) if self.receive().await? => {}
                Ok(message) => return Ok(Ok(message)),
                Err(FramingError::TooLong { bytes, .. }) if bytes <= self.bytes_max => {
                    return Ok(Err(bytes));
                }
                Err(FramingError::TooLong { bytes, .. }) => {
                    return Err(framing_status(FramingError::TooLong { bytes, bytes_max: self.bytes_max }));
                }
                Err(error) => return Err(framing_status(error)),
            }
        }
    }

    /// Buffers the next HTTP/2 frame. Returns `false` at the end of the stream.
    async fn receive(&mut self) -> Result<bool, Status> {
        match poll_fn(|context| Pin::new(&mut self.body).poll_frame(context)).await {
            Some(Ok(frame)) => match frame.into_data() {
                Ok(data) => self.chunks.push(data),
                Err(frame) => check_trailers(frame)?,
            },
            Some(Err(status)) if status.code() == Code::Cancelled => return Ok(false),
            Some(Err(status)) => return Err(status),
            None if self.chunks.is_empty() => return Ok(false),
            None => return Err(Status::internal("the stream ended within a message")),
        }
        Ok(true)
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
