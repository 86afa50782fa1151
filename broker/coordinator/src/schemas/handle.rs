//! Reads and writes the schemas topic on its leader.
//!
//! Each request first replays what was committed since the last one, so the records of an external registry and of a write
//! with an unknown outcome need no special handling. Writers run one at a time, and plan only once the whole log is committed.
//!
//! A replay that resumes and finds offsets missing starts over, because compaction may have removed tombstones that it
//! never saw.

mod repair;
mod salvage;

use super::{
    error::{Code, RegistryError},
    plan::Plan,
    reader::{Leadership, Reader},
    snapshot::Snapshot,
    values::Version,
};
use crate::{CoordinatorParts, batch::build_batch, partitioned::Host};
use cairn_base::{
    clock::Monotonic,
    ids::{Offset, TopicPartition},
};
use cairn_metadata::{Command, Outcome, ProposeError, SCHEMAS_TOPIC};
use cairn_record::BatchOptions;
use cairn_replication::{Acks, ProduceError, ProduceRequest, Residency};
use parking_lot::Mutex;
use std::{pin::Pin, sync::Arc, time::Duration};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio_util::sync::CancellationToken;

/// The interval between checks whether the log is committed.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a writer waits for earlier records to be committed.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// For this long after a failed load, requests get its error instead of loading again.
const RELOAD_AFTER: Duration = Duration::from_secs(2);

/// Commits a command in the metadata quorum.
pub type Propose =
    Arc<dyn Fn(Command) -> Pin<Box<dyn Future<Output = Result<Outcome, ProposeError>> + Send>> + Send + Sync>;

/// A handle to the schema registry. Cheap to clone. Its calls are cancel-safe, and the caller must limit their time.
#[derive(Clone)]
pub struct SchemaRegistry(Arc<Inner>);

struct Inner {
    host: Host,
    propose: Propose,
    /// The result of the last load, unless this broker has lost the leadership since.
    last_load: Mutex<Option<Load>>,
    load_slot: Arc<Semaphore>,
    /// Held from before a plan until its batch has a result, even if the request is cancelled.
    write_slot: Arc<Semaphore>,
}

#[derive(Clone)]
struct Load {
    leadership: Leadership,
    at: Monotonic,
    result: Result<Arc<Reader>, RegistryError>,
}

/// The result of a durable change.
#[derive(Debug)]
pub struct Written {
    /// The version that was registered, or those that were deleted.
    pub versions: Vec<Version>,
    /// Whether any record was written.
    pub is_changed: bool,
    /// The state that the change was planned on.
    pub before: Snapshot,
    /// The state directly after the change.
    pub after: Snapshot,
}

impl std::fmt::Debug for SchemaRegistry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SchemaRegistry").finish_non_exhaustive()
    }
}

impl SchemaRegistry {
    /// Creates the registry. The caller must run [`SchemaRegistry::run`].
    pub fn new(parts: &CoordinatorParts, propose: Propose) -> Self {
        let load_slot = Arc::new(Semaphore::new(1));
        let write_slot = Arc::new(Semaphore::new(1));
        Self(Arc::new(Inner {
            host: parts.host(),
            propose,
            last_load: Mutex::new(None),
            load_slot,
            write_slot,
        }))
    }

    /// Loads the internal topic when this broker becomes its leader, and frees the state when it stops leading. An external
    /// registry's topic is loaded only on request.
    pub async fn run(self, stop: CancellationToken) {
        let mut images = self.0.host.images.clone();
        let follow = async {
            loop {
                let leadership = self.0.leadership().ok();
                let outdated = self.0.last_load.lock().take_if(|load| Some(load.leadership) != leadership);
                drop(outdated);
                let internal = leadership.filter(|leadership| !leadership.is_external);
                if let Some(leadership) = internal
                    && self.catch_up(leadership).await.is_err()
                {
                    let _ = tokio::time::timeout(RELOAD_AFTER, images.changed()).await;
                    tokio::time::sleep(POLL_INTERVAL).await;
                } else if images.changed().await.is_err() {
                    return;
                }
            }
        };
        stop.run_until_cancelled(follow).await;
    }

    /// Returns a state that has every change that was acknowledged before this call.
    ///
    /// # Errors
    /// This broker cannot prove that it leads the topic, or cannot read it.
    pub async fn read(&self) -> Result<Snapshot, RegistryError> {
        Ok(self.catch_up(self.prove().await?).await?.snapshot.clone())
    }

