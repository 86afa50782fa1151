//! Passes clients' requests to the real `Partitions`, as the gRPC listener does. It decides nothing itself.

use super::{env::Env, host::SimulatedHost, machine::Machine, tiering::Path};
use cairn_base::{
    clock::{Monotonic, SharedClock},
    ids::{LeaderEpoch, Offset, TopicPartition},
};
use cairn_replication::{
    DeleteRecordsError, FetchError, ImportRequest, Imported, Isolation, OffsetLookup, OffsetQuery,
    ProduceError, ProduceRequest, Produced, Read, ReadRequest, Replicas, TransactionalWriter,
};
use cairn_service::{
    Admission, AppliedImages, Base, Context, DeleteError, Deletion, FetchOnce, ImportError, Limits,
    ListenerKind, Maintenance, OffsetRequest, Partitions, PendingPartitions, Principal, Security,
    Subscription, Topics,
};
use cairn_telemetry::metrics::Metrics;
use cairn_tier::{Host as _, Tier};
use std::{
    future::poll_fn,
    rc::Rc,
    sync::{Arc, OnceLock},
    task::Poll,
    time::Duration,
};

const LIMITS: Limits = Limits {
    state_memory_bytes_max: 256 << 20,
    connection_memory_bytes_max: 64 << 20,
    request_memory_bytes_max: 8 << 20,
    kafka_request_bytes_max: 8 << 20,
    produce_stream_bytes_max: 1 << 20,
    produce_stream_requests_max: 64,
    subscriptions_per_stream_max: 64,
    fetch_response_bytes: 1 << 20,
    fetch_response_bytes_max: 1 << 20,
    offset_queries_max: 64,
    watch_topics_max: 64,
    cold_reads_max: 2,
    default_partitions: 1,
    default_replication_factor: 3,
    replication_factor_min: 1,
    transaction_timeout_max: Duration::from_hours(1),
    offsets_topic_partitions: 1,
    partitions_per_topic_max: 64,
    partitions_max: 1_000,
    request_timeout: Duration::from_secs(5),
};

/// The client listener of one process. Cheap to clone.
#[derive(Clone)]
pub(super) struct Listener {
    pub(super) topics: Rc<Topics>,
    pub(super) partitions: Partitions,
    host: Arc<SimulatedHost>,
}

/// The context of a client without a deadline.
pub(super) fn context() -> Context {
    Context::new(Principal::Anonymous, "", ListenerKind::Grpc)
}

impl Listener {
    pub(super) fn new(
        machine: &Machine,
        clock: SharedClock,
        replicas: &Replicas,
        images: AppliedImages,
        host: &Arc<SimulatedHost>,
        tier: Option<Tier>,
        env: &Env,
    ) -> Self {
        let metrics = Metrics::default();
        let security = Security::new(Default::default(), images.clone(), Arc::clone(&clock), metrics.clone());
        let admission = Admission::new(LIMITS, Arc::clone(&clock), security);
        let planted = env.settings.service_plant;
        let topics = Topics {
            base: Base { id: machine.id, clock, admission, images, host: host.clone(), planted },
            replicas: replicas.clone(),
            maintenance: Maintenance::default(),
            tier: Arc::new(tier.map_or_else(OnceLock::new, OnceLock::from)),
            pending_partitions: PendingPartitions::default(),
        };
        let partitions = Partitions::new(topics.clone(), metrics, None);
        Self { topics: Rc::new(topics), partitions, host: Arc::clone(host) }
    }

    pub(super) fn now(&self) -> Monotonic {
        self.topics.base.clock.now()
    }

    /// The context of a client that waits this long.
    pub(super) fn context_with(&self, timeout: Duration) -> Context {
        Context { deadline: Some(Monotonic(self.now().0 + timeout)), ..context() }
    }

    pub(super) async fn produce(
        &self,
        request: ProduceRequest,
        writer: Option<TransactionalWriter>,
    ) -> Result<Produced, ProduceError> {
        let pending = self.partitions.produce_batches_as(&context(), vec![request], writer.as_ref());
        let mut pending = pending.or(Err(ProduceError::ShuttingDown))?;
        pending.completed().await;
        pending.take().pop().flatten().unwrap_or(Err(ProduceError::ShuttingDown))
    }

