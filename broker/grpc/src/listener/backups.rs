//! The `Backups` service: restores, adopts and verifies. Each call streams its progress and then its result.

use super::{
    SMALL_REQUEST_BYTES_MAX, Services,
    call::{context_of, shutting_down, while_logged_in},
    error_code::ToErrorCode,
    service_macro::grpc_service,
};
use cairn_base::ids::TopicId;
use cairn_proto::v1::{
    self, ErrorCode,
    backups_server::{Backups, BackupsServer},
};
use cairn_service::{
    Broker, Context,
    restore::{
        AdoptOptions, Adopted, BackupCall, BackupError, BackupRequest, BackupResult, BackupSummary, Damage,
        ExpiredTopic, PartitionRange, Progress, RestoreError, Restored, Verified,
    },
};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

type ToClient = mpsc::Sender<Result<v1::BackupUpdate, Status>>;
type Updates = ReceiverStream<Result<v1::BackupUpdate, Status>>;

grpc_service! {
    impl Backups for Services {
        type ListBackupsStream = Updates;
        type RestoreClusterStream = Updates;
        type AdoptStoreStream = Updates;
        type VerifyStoreStream = Updates;
        fn list_backups(v1::ListBackupsRequest) -> Updates;
        fn restore_cluster(v1::RestoreClusterRequest) -> Updates;
        fn adopt_store(v1::AdoptStoreRequest) -> Updates;
        fn verify_store(v1::VerifyStoreRequest) -> Updates;
    }
}

pub(super) fn server(services: &Services) -> BackupsServer<Services> {
    BackupsServer::new(services.clone()).max_decoding_message_size(SMALL_REQUEST_BYTES_MAX)
}

impl ToErrorCode for BackupError {
    fn code(&self) -> ErrorCode {
        match self {
            Self::Admission(error) => error.code(),
            Self::Failed(RestoreError::Propose(error)) => error.code(),
            Self::Failed(RestoreError::Rejected(_)) => ErrorCode::InvalidRequest,
            Self::Failed(RestoreError::Store(_)) => ErrorCode::StorageFailed,
        }
    }
}

impl Services {
    async fn list_backups(
        &self,
        request: Request<v1::ListBackupsRequest>,
    ) -> Result<Response<Updates>, Status> {
        Ok(self.open_backup_call(request.map(|_| BackupRequest::List)))
    }

    async fn restore_cluster(
        &self,
        request: Request<v1::RestoreClusterRequest>,
    ) -> Result<Response<Updates>, Status> {
        Ok(self.open_backup_call(request.map(
            |v1::RestoreClusterRequest { cluster_id, dry_run, accept_data_loss, keep_expired }| {
                BackupRequest::Restore { source: cluster_id, dry_run, accept_data_loss, keep_expired }
            },
        )))
    }

    async fn adopt_store(
        &self,
        request: Request<v1::AdoptStoreRequest>,
    ) -> Result<Response<Updates>, Status> {
        Ok(self.open_backup_call(request.map(
            |v1::AdoptStoreRequest { dry_run, force, accept_data_loss }| {
                BackupRequest::Adopt(AdoptOptions { dry_run, force, accept_data_loss })
            },
        )))
    }

    async fn verify_store(
        &self,
        request: Request<v1::VerifyStoreRequest>,
    ) -> Result<Response<Updates>, Status> {
        Ok(self.open_backup_call(
            request.map(|v1::VerifyStoreRequest { topics, quick }| BackupRequest::Verify { topics, quick }),
        ))
    }

    fn open_backup_call(&self, request: Request<BackupRequest>) -> Response<Updates> {
        let context = context_of(request.extensions());
        let broker = self.broker.clone();
        // One slot is for progress and one for the result, so the task never waits for the client.
        let (to_client, updates) = mpsc::channel(2);
        let (report, progress) = watch::channel(Progress::default());
        match broker.admin().start_backup_call(&context, request.into_inner(), report) {
            Err(error) => drop(to_client.try_send(Ok(failure(&error)))),
            Ok(call) => drop(self.streams.spawn(async move {
                let last = follow(&broker, &context, call, progress, &to_client);
                // The send fails only if the client has disconnected.
                let _ = to_client.try_send(while_logged_in(&broker, &context, last).await);
            })),
        }
        Response::new(ReceiverStream::new(updates))
    }
}

