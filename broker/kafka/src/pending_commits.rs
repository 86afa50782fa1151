//! The offset commits of one connection that wait for their sync. A commit starts once the previous one has its position in the
//! log, so consecutive commits share syncs and still take effect in order.

use super::{
    call::{Call, DispatchError},
    dispatch::Throttle,
};
use bytes::{BufMut as _, BytesMut};
use cairn_proto::kafka::{Frame, RequestBody};
use futures_util::{
    FutureExt as _,
    future::{BoxFuture, MaybeDone, maybe_done},
};
use std::{collections::VecDeque, future::pending, pin::Pin};
use tokio::sync::oneshot;

/// Maximum commits in flight. Reading pauses at this limit.
const COMMITS_MAX: usize = 64;
/// A larger commit runs alone. The commits in flight therefore hold no more request memory than one request may.
pub(super) const COMMIT_BYTES_MAX: usize = super::frame_reader::CALL_BYTES_MAX / COMMITS_MAX;

type Outcome = Result<(Frame, Option<Box<Throttle>>), DispatchError>;

/// The commits in request order.
#[derive(Default)]
pub(super) struct PendingCommits(VecDeque<MaybeDone<BoxFuture<'static, Outcome>>>);

impl PendingCommits {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.0.len() >= COMMITS_MAX
    }

    /// Runs a commit until its coordinator has submitted or rejected it.
    pub(super) async fn start(&mut self, mut call: Call, body: RequestBody) {
        let (sender, submitted) = oneshot::channel();
        *call.on_submitted.get_mut() = Some(sender);
        let mut commit = maybe_done(async move { call.respond(body).await }.boxed());
        tokio::select! {
            biased;
            () = &mut commit => {}
            Ok(()) = submitted => {}
        }
        self.0.push_back(commit);
    }

    /// Waits until the oldest commit has completed. Cancel-safe.
    pub(super) async fn wait(&mut self) {
        match self.0.front_mut() {
            Some(oldest) => oldest.await,
            None => pending().await,
        }
    }

    /// Removes the completed commits at the front, and appends their responses. Returns the last pause that a quota imposes.
    pub(super) fn take_completed(
        &mut self,
        replies: &mut BytesMut,
    ) -> Result<Option<Box<Throttle>>, DispatchError> {
        let mut last_throttle = None;
        while let Some(mut commit) = self.0.pop_front_if(|commit| commit.now_or_never().is_some())
            && let Some(outcome) = Pin::new(&mut commit).take_output()
        {
            let (frame, throttle) = outcome?;
            replies.put(frame);
            last_throttle = throttle.or(last_throttle);
        }
        Ok(last_throttle)
    }
}
