//! Passes each acknowledgement of a queue record to its partition's leader. Nothing is retried, because locks end with their
//! leader's epoch.

use super::{call::LeaderCall, failure::Failure};
use crate::AdmissionError;
use cairn_base::ids::{BrokerId, PartitionIndex, TopicPartition};
use cairn_proto::v1::{self, ErrorCode};
use futures_util::future::{BoxFuture, join_all};
use std::collections::BTreeMap;

type Results = Vec<v1::AcknowledgementResult>;
/// Applies acknowledgements on this broker. The future gives their results when they are durable.
type Apply<'a> =
    &'a (dyn Fn(&[v1::Acknowledgement]) -> Result<BoxFuture<'static, Results>, AdmissionError> + Sync);

impl LeaderCall<'_> {
    /// Returns one result for each acknowledgement, in order. `apply` gets this broker's share, and `failed` gives the result
    /// of those whose leader has failed as a whole.
    pub async fn acknowledge(
        &self,
        request: v1::AcknowledgeRequest,
        apply: Apply<'_>,
        failed: fn(Failure) -> v1::AcknowledgementResult,
    ) -> Result<Results, AdmissionError> {
        let v1::AcknowledgeRequest { group, acknowledgements, only_local } = request;
        let base = &self.leaders.base;
        let mut by_leader: BTreeMap<BrokerId, (Vec<usize>, Vec<v1::Acknowledgement>)> = BTreeMap::new();
        let view = base.view(self.context)?;
        for (index, acknowledgement) in acknowledgements.into_iter().enumerate() {
            let leader_of = |receipt: &v1::Receipt| {
                let topic = view.visible_topic(&receipt.topic)?.id;
                view.leader_of(TopicPartition { topic, partition: PartitionIndex(receipt.partition) })?
            };
            // This broker reports the error of a receipt without a leader.
            let leader = acknowledgement.receipt.as_ref().filter(|_| !only_local).and_then(leader_of);
            let (indexes, part) = by_leader.entry(leader.unwrap_or(base.id)).or_default();
            indexes.push(index);
            part.push(acknowledgement);
        }
        drop(view);
        let parts = by_leader.into_iter().map(|(leader, (indexes, acknowledgements))| {
            let request = v1::AcknowledgeRequest { group: group.clone(), acknowledgements, only_local: true };
            let results = self.acknowledge_at(leader, request, apply);
            async move {
                let results = results.await.unwrap_or_else(|failure| vec![failed(failure); indexes.len()]);
                indexes.into_iter().zip(results)
            }
        });
        let results: BTreeMap<_, _> = join_all(parts).await.into_iter().flatten().collect();
        Ok(results.into_values().collect())
    }

    async fn acknowledge_at(
        &self,
        leader: BrokerId,
        request: v1::AcknowledgeRequest,
        apply: Apply<'_>,
    ) -> Result<Results, Failure> {
        let base = &self.leaders.base;
        if leader == base.id {
            let results = apply(&request.acknowledgements)?;
            let late =
                || Failure::new(ErrorCode::OutcomeUnknown, "the change was not durable before the deadline");
            return base.with_timeout(self.time_left(), results).await.ok_or_else(late);
        }
        let response: v1::AcknowledgeResponse =
            self.delegate(leader, "Acknowledge", request, self.time_left()).await?;
        match response.error() {
            ErrorCode::None => Ok(response.results),
            code => Err(Failure::new(code, response.message)),
        }
    }
}
