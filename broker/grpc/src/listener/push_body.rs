//! The HTTP body of a response stream that carries batches to a consumer or follower. Each message is encoded as its
//! small fields followed by its batches. Large batches go from the segment's memory map to the socket without a copy.
//! Each body chunk costs a write, which is more expensive than a small copy, so small messages that are ready together
//! share a chunk. The body never waits for more messages.

use bytes::Bytes;
use cairn_proto::{framing::encode_before_last_field, v1};
use http_body::Frame;
use prost::Message;
use std::{
    pin::Pin,
    task::{Context, Poll},
};
use tokio_stream::{Stream as _, wrappers::ReceiverStream};
use tonic::{Status, codegen::http::HeaderMap};

/// A chunk of this size takes no more messages.
const CHUNK_BYTES: usize = 256 << 10;

/// A message whose last field has batches.
pub(super) trait WithBatches: Message {
    /// The tag of the batches field, which must be the message's highest.
    const BATCHES_TAG: u32;
    /// Batches of one message are copied up to this size.
    const COPIED_BYTES_MAX: usize;

    /// Removes the batches, leaving the field unset.
    fn take_batches(&mut self) -> Bytes;
}

impl WithBatches for v1::FetchResponse {
    const BATCHES_TAG: u32 = 15;
    /// Never copy: there are many consumers and they may stop reading, so queued data must not use extra memory.
    const COPIED_BYTES_MAX: usize = 0;

    fn take_batches(&mut self) -> Bytes {
        std::mem::take(&mut self.batches)
    }
}

/// A response body that encodes a stream of messages with batches.
pub(super) struct PushBody<M> {
    responses: ReceiverStream<Result<M, Status>>,
    /// The parts of the next chunk. Kept to reuse the allocation.
    parts: Vec<Bytes>,
    /// Large batches to send after the previous chunk.
    batches: Bytes,
    /// The status to send after the last chunk, set once there are no more responses.
    end: Option<Status>,
    ended: bool,
}

impl<M: WithBatches> PushBody<M> {
    pub(super) fn new(responses: ReceiverStream<Result<M, Status>>) -> Self {
        Self { responses, parts: Vec::new(), batches: Bytes::new(), end: None, ended: false }
    }

    /// Encodes the ready responses, up to the first with large batches. Returns an empty chunk if none is ready.
    fn gather(&mut self, context: &mut Context<'_>) -> Bytes {
        let mut bytes = 0;
        while bytes < CHUNK_BYTES && self.batches.is_empty() && self.end.is_none() {
            let Poll::Ready(next) = Pin::new(&mut self.responses).poll_next(context) else { break };
            match next.unwrap_or_else(|| Err(Status::ok(""))).and_then(split) {
                Ok((head, batches)) if batches.len() > M::COPIED_BYTES_MAX => {
                    self.parts.push(head);
                    self.batches = batches;
                }
                Ok((head, batches)) => {
                    bytes += head.len() + batches.len();
                    self.parts.extend([head, batches]);
                }
                Err(status) => self.end = Some(status),
            }
        }
        let piece = self.parts.concat();
        self.parts.clear();
        piece.into()
    }
}

/// Splits a message into its encoded prefix and its batches.
fn split<M: WithBatches>(mut response: M) -> Result<(Bytes, Bytes), Status> {
    let batches = response.take_batches();
    let head = encode_before_last_field(&response, M::BATCHES_TAG, batches.len());
    Ok((head.ok_or_else(|| Status::internal("the response exceeds the maximum message size"))?, batches))
}

impl<M: WithBatches> http_body::Body for PushBody<M> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if !self.batches.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut self.batches)))));
        }
        if self.ended {
            return Poll::Ready(None);
        }
        let piece = self.gather(context);
        if !piece.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(piece))));
        }
        let Some(status) = self.end.take() else { return Poll::Pending };
        self.ended = true;
        let mut trailers = HeaderMap::new();
        Poll::Ready(Some(status.add_header(&mut trailers).map(|()| Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.ended
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_proto::{framing::Chunks, internal_v1::Push};
    use http_body::Body as _;
    use std::task::Waker;
    use tokio::sync::mpsc;

    #[test]
    fn small_messages_share_a_piece_large_batches_are_not_copied_and_an_error_comes_last() {
        let response = |bytes| Push { batches: vec![7; bytes].into(), ..Default::default() };
        let sent = [10, 0, Push::COPIED_BYTES_MAX, Push::COPIED_BYTES_MAX + 1, 20, 30].map(response);
        let (sender, receiver) = mpsc::channel(8);
        let mut body = PushBody::new(ReceiverStream::new(receiver));
        let mut poll = || Pin::new(&mut body).poll_frame(&mut Context::from_waker(Waker::noop()));
        assert!(poll().is_pending());
        for next in sent.iter().cloned().map(Ok).chain([Err(Status::aborted("over"))]) {
            sender.try_send(next).expect("room");
        }
        let mut frames = Vec::new();
        while let Poll::Ready(Some(frame)) = poll() {
            frames.push(frame.expect("a frame"));
        }
        let trailers = frames.pop().and_then(|last| last.into_trailers().ok()).expect("an end");
        assert_eq!(Status::from_header_map(&trailers).expect("a status").message(), "over");
        let pieces: Vec<Bytes> = frames.into_iter().map(|frame| frame.into_data().expect("data")).collect();
        assert_eq!(pieces.len(), 3);
        assert_eq!(pieces[1].as_ptr(), sent[3].batches.as_ptr());
        let mut chunks = Chunks::default();
        pieces.into_iter().for_each(|piece| chunks.push(piece));
        let next = || chunks.next_message::<Push>(usize::MAX).expect("messages");
        assert!(std::iter::from_fn(next).eq(sent));
    }
}
