//! Writes responses to the client, in request order.

use super::Connection;
use crate::close_reason::CloseReason;
use bytes::{BufMut as _, BytesMut};
use cairn_service::response_memory::SendProgress;
use futures_util::FutureExt as _;
use std::io;
use tokio::{io::AsyncWriteExt as _, time::timeout};

/// Responses that are ready together are written together, up to about this size.
const REPLY_BYTES: usize = 64 << 10;

impl Connection {
    /// Writes the response to the oldest request, and to the completed requests that follow it.
    pub(super) async fn send_completed(&mut self) -> Result<(), CloseReason> {
        let mut replies = BytesMut::new();
        if let Some(throttle) = self.commits.take_completed(&mut replies)? {
            self.throttle = Some(throttle);
        }
        let mut oldest = self.pending.pop_front();
        while let Some(complete) = oldest {
            if let Some(frame) = complete.reply(&self.shared.broker)? {
                replies.put(frame);
            }
            let more = replies.len() < REPLY_BYTES;
            oldest = self.pending.pop_front_if(|next| more && next.is_complete());
        }
        self.write(replies).await
    }

    /// Waits for all in-flight requests and writes their responses.
    pub(super) async fn flush_pending(&mut self) -> Result<(), CloseReason> {
        while let Some(oldest) = self.pending.front_mut() {
            oldest.wait(&mut self.produce_timer).await;
            self.send_completed().await?;
        }
        while !self.commits.is_empty() {
            self.commits.wait().await;
            self.send_completed().await?;
        }
        Ok(())
    }

    /// Writes all of `bytes`, without copying slices of a log's memory map. Fails if the client reads nothing for the
    /// idle timeout, or for the request timeout if its later requests hold memory.
    pub(crate) fn write(&mut self, bytes: impl bytes::Buf) -> impl Future<Output = Result<(), CloseReason>> {
        self.write_recorded(bytes, None)
    }

    /// Like [`Self::write`], but also fails if the client stops reading while others wait for the remote cache.
    pub(super) async fn write_remote(&mut self, frame: impl bytes::Buf) -> Result<(), CloseReason> {
        let progress = SendProgress::default();
        let _unsent = self.shared.broker.tier().map(|tier| progress.hold_remote(tier));
        tokio::select! {
            biased;
            written = self.write_recorded(frame, Some(&progress)) => written,
            () = progress.stalled() => Err(CloseReason::HoldsRemoteCache),
        }
    }

    async fn write_recorded(
        &mut self,
        mut bytes: impl bytes::Buf,
        progress: Option<&SendProgress>,
    ) -> Result<(), CloseReason> {
        // A small response nearly always fits in the socket's buffer, and then needs no timer.
        if bytes.has_remaining()
            && bytes.chunk().len() == bytes.remaining()
            && let Some(count) = self.stream.write(bytes.chunk()).now_or_never()
        {
            bytes.advance(count?);
        }
        if !bytes.has_remaining()
            && let Some(flushed) = self.stream.flush().now_or_never()
        {
            return Ok(flushed?);
        }
        let options = &self.shared.options;
        let holds_memory = self.frames.holds_memory() || !self.commits.is_empty();
        let limit = if holds_memory { options.request_timeout } else { options.idle_timeout };
        while bytes.has_remaining() {
            let written = timeout(limit, self.stream.write_buf(&mut bytes)).await;
            let count = written.map_err(|_elapsed| CloseReason::WriteTimeout)??;
            if count == 0 {
                return Err(io::Error::from(io::ErrorKind::WriteZero).into());
            }
            if let Some(progress) = progress {
                progress.record(count);
            }
        }
        Ok(timeout(limit, self.stream.flush()).await.map_err(|_elapsed| CloseReason::WriteTimeout)??)
    }
}
