//! The unary calls of the `Log` service.

use super::{
    Services, convert,
    error_code::{CodeAndMessage, ToErrorCode},
    leader_hint::{HintedError, with_leader_hint},
    service_macro::grpc_service,
};
use cairn_access::Operation;
use cairn_base::ids::LeaderEpoch;
use cairn_proto::v1::{self, log_server::Log, offset_query::At};
use cairn_replication::{FetchError, OffsetLookup, OffsetQuery};
use cairn_service::OffsetRequest;
use tokio_stream::Empty;
use tonic::{Request, Response, Status, Streaming};

type ProduceStream = Empty<Result<v1::ProduceResponse, Status>>;
type FetchStream = Empty<Result<v1::FetchResponse, Status>>;

grpc_service! {
    impl Log for Services {
        type ProduceStream = ProduceStream;
        type FetchStream = FetchStream;
        fn produce(Streaming<v1::ProduceRequest>) -> ProduceStream;
        fn fetch(Streaming<v1::FetchRequest>) -> FetchStream = misrouted_fetch;
        fn list_offsets(v1::ListOffsetsRequest) -> v1::ListOffsetsResponse;
        fn init_producer_id(v1::InitProducerIdRequest) -> v1::InitProducerIdResponse;
    }
}

impl Services {
    async fn produce(
        &self,
        _request: Request<Streaming<v1::ProduceRequest>>,
    ) -> Result<Response<ProduceStream>, Status> {
        Err(misrouted())
    }

    async fn misrouted_fetch(
        &self,
        _request: Request<Streaming<v1::FetchRequest>>,
    ) -> Result<Response<FetchStream>, Status> {
        Err(misrouted())
    }

    async fn list_offsets(
        &self,
        request: Request<v1::ListOffsetsRequest>,
    ) -> Result<Response<v1::ListOffsetsResponse>, Status> {
        let context = self.call_context(&request);
        let queries = request.into_inner().queries;
        // Invalid queries get an error at their position. The valid ones run together.
        let admit = |query: &v1::OffsetQuery| -> Result<OffsetRequest, CodeAndMessage> {
            let request = parse_query(query).map_err(|error| error.code_and_message())?;
            let authorized =
                self.broker.authorize_topic(&context, Operation::Describe, request.partition.topic);
            authorized.map(|()| request).map_err(|error| error.code_and_message())
        };
        let parsed: Vec<_> = queries.iter().map(admit).collect();
        let requests: Vec<_> = parsed.iter().filter_map(|query| query.clone().ok()).collect();
        let results = match self.broker.partitions().list_offsets(&context, requests).await {
            Ok(results) => results,
            Err(error) => {
                let rejected = v1::OffsetAnswer { ..offset_error(&error) };
                let results = vec![rejected; queries.len()];
                return Ok(Response::new(v1::ListOffsetsResponse { answers: results }));
            }
        };
        let mut results = results.into_iter();
        let mut next = || results.next().unwrap_or(Err(FetchError::UnknownPartition));
        let respond = |query: Result<OffsetRequest, CodeAndMessage>| match query {
            Ok(request) => next().map_or_else(
                |error| error_response(with_leader_hint(&self.broker, &context, request.partition, &error)),
                offset_response,
            ),
            Err((code, message)) => error_response((code, message, None)),
        };
        let results = parsed.into_iter().map(respond).collect();
        Ok(Response::new(v1::ListOffsetsResponse { answers: results }))
    }

    async fn init_producer_id(
        &self,
        request: Request<v1::InitProducerIdRequest>,
    ) -> Result<Response<v1::InitProducerIdResponse>, Status> {
        let context = self.call_context(&request);
        let v1::InitProducerIdRequest { producer_id, producer_epoch } = request.into_inner();
        let response =
            match self.broker.partitions().init_producer_id(&context, producer_id, producer_epoch).await {
                Ok(identity) => v1::InitProducerIdResponse {
                    error: v1::ErrorCode::None.into(),
                    message: String::new(),
                    producer_id: identity.producer.get(),
                    producer_epoch: identity.epoch.into(),
                },
                Err(error) => {
                    let (code, message) = error.code_and_message();
                    v1::InitProducerIdResponse { error: code, message, producer_id: -1, producer_epoch: -1 }
                }
            };
        Ok(Response::new(response))
    }
}

/// Unreachable in practice: `LogService` intercepts the streams before the generated code sees them.
fn misrouted() -> Status {
    Status::internal("the stream was not routed to its dedicated handler")
}

fn parse_query(query: &v1::OffsetQuery) -> Result<OffsetRequest, convert::InvalidField> {
    let at = match query.at {
        Some(At::Earliest(true)) => OffsetQuery::Earliest,
        Some(At::Latest(true)) => OffsetQuery::Latest,
        Some(At::MaxTimestamp(true)) => OffsetQuery::MaxTimestamp,
        Some(At::EpochEnd(epoch)) if epoch >= 0 => OffsetQuery::EpochEnd(LeaderEpoch(epoch)),
        Some(At::TimestampMs(timestamp)) if timestamp >= 0 => OffsetQuery::Timestamp(timestamp),
        Some(At::TimestampMs(timestamp)) => {
            return Err(convert::invalid("timestamp_ms", timestamp, "0 to 9223372036854775807"));
        }
        Some(_) | None => {
            return Err(convert::invalid(
                "at",
                "not set",
                "one of earliest, latest, timestamp_ms, max_timestamp, epoch_end",
            ));
        }
    };
    Ok(OffsetRequest {
        partition: convert::topic_partition(&query.topic_id, query.partition)?,
        leader_epoch: convert::epoch("leader_epoch", query.leader_epoch)?,
        query: at,
        isolation: convert::isolation(query.isolation)?,
    })
}

fn offset_response(result: OffsetLookup) -> v1::OffsetAnswer {
    v1::OffsetAnswer {
        error: v1::ErrorCode::None.into(),
        message: String::new(),
        offset: result.offset.map_or(-1, |offset| offset.get()),
        timestamp_ms: result.timestamp_ms.unwrap_or(-1),
        leader_epoch: result.leader_epoch.map_or(-1, |epoch| epoch.get()),
        current_leader: None,
    }
}

fn offset_error(error: &impl ToErrorCode) -> v1::OffsetAnswer {
    let (code, message) = error.code_and_message();
    error_response((code, message, None))
}

fn error_response(hinted: HintedError) -> v1::OffsetAnswer {
    let (error, message, current_leader) = hinted;
    v1::OffsetAnswer { error, message, offset: -1, timestamp_ms: -1, leader_epoch: -1, current_leader }
}