    /// Returns the last state that this broker loaded as the leader. It is durable, but may be outdated.
    pub fn loaded(&self) -> Option<Snapshot> {
        Some(self.0.last_load(self.0.leadership().ok()?)?.result.ok()?.snapshot.clone())
    }

    /// Returns why this broker cannot load the topic that it leads.
    pub fn problem(&self) -> Option<String> {
        Some(self.0.last_load(self.0.leadership().ok()?)?.result.err()?.to_string())
    }

    /// Runs `plan` on the blocking pool, and makes its change durable. No other change comes between the two.
    ///
    /// # Errors
    /// The error of `plan`, or see [`RegistryError`].
    pub async fn write<E: From<RegistryError> + Send + 'static>(
        &self,
        plan: impl FnOnce(&Snapshot) -> Result<Plan, E> + Send + 'static,
    ) -> Result<Written, E> {
        let slot = acquire(&self.0.write_slot).await?;
        let reader = self.read_to_log_end().await?;
        let (plan, reader, slot) = self.blocking(move |_| (plan(&reader.snapshot), reader, slot)).await?;
        Ok(self.commit(plan?, reader, slot).await?)
    }

    async fn prove(&self) -> Result<Leadership, RegistryError> {
        let leadership = self.0.leadership()?;
        self.0.host.replicas.prove_leadership(leadership.partition, Some(leadership.epoch)).await?;
        Ok(leadership)
    }

    async fn catch_up(&self, leadership: Leadership) -> Result<Arc<Reader>, RegistryError> {
        if let Some(Load { result: Ok(reader), .. }) = self.0.last_load(leadership)
            && let Ok(read) = self.0.host.replicas.read(&reader.request(0), Residency::Required)
            && read.last_stable_offset <= reader.offset
        {
            return Ok(reader);
        }
        let slot = acquire(&self.0.load_slot).await?;
        self.blocking(move |inner| inner.load(leadership, slot)).await?
    }

    /// Waits for the records that are appended but not committed, because a new batch would follow them.
    async fn read_to_log_end(&self) -> Result<Arc<Reader>, RegistryError> {
        // Prove before reading, or a replaced leader could plan against a state that lacks its successor's changes.
        let leadership = self.prove().await?;
        let started = self.0.host.clock.now();
        while self.0.host.clock.now().since(started) < COMMIT_TIMEOUT {
            let reader = self.catch_up(leadership).await?;
            let status =
                self.blocking(move |inner| inner.host.replicas.describe(leadership.partition)).await?;
            if leadership.is_external || status.is_some_and(|status| status.log_end <= reader.offset) {
                return Ok(reader);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Err(RegistryError::Unavailable(format!(
            "earlier records of {SCHEMAS_TOPIC} are not committed yet, because too few replicas are in sync or \
             a transaction from before its adoption is open: retry, or run cairn doctor"
        )))
    }

    async fn commit(
        &self,
        mut plan: Plan,
        reader: Arc<Reader>,
        slot: OwnedSemaphorePermit,
    ) -> Result<Written, RegistryError> {
        let before = reader.snapshot.clone();
        if !plan.is_change() {
            return Ok(Written { versions: plan.versions, is_changed: false, after: before.clone(), before });
        }
        // Commit the id to the metadata before a record uses it. It then stays taken even if the topic loses
        // that record (S1).
        if let Some(command) = plan.id_command.take() {
            plan.set_id(self.commit_id(command).await?);
        }
        let leadership = reader.leadership;
        let offset = reader.offset;
        let versions = std::mem::take(&mut plan.versions);
        let (request, after) = self.blocking(move |inner| inner.encode(&plan, &reader)).await??;
        let (sender, receiver) = oneshot::channel();
        let on_written = Arc::clone(&self.0.host.on_written);
        // The callback holds the slot until the result, so that a cancelled call cannot let the next writer
        // plan without this batch.
        let done = move |result| {
            on_written();
            drop(sender.send(result));
            drop(slot);
        };
        self.0.host.replicas.produce(request, Box::new(done));
        let produced = receiver.await.map_err(|error| RegistryError::OutcomeUnknown(error.to_string()))??;
        if produced.base_offset != offset {
            return Err(RegistryError::OutcomeUnknown(
                "the topic's previous owner wrote concurrently".into(),
            ));
        }
        // Keeps `loaded` current. The change is durable even if this fails.
        let _ = self.catch_up(leadership).await;
        Ok(Written { versions, is_changed: true, before, after })
    }

    /// An id whose command has an unknown outcome is never used.
    async fn commit_id(&self, command: Command) -> Result<i32, RegistryError> {
        let problem = match (self.0.propose)(command).await {
            Ok(Outcome::SchemaId { id }) => return Ok(id),
            Ok(other) => format!("unexpected result {other:?}"),
            Err(ProposeError::Unanswered) => "the metadata quorum did not respond in time, retry".into(),
            Err(error) => error.to_string(),
        };
        Err(RegistryError::Unavailable(format!("cannot allocate a schema id: {problem}")))
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Inner) -> T + Send + 'static,
    ) -> Result<T, RegistryError> {
        let inner = Arc::clone(&self.0);
        let result = tokio::task::spawn_blocking(move || work(&inner)).await;
        result.map_err(|error| RegistryError::Unavailable(error.to_string()))
    }
}