/// Sends the call's progress, and returns the last update.
async fn follow(
    broker: &Broker,
    context: &Context,
    mut call: BackupCall,
    progress: watch::Receiver<Progress>,
    to_client: &ToClient,
) -> Result<v1::BackupUpdate, Status> {
    let labels = Labels { broker, context };
    loop {
        tokio::select! {
            biased;
            result = &mut call => return Ok(result.map_or_else(|error| failure(&error), |result| labels.result(result))),
            () = broker.admission().draining().cancelled() => return Err(shutting_down()),
            () = to_client.closed() => return Err(Status::cancelled("the client has disconnected")),
            () = tokio::time::sleep(PROGRESS_INTERVAL) => {}
        }
        let Progress { step, done, total } = *progress.borrow();
        if to_client.capacity() > 1 && !step.is_empty() {
            let progress = Some(v1::BackupProgress { step: step.to_owned(), done, total });
            let _ = to_client.try_send(Ok(v1::BackupUpdate { progress, ..v1::BackupUpdate::default() }));
        }
    }
}

fn failure(error: &BackupError) -> v1::BackupUpdate {
    let (error, message) = error.code_and_message();
    v1::BackupUpdate { error, message, ..v1::BackupUpdate::default() }
}

fn summary(summary: &BackupSummary) -> v1::BackupSummary {
    let BackupSummary { cluster, written_ms, topics, users, acls, quotas } = *summary;
    v1::BackupSummary { cluster_id: cluster.to_string(), written_ms, topics, users, acls, quotas }
}

/// Converts results, with only the topic names that the caller may see.
struct Labels<'a> {
    broker: &'a Broker,
    context: &'a Context,
}

impl Labels<'_> {
    fn result(&self, result: BackupResult) -> v1::BackupUpdate {
        let label = |topic| self.broker.admin().topic_label(self.context, topic, None);
        let mut update = v1::BackupUpdate::default();
        match result {
            BackupResult::List(backups) => update.backups = backups.iter().map(summary).collect(),
            BackupResult::Restore(restored) => update.restore = Some(self.restored(restored)),
            BackupResult::Adopt {
                adopted: Adopted { applied, partitions, replaced, abandoned },
                unconfirmed,
            } => {
                if !unconfirmed.is_empty() {
                    let names: Vec<_> = unconfirmed
                        .iter()
                        .map(|log| format!("{}/{}", label(log.topic), log.partition))
                        .collect();
                    update.message = format!(
                        "the leaders of these partitions have not confirmed the adoption, and may accept records that they then \
                         discard; start their producers only when a repeated adoption no longer lists them: {}",
                        names.join(", ")
                    );
                }
                let log = |name: Option<&str>, PartitionRange { partition, offsets }| v1::ReplacedLog {
                    topic: self.broker.admin().topic_label(self.context, partition.topic, name),
                    partition: partition.partition.get(),
                    end_offset: offsets.end.get(),
                };
                update.adopt = Some(v1::AdoptResult {
                    applied,
                    partitions,
                    replaced: replaced.into_iter().map(|range| log(None, range)).collect(),
                    abandoned: abandoned.into_iter().map(|(name, range)| log(Some(&name), range)).collect(),
                });
            }
            BackupResult::Verify(Verified { partitions, objects, bytes, damaged }) => {
                update.verify = Some(v1::VerifyResult {
                    partitions,
                    objects,
                    bytes,
                    damaged: damaged_objects(damaged, label),
                });
            }
        }
        update
    }

    fn restored(
        &self,
        Restored { applied, backup, topics, partitions, damaged, expired, contents, notes }: Restored,
    ) -> v1::RestoreResult {
        let label = |topic| {
            self.broker.admin().topic_label(
                self.context,
                topic,
                topics.get(&topic).map(|(name, _)| name.as_str()),
            )
        };
        let partition = |PartitionRange { partition, offsets }| v1::RestoredPartition {
            topic: label(partition.topic),
            partition: partition.partition.get(),
            start_offset: offsets.start.get(),
            end_offset: offsets.end.get(),
            internal: topics.get(&partition.topic).is_some_and(|(_, internal)| *internal),
        };
        let partitions = partitions.into_iter().map(partition).collect();
        let topic = |ExpiredTopic { topic, retention_ms, all_records, kept }| v1::ExpiredTopic {
            topic: label(topic),
            retention_ms,
            all_records,
            kept,
        };
        v1::RestoreResult {
            applied,
            backup: Some(summary(&backup)),
            partitions,
            damaged: damaged_objects(damaged, label),
            expired: expired.into_iter().map(topic).collect(),
            notes: [notes, self.broker.admin().restore_notes(self.context, contents)].concat(),
        }
    }
}

fn damaged_objects(damaged: Vec<Damage>, label: impl Fn(TopicId) -> String) -> Vec<v1::DamagedObject> {
    let convert = |Damage { object, is_missing, range, .. }| {
        let mut damaged = v1::DamagedObject { object, missing: is_missing, ..v1::DamagedObject::default() };
        if let Some(PartitionRange { partition, offsets }) = range {
            damaged.topic = label(partition.topic);
            damaged.partition = partition.partition.get();
            damaged.start_offset = offsets.start.get();
            damaged.end_offset = offsets.end.get();
        }
        damaged
    };
    damaged.into_iter().map(convert).collect()
}
