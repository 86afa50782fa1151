//! Other brokers that respond to writes from a script.

use crate::leaders::{ForwardError, LeaderPeers};
use bytes::Bytes;
use cairn_base::ids::TopicPartition;
use cairn_proto::{
    internal_v1::{ConditionalBatch, ConditionalResult, DelegatedCall},
    v1::{self, ErrorCode},
};
use cairn_quorum::PeerAddress;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::{collections::VecDeque, future::pending, sync::Arc, time::Duration};

/// What happens to one write.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    Respond(ErrorCode),
    Unreachable,
    /// The connection breaks after the batch was sent.
    Interrupted,
    /// The leader receives the batch and never responds.
    Silent,
}

/// Each write takes the next step. Clones share the script.
#[derive(Clone, Default)]
pub(super) struct ScriptedLeaders(pub(super) Arc<Mutex<VecDeque<Step>>>);

impl ScriptedLeaders {
    async fn write(&self, on_send: &(dyn Fn() + Sync)) -> Result<i32, ForwardError> {
        let step = self.0.lock().pop_front().expect("the script has a step for each write");
        if !matches!(step, Step::Unreachable) {
            on_send();
        }
        match step {
            Step::Respond(code) => Ok(code.into()),
            Step::Unreachable => Err(ForwardError::Unreachable("connection refused".into())),
            Step::Interrupted => Err(ForwardError::Interrupted),
            Step::Silent => pending().await,
        }
    }
}

impl LeaderPeers for ScriptedLeaders {
    fn produce<'a>(
        &'a self,
        _: &'a PeerAddress,
        _: TopicPartition,
        _: Bytes,
        on_send: &'a (dyn Fn() + Sync),
    ) -> BoxFuture<'a, Result<v1::ProduceResponse, ForwardError>> {
        Box::pin(async move {
            Ok(v1::ProduceResponse { error: self.write(on_send).await?, ..Default::default() })
        })
    }

    fn append_at<'a>(
        &'a self,
        _: &'a PeerAddress,
        _: ConditionalBatch,
    ) -> BoxFuture<'a, Result<ConditionalResult, ForwardError>> {
        Box::pin(
            async move { Ok(ConditionalResult { error: self.write(&|| ()).await?, ..Default::default() }) },
        )
    }

    fn fetch<'a>(
        &'a self,
        _: &'a PeerAddress,
        _: Vec<v1::Subscribe>,
        _: Duration,
    ) -> BoxFuture<'a, Result<v1::FetchResponse, ForwardError>> {
        unreachable!()
    }

    fn list_offset<'a>(
        &'a self,
        _: &'a PeerAddress,
        _: v1::OffsetQuery,
    ) -> BoxFuture<'a, Result<v1::OffsetAnswer, ForwardError>> {
        unreachable!()
    }

    fn delegate<'a>(&'a self, _: &'a PeerAddress, _: DelegatedCall) -> BoxFuture<'a, Result<Bytes, String>> {
        unreachable!()
    }
}