async fn acquire(slot: &Arc<Semaphore>) -> Result<OwnedSemaphorePermit, RegistryError> {
    Arc::clone(slot).acquire_owned().await.map_err(|error| RegistryError::Unavailable(error.to_string()))
}

/// Release 0.1.1 adopted a topic without listing its losses.
fn warn_of_losses(snapshot: &Snapshot) {
    if !snapshot.is_external() && !snapshot.losses().is_empty() {
        tracing::warn!(
            topic = SCHEMAS_TOPIC,
            "the schema registry cannot serve all of its topic, or some versions lack their subject's rules, so producers may fail or \
             write fields unencrypted: run cairn schema adopt --dry-run"
        );
    }
}

impl Inner {
    fn leadership(&self) -> Result<Leadership, RegistryError> {
        let image = self.host.images.borrow();
        let topic = image.topic_by_name(SCHEMAS_TOPIC).ok_or(RegistryError::NotLeader)?;
        let led = topic.numbered().next().filter(|(_, record)| record.leader == Some(self.host.broker));
        let (partition, record) = led.ok_or(RegistryError::NotLeader)?;
        if topic.partitions.len() > 1 {
            return Err(RegistryError::Unavailable(format!(
                "the topic {SCHEMAS_TOPIC} has several partitions, but the registry needs exactly one: delete the topic if it is unused"
            )));
        }
        let partition = TopicPartition { topic: topic.id, partition };
        Ok(Leadership { partition, epoch: record.leader_epoch, is_external: !topic.internal })
    }

    fn last_load(&self, leadership: Leadership) -> Option<Load> {
        self.last_load.lock().clone().filter(|load| load.leadership == leadership)
    }

    /// Replays the records that the last load did not see. May block.
    fn load(
        &self,
        leadership: Leadership,
        _slot: OwnedSemaphorePermit,
    ) -> Result<Arc<Reader>, RegistryError> {
        let Host { clock, images, .. } = &self.host;
        if images.borrow().tiering.is_downloading(leadership.partition) {
            return Err(RegistryError::Unavailable("its topic is being restored, retry later".into()));
        }
        let (reader, has_failed) = match self.last_load(leadership) {
            Some(Load { result: Ok(reader), .. }) => (Reader::clone(&reader), false),
            Some(Load { result, at, .. }) if clock.now().since(at) < RELOAD_AFTER => return result,
            failed => (Reader::new(leadership), failed.is_some()),
        };
        let is_first_load = reader.offset == Offset::ZERO;
        let result = reader.catch_up(&|request| self.read_log(request)).map(Arc::new);
        match &result {
            Ok(loaded) if is_first_load => warn_of_losses(&loaded.snapshot),
            Err(RegistryError::NotLeader) => return result,
            Err(error) if !has_failed => tracing::warn!(topic = SCHEMAS_TOPIC, "{error}"),
            _ => {}
        }
        if self.leadership() == Ok(leadership) {
            *self.last_load.lock() = Some(Load { leadership, at: clock.now(), result: result.clone() });
        }
        result
    }

    /// Builds a plan's batch and the state after it. This also ensures that a later load can decode the records.
    fn encode(&self, plan: &Plan, reader: &Reader) -> Result<(ProduceRequest, Snapshot), RegistryError> {
        let records = plan.records(&reader.snapshot);
        let mut after = reader.snapshot.clone();
        for record in &records {
            let replayed = after.replay(&record.key, record.value.as_deref());
            replayed.map_err(|problem| {
                Code::NotPermitted.error(format!("the change cannot be stored: {problem}"))
            })?;
        }
        let batch = build_batch(&records, BatchOptions::default(), self.host.clock.wall_ms())
            .map_err(ProduceError::Invalid)?;
        let Leadership { partition, epoch, .. } = reader.leadership;
        Ok((ProduceRequest { partition, leader_epoch: Some(epoch), acks: Acks::All, batch }, after))
    }
}
