//! Serves the lag queries of group coordinators and the counts of deletions, for the partitions that this broker leads.

use super::InternalServices;
use crate::listener::service_macro::grpc_service;
use cairn_base::ids::{Offset, PartitionIndex, TopicId, TopicPartition};
use cairn_proto::internal_v1::{self as wire, UnreadRequest, UnreadResponse, lag_server::Lag};
use cairn_replication::{Unread, UnreadQuery};
use tonic::{Request, Response, Status};

grpc_service! {
    impl Lag for InternalServices {
        fn get_unread(UnreadRequest) -> UnreadResponse;
        fn count_deletions(wire::DeletionQueries) -> wire::DeletionCounts;
    }
}

impl InternalServices {
    async fn get_unread(&self, request: Request<UnreadRequest>) -> Result<Response<UnreadResponse>, Status> {
        let queries: Option<Vec<_>> = request.get_ref().queries.iter().map(decode_unread_query).collect();
        let queries = queries.ok_or_else(|| Status::invalid_argument("a lag query has no valid topic id"))?;
        let unavailable = || Status::unavailable("this broker is starting or stopping");
        let results = self
            .forwarded
            .broker()
            .ok_or_else(unavailable)?
            .reports()
            .unread(queries)
            .await
            .ok_or_else(unavailable)?;
        Ok(Response::new(UnreadResponse { results: results.into_iter().map(encode_unread).collect() }))
    }

    async fn count_deletions(
        &self,
        request: Request<wire::DeletionQueries>,
    ) -> Result<Response<wire::DeletionCounts>, Status> {
        let unavailable = || Status::unavailable("this broker is starting or stopping");
        let broker = self.forwarded.broker().ok_or_else(unavailable)?;
        Ok(Response::new(broker.admin().serve_deletion_counts(request.into_inner()).await))
    }
}

/// Returns `None` if the topic id is invalid.
fn decode_unread_query(query: &wire::UnreadQuery) -> Option<UnreadQuery> {
    let topic = TopicId::from_slice(&query.topic_id)?;
    let partition = TopicPartition { topic, partition: PartitionIndex(query.partition) };
    Some(UnreadQuery { partition, offset: Offset(query.offset), known: query.known.map(Offset) })
}

fn encode_unread(unread: Option<Unread>) -> wire::Unread {
    unread.map_or_else(wire::Unread::default, |unread| wire::Unread {
        is_leader: true,
        log_start: unread.log_start.get(),
        high_watermark: unread.high_watermark.get(),
        timestamp_ms: unread.timestamp_ms,
        arrived_ms: unread.arrived_ms,
    })
}
