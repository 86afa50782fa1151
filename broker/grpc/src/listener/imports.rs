//! The `Imports` service. It decodes the requests as the produce stream does, within the same memory budget, and passes each to
//! its partition on arrival.

use super::{
    Services,
    call::{rejection_status, shutting_down, while_logged_in},
    convert::{self, InvalidField},
    error_code::ToErrorCode as _,
    leader_hint::with_leader_hint,
    server::MessageMemory,
    streams,
};
use crate::peers::Messages;
use cairn_access::QuotaKey;
use cairn_base::ids::{Offset, TopicPartition};
use cairn_metadata::is_topic_name;
use cairn_proto::{
    record::import::{AbortedTransaction, SourceBatches},
    v1,
};
use cairn_replication::{ImportRequest, Imported, ProduceError};
use cairn_service::{self as service, ImportError, PendingImport};
use futures_util::future::join_all;
use std::task::{Context, Poll};
use tonic::{
    Request, Status,
    body::Body,
    codec::{BufferSettings, EncodeBody, SingleMessageCompressionOverride},
    codegen::{BoxFuture, Service, http},
    server::NamedService,
};
use tonic_prost::ProstEncoder;

const IMPORT_PATH: &str = "/cairn.v1.Imports/Import";

/// One request after its arrival.
type Begun = Result<(TopicPartition, Result<PendingImport, ImportError>), InvalidField>;

/// The `Imports` service.
#[derive(Clone, Debug)]
pub(super) struct ImportsService {
    pub(super) services: Services,
    /// The size limit of one partition's message.
    pub(super) bytes_max: usize,
}

impl ImportsService {
    async fn import(self, request: http::Request<Body>) -> Result<http::Response<Body>, Status> {
        if request.uri().path() != IMPORT_PATH {
            return Err(Status::unimplemented("the service has no such method"));
        }
        let memory = request.extensions().get::<MessageMemory>().cloned();
        let request = Request::from_http(request);
        let context = self.services.call_context(&request);
        let requests = Messages::new(request.into_inner(), self.bytes_max);
        let broker = &self.services.broker;
        let receive = Box::pin(while_logged_in(broker, &context, self.receive(&context, requests, memory)));
        let begun =
            broker.admission().draining().run_until_cancelled(receive).await.ok_or_else(shutting_down)??;
        let mut results = Vec::with_capacity(begun.len());
        for import in begun {
            results.push(self.finish(&context, import));
        }
        let response = v1::ImportResponse { results: join_all(results).await };
        let response = tokio_stream::once(Ok::<v1::ImportResponse, Status>(response));
        let encoder = ProstEncoder::new(BufferSettings::default());
        let uncompressed = SingleMessageCompressionOverride::default();
        Ok(streams::response(Body::new(EncodeBody::new_server(encoder, response, None, uncompressed, None))))
    }

    /// Begins each import, until the client half-closes the stream.
    async fn receive(
        &self,
        context: &service::Context,
        mut requests: Messages<v1::ImportRequest>,
        memory: Option<MessageMemory>,
    ) -> Result<Vec<Begun>, Status> {
        let broker = &self.services.broker;
        let security = broker.security();
        let mut begun = Vec::new();
        // An earlier call may have used up the quota.
        let mut delay = security.debt(context, QuotaKey::ProducerByteRate);
        loop {
            security.pause(context, security.pause_for(delay)).await;
            let Some(request) = requests.message().await? else { return Ok(begun) };
            let admitted = broker.admission().check_item_count(begun.len() + 1);
            admitted.map_err(|rejection| rejection_status(&rejection))?;
            delay = security.charge_bytes(context, QuotaKey::ProducerByteRate, request.batches.len());
            let import = match parse_request(request) {
                Ok(request) => {
                    let partition = request.partition;
                    Ok((partition, broker.partitions().begin_import(context, request).await))
                }
                Err(error) => Err(error),
            };
            begun.push(import);
            if let Some(memory) = &memory {
                memory.release();
            }
        }
    }

    async fn finish(&self, context: &service::Context, import: Begun) -> v1::ImportResult {
        let (partition, outcome) = match import {
            Ok((partition, Ok(pending))) => (partition, pending.finish().await),
            Ok((partition, Err(error))) => (partition, Err(error)),
            Err(invalid) => {
                let (error, message) = invalid.code_and_message();
                return v1::ImportResult { error, message, end_offset: -1, ..v1::ImportResult::default() };
            }
        };
        match outcome {
            Ok(Imported { end, is_deferred }) => v1::ImportResult {
                end_offset: end.get(),
                must_repeat: is_deferred,
                ..v1::ImportResult::default()
            },
            Err(failure) => {
                let end_offset = match &failure {
                    ImportError::Partition(ProduceError::OffsetConflict { end, .. }) => end.get(),
                    _ => -1,
                };
                let (error, message, current_leader) =
                    with_leader_hint(&self.services.broker, context, partition, &failure);
                v1::ImportResult { error, message, end_offset, must_repeat: false, current_leader }
            }
        }
    }
}

fn parse_request(request: v1::ImportRequest) -> Result<ImportRequest, InvalidField> {
    if !is_topic_name(&request.link) {
        return Err(convert::invalid(
            "link",
            "not a valid name",
            "1 to 249 letters, digits, '.', '_' and '-'",
        ));
    }
    let count = request.aborted_first_offsets.len();
    if count != request.aborted_producer_ids.len() {
        let given = format!("{count} entries long");
        return Err(convert::invalid(
            "aborted_first_offsets",
            given,
            "one entry for each aborted producer id",
        ));
    }
    let pairs = request.aborted_producer_ids.into_iter().zip(request.aborted_first_offsets);
    let aborted = pairs.map(|(producer_id, first_offset)| AbortedTransaction { producer_id, first_offset });
    let mut source = SourceBatches::new(request.batches, aborted.collect());
    source.gap_end = convert::offset("gap_end", request.gap_end)?.get();
    source.is_compacted = request.is_compacted;
    source.is_from_cairn = request.is_from_cairn;
    source.arrival = request.arrival.map(Into::into);
    Ok(ImportRequest {
        partition: convert::topic_partition(&request.topic_id, request.partition)?,
        leader_epoch: convert::epoch("leader_epoch", request.leader_epoch)?,
        link: request.link,
        expected_end: Offset(request.expected_end),
        log_start: convert::offset("log_start", request.log_start)?,
        source,
    })
}

impl Service<http::Request<Body>> for ImportsService {
    type Response = http::Response<Body>;
    type Error = !;
    type Future = BoxFuture<Self::Response, !>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), !>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let response = self.clone().import(request);
        Box::pin(async move { Ok(response.await.unwrap_or_else(Status::into_http)) })
    }
}

impl NamedService for ImportsService {
    const NAME: &'static str = v1::imports_server::SERVICE_NAME;
}