    pub(super) async fn produce_at(
        &self,
        request: ProduceRequest,
        expected: Offset,
    ) -> Result<Produced, ProduceError> {
        let result = self.partitions.produce_at(&context(), request.partition, expected, request.batch).await;
        result.unwrap_or(Err(ProduceError::ShuttingDown))
    }

    /// Runs an import, and continues it only in events of its own. Otherwise one event could commit batches and delete them,
    /// before the checks have read them.
    pub(super) async fn import(&self, request: ImportRequest) -> Result<Imported, ImportError> {
        let pending = self.partitions.begin_import(&context(), request).await?;
        let mut finish = Box::pin(pending.finish());
        loop {
            self.host.sleep(Duration::ZERO).await;
            let mut is_polled = false;
            // Polls the import once. If that is pending, returns `None` when it wakes the task.
            let poll_once = poll_fn(|task| {
                if std::mem::replace(&mut is_polled, true) {
                    Poll::Ready(None)
                } else {
                    finish.as_mut().poll(task).map(Some)
                }
            });
            if let Some(result) = poll_once.await {
                return result;
            }
        }
    }

    /// Reads through a fetch session, or else with a single fetch.
    pub(super) async fn fetch(&self, request: ReadRequest, uses_session: bool) -> Result<Read, FetchError> {
        let is_remote = self.partitions.is_remote(&request);
        let result =
            if uses_session { self.fetch_in_session(request).await } else { self.fetch_once(request).await };
        let result = result.unwrap_or(Err(FetchError::NotAvailable));
        if is_remote {
            let coverage = &mut self.host.0.lock().coverage;
            coverage.record(Path::RemoteRead, result.as_ref().is_ok_and(|read| !read.batches.is_empty()));
            coverage.record(Path::RemoteAbort, result.as_ref().is_ok_and(|read| !read.aborted.is_empty()));
            coverage.record(Path::RemoteReadError, matches!(result, Err(FetchError::Remote(_))));
        }
        result
    }

    async fn fetch_once(&self, request: ReadRequest) -> Option<Result<Read, FetchError>> {
        let bytes_max = request.bytes_max;
        let fetch =
            FetchOnce { partitions: vec![request], bytes_max, bytes_min: 1, wait_max: Duration::ZERO };
        self.partitions.fetch_once(&context(), fetch).await.ok()?.pop()
    }

    async fn fetch_in_session(&self, request: ReadRequest) -> Option<Result<Read, FetchError>> {
        let mut session = self.partitions.fetch(&context()).ok()?;
        session.subscribe(Subscription { id: 0, bytes_requested: request.bytes_max, request }).ok()?;
        session.add_credit(request.bytes_max as u64);
        Some(session.next().await.outcome)
    }

    pub(super) async fn list_offset(
        &self,
        partition: TopicPartition,
        query: OffsetQuery,
        leader_epoch: Option<LeaderEpoch>,
    ) -> Result<OffsetLookup, FetchError> {
        let request = OffsetRequest { partition, leader_epoch, query, isolation: Isolation::ReadUncommitted };
        let results = self.partitions.list_offsets(&context(), vec![request]).await;
        let found = results.ok().and_then(|mut results| results.pop()).ok_or(FetchError::NotAvailable)??;
        let is_remote = found.offset.is_some_and(|offset| self.partitions.is_remote_at(partition, offset));
        self.host.0.lock().coverage.record(Path::RemoteLookup, is_remote);
        Ok(found)
    }

    pub(super) async fn delete_records(
        &self,
        partition: TopicPartition,
        before: Option<Offset>,
    ) -> Result<Offset, DeleteRecordsError> {
        let name = self.topics.base.images.borrow().topic(partition.topic).map(|topic| topic.name.clone());
        let topic = name.ok_or(DeleteRecordsError::UnknownPartition)?;
        let deletion = Deletion { topic, partition: partition.partition, before };
        match self
            .partitions
            .delete_records(&context(), vec![deletion])
            .await
            .ok()
            .and_then(|mut results| results.pop())
        {
            Some(Ok(start)) => Ok(start),
            Some(Err(DeleteError::Partition(error))) => Err(error),
            _ => Err(DeleteRecordsError::ShuttingDown),
        }
    }
}
