//! Runs one request on the registry's leader. Every read sees a state that is proved to be current.

use super::{Result, decode, not_admitted, rejected, unreachable};
use crate::{AdmissionError, Principal, Schemas, TopicError};
use bytes::Bytes;
use cairn_access::Operation;
use cairn_coordinator::schemas::{Plan, RegistryError, SchemaRegistry, Snapshot, Written};
use cairn_metadata::{SCHEMAS_TOPIC, schemas_topic_configs};
use cairn_proto::{internal_v1::SchemaMethod, record::subject::normalize, schemas::code, v2};
use futures_util::future::BoxFuture;
use prost::Message;
use std::{sync::Arc, time::Duration};

/// One request's access to the registry on this broker.
#[derive(Clone)]
pub(super) struct Leader {
    pub(super) schemas: Schemas,
    pub(super) principal: Principal,
    /// On the broker's monotonic clock.
    pub(super) deadline: Duration,
}

impl Leader {
    /// Returns the encoded response. The caller applies the timeout.
    pub(super) fn serve(&self, method: SchemaMethod, request: Bytes) -> BoxFuture<'_, Result<Bytes>> {
        Box::pin(self.dispatch(method, request))
    }

    async fn dispatch(&self, method: SchemaMethod, request: Bytes) -> Result<Bytes> {
        let (parses, query) = match method {
            SchemaMethod::Register => return self.register(decode(request)?).await.map(encode),
            SchemaMethod::Delete => return self.delete(decode(request)?).await.map(encode),
            SchemaMethod::AlterSettings => return self.alter_settings(decode(request)?).await.map(encode),
            SchemaMethod::Adopt => return self.adopt(decode(request)?).await.map(encode),
            SchemaMethod::Inspect => return self.inspect().await.map(encode),
            SchemaMethod::Repair => return self.repair(decode(request)?).await.map(encode),
            SchemaMethod::Find => (true, query(request, Self::find)),
            SchemaMethod::Check => (true, query(request, Self::check)),
            SchemaMethod::GetById => {
                (decode::<v2::GetSchemaRequest>(request.clone())?.serialized, query(request, Self::by_id))
            }
            SchemaMethod::GetVersion => (
                decode::<v2::GetSchemaVersionRequest>(request.clone())?.serialized,
                query(request, Self::version),
            ),
            SchemaMethod::ListSubjects => (false, query(request, Self::subjects)),
            SchemaMethod::ListVersions => (false, query(request, Self::versions)),
            SchemaMethod::GetSettings => (false, query(request, Self::settings)),
            SchemaMethod::ListSettings => (false, query(request, Self::all_settings)),
            SchemaMethod::SubjectIds => (false, query(request, Self::subject_ids)),
            SchemaMethod::Unknown => {
                return Err(rejected(
                    code::STORE_FAILED,
                    "the schema registry's leader does not support this request: finish the upgrade",
                ));
            }
        };
        let snapshot =
            if self.has_topic().await? { self.registry().read().await? } else { Snapshot::default() };
        self.run_blocking(parses, move |leader| query(leader, &snapshot)).await
    }

    fn registry(&self) -> &SchemaRegistry {
        &self.schemas.registry
    }

    /// Returns the subject that a request means: the target of its alias, or else itself. The caller needs `operation` on both.
    pub(super) fn target(&self, snapshot: &Snapshot, operation: Operation, subject: &str) -> Result<String> {
        let target = snapshot.resolve_alias(&normalize(subject));
        if target != subject {
            self.schemas.authorize_subject(&self.principal, operation, &target)?;
        }
        Ok(target)
    }

    pub(super) fn authorize_describe(&self, subject: &str) -> Result<()> {
        self.schemas.authorize_subject(&self.principal, Operation::Describe, subject)
    }

    /// Whether `_schemas` exists. Returns `false` only with proof that this broker's metadata is current.
    pub(super) async fn has_topic(&self) -> Result<bool> {
        let metadata = &self.schemas.metadata;
        if metadata.image().names.contains_key(SCHEMAS_TOPIC) {
            return Ok(true);
        }
        let no_quorum =
            |_| unreachable(&format!("broker {} cannot reach the metadata quorum", self.schemas.base.id));
        metadata.prove_current().await.map_err(no_quorum)?;
        let image = metadata.image();
        let exists = image.names.contains_key(SCHEMAS_TOPIC);
        if !exists && image.tiering.restore.as_ref().is_some_and(|restore| !restore.is_created) {
            return Err(RegistryError::Unavailable("the cluster is being restored, retry later".into()));
        }
        Ok(exists)
    }

    /// Applies a change. The first valid change creates the topic and fails with `NotLeader`, so the caller routes it again.
    pub(super) async fn write(
        &self,
        plan: impl FnOnce(&Self, &Snapshot) -> Result<Plan> + Send + 'static,
    ) -> Result<Written> {
        if self.has_topic().await? {
            let leader = self.clone();
            return self.registry().write(move |snapshot| plan(&leader, snapshot)).await;
        }
        if !self.run_blocking(true, move |leader| plan(leader, &Snapshot::default())).await?.is_change() {
            return Ok(Written {
                versions: Vec::new(),
                is_changed: false,
                before: Snapshot::default(),
                after: Snapshot::default(),
            });
        }
        let created = self.schemas.topics.ensure_internal_topic(
            SCHEMAS_TOPIC,
            1,
            schemas_topic_configs(),
            self.time_left(),
        );
        created.await.map_err(|error| self.topic_error("create", error))?;
        Err(RegistryError::NotLeader)
    }

    pub(super) fn topic_error(&self, action: &str, error: TopicError) -> RegistryError {
        let error = error.redacted(&self.schemas.base.security().permissions(&self.principal));
        let reason = format!("cannot {action} the topic {SCHEMAS_TOPIC}: {error}");
        if error.retryable() { unreachable(&reason) } else { rejected(code::STORE_FAILED, reason) }
    }

    fn time_left(&self) -> Duration {
        self.deadline.saturating_sub(self.schemas.base.clock.now().0)
    }

    /// Fails after the deadline. Work on a blocking thread calls this between schemas, because nothing else can cancel it.
    pub(super) fn check_deadline(&self) -> Result<()> {
        match self.time_left().is_zero() {
            true => Err(rejected(
                code::TIMED_OUT,
                "the comparison with the subject's versions timed out: retry, or delete old versions",
            )),
            false => Ok(()),
        }
    }

    pub(super) async fn run_blocking<T: Send + 'static>(
        &self,
        parses: bool,
        work: impl FnOnce(&Self) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let leader = self.clone();
        let shared = &self.schemas;
        let permit = Arc::clone(if parses { &shared.parses } else { &shared.queries }).acquire_owned().await;
        let done = tokio::task::spawn_blocking(move || {
            // The thread keeps the permit, because it continues if the caller cancels.
            let _permit = permit;
            work(&leader)
        });
        done.await.map_err(|_cancelled| not_admitted(AdmissionError::ShuttingDown))?
    }
}

type Query = Box<dyn FnOnce(&Leader, &Snapshot) -> Result<Bytes> + Send>;

fn query<Q: Message + Default + 'static, R: Message + 'static>(
    request: Bytes,
    run: fn(&Leader, &Snapshot, Q) -> Result<R>,
) -> Query {
    Box::new(move |leader, snapshot| run(leader, snapshot, decode(request)?).map(encode))
}

fn encode(message: impl Message) -> Bytes {
    message.encode_to_vec().into()
}
