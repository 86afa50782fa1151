//! Produces a queue's dead letters with `acks=all`, on this broker or through the dead-letter partition's leader. A failed
//! attempt is repeated, so a dead letter may be written twice. On a compacted topic, each attempt first checks that
//! its records still exist, also if the queue has no dead-letter topic.

use super::{own_context, queue::Queue, read::leader_read};
use crate::{Queues, ServiceBug};
use bytes::Bytes;
use cairn_base::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex, TopicPartition};
use cairn_coordinator::share::delivery::{DeadLetter, Origin, dead_letter_batch, removed_letters};
use cairn_metadata::{ClusterState, Topic};
use cairn_pacing::Backoff;
use cairn_quorum::PeerAddress;
use cairn_replication::{Acks, FetchError, Isolation, ProduceRequest, Read};
use futures_util::future::BoxFuture;
use std::{sync::Arc, time::Duration};
use tokio::sync::Semaphore;

/// How many batches a broker builds and sends at once, which bounds their memory.
const BATCHES_MAX: usize = 32;
const READ_BYTES_MAX: usize = 1 << 20;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(3));
/// The failure that is logged. Earlier ones are usually a failover.
const FAILURES_UNTIL_WARNING: u32 = 5;

/// Sends dead letters to other brokers.
pub trait DeadLetterPeers: Send + Sync {
    /// Appends one batch with `acks=all` on the partition's leader. The error describes the failure.
    fn produce(
        &self,
        leader: PeerAddress,
        partition: TopicPartition,
        batch: Bytes,
    ) -> BoxFuture<'_, Result<(), String>>;
}

/// The dead letters of one attempt.
pub(super) struct Attempt {
    pub(super) queue: Arc<Queue>,
    pub(super) generation: u64,
    pub(super) leader_epoch: LeaderEpoch,
    /// Not empty.
    pub(super) letters: Vec<DeadLetter>,
    /// How many attempts before this one have failed.
    pub(super) failures: u32,
}

/// What an attempt has achieved.
enum Outcome {
    /// This many of the first letters are done, and their records are dead.
    Dead(usize),
    /// Compaction has removed these records. The other letters are left to the next attempt.
    Removed(Vec<DeadLetter>),
}

pub(super) struct DeadLetterSender {
    queues: Queues,
    peers: Box<dyn DeadLetterPeers>,
    batches: Semaphore,
}

impl DeadLetterSender {
    pub(super) fn new(queues: Queues, peers: Box<dyn DeadLetterPeers>) -> Self {
        Self { queues, peers, batches: Semaphore::new(BATCHES_MAX) }
    }

    /// Sends some of the letters and archives their records, or pauses after a failure.
    pub(super) async fn run(&self, attempt: Attempt) {
        let permit = self.batches.acquire().await;
        let sent = self
            .queues
            .base
            .with_timeout(self.queues.options.letters_timeout, self.archive(&attempt))
            .await
            .unwrap_or_else(|| Err("timed out".into()));
        drop(permit);
        let Attempt { queue, generation, letters, failures, .. } = attempt;
        if let Err(problem) = &sent {
            if failures + 1 == FAILURES_UNTIL_WARNING {
                let group = &*queue.group;
                let partition = queue.partition;
                tracing::warn!(
                    group,
                    "{partition}: cannot write a queue's dead letters, so their records stay unfinished: {problem}"
                );
            }
            self.queues.base.sleep(BACKOFF.delay(failures)).await;
        }
        // The attempt may have found no dead-letter topic. The machine must know that too, or it would expect letters.
        queue.refresh(&self.queues, &mut queue.state.lock());
        queue.complete(generation, |open| {
            open.is_sending_letters = false;
            open.letter_failures = if sent.is_ok() { 0 } else { failures.saturating_add(1) };
            match sent {
                Ok(Outcome::Dead(count)) => {
                    open.delivery.on_archived(letters.get(..count).unwrap_or_default())
                }
                Ok(Outcome::Removed(removed)) => open.delivery.on_removed(&removed),
                Err(_) => {}
            }
        });
    }

    async fn archive(&self, attempt: &Attempt) -> Result<Outcome, String> {
        let mut letters = attempt.letters.clone();
        if !attempt.queue.is_compacted(&self.queues.base.image()) {
            return self.send(attempt, letters, None).await.map(Outcome::Dead);
        }
        let source = self.read_source(attempt).await?;
        let covered = letters.partition_point(|letter| letter.offset < source.next_offset);
        letters.truncate(covered.max(1));
        let checked = self.queues.base.host.run_blocking(move || {
            let removed = removed_letters(&letters, &source);
            (letters, source, removed)
        });
        let (letters, source, removed) = checked.await.map_err(|error| error.to_string())?;
        if !removed.is_empty() {
            return Ok(Outcome::Removed(removed));
        }
        self.send(attempt, letters, Some(source)).await.map(Outcome::Dead)
    }

    /// Returns how many of the letters are durable, or all if the group has no dead-letter topic. `source` saves a read.
    async fn send(
        &self,
        attempt: &Attempt,
        letters: Vec<DeadLetter>,
        source: Option<Read>,
    ) -> Result<usize, String> {
        let queues = &self.queues;
        let queue = &attempt.queue;
        let image = self.queues.base.image();
        let settings = image.share_settings(&queue.group);
        let Some(name) = settings.dead_letter_topic else { return Ok(letters.len()) };
        let topic = image.topic_by_name(&name).ok_or_else(|| format!("topic {name:?} does not exist"))?;
        if !topic.accepts_dead_letters() {
            return Err(format!("topic {name:?} does not set errors.deadletterqueue.group.enable"));
        }
        let config = topic.config().map_err(|error| error.to_string())?;
        if config.cleanup.compact {
            return Err(format!(
                "topic {name:?} is compacted, so it would drop dead letters that share a key"
            ));
        }
        let bytes_max = topic.batch_bytes_max();
        // After a failure the next partition is tried, so that one unavailable partition blocks nothing.
        let preferred = queue.partition.partition.get().wrapping_add(attempt.failures);
        let (target, leader) = choose_partition(&image, topic, preferred)
            .ok_or_else(|| format!("no partition of topic {name:?} has a leader"))?;
        let origin_topic =
            image.topic(queue.partition.topic).ok_or("the queue's topic was deleted")?.name.clone();
        let source = match source {
            _ if !settings.copies_dead_letters => None,
            Some(source) => Some(source),
            None => Some(self.read_source(attempt).await?),
        };
        let queue = Arc::clone(queue);
        let now_ms = queues.base.clock.wall_ms();
        let built = queues.base.host.run_blocking(move || {
            let origin = Origin {
                group: &queue.group,
                topic: &origin_topic,
                topic_id: queue.partition.topic,
                partition: queue.partition.partition,
            };
            dead_letter_batch(origin, &letters, source.as_ref(), bytes_max, now_ms)
        });
        let (batch, count) =
            built.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
        let produced = match PeerAddress::of(&image, leader) {
            _ if leader == queues.base.id => self.produce_locally(target, batch).await,
            Some(peer) => self.peers.produce(peer, target, batch).await,
            None => Err(format!("broker {leader} has no internal address")),
        };
        let counts_all = queues.base.planted.is(ServiceBug::AllLettersCounted);
        let count = if counts_all { attempt.letters.len() } else { count };
        produced.map(|()| count).map_err(|problem| format!("topic {name:?}: {problem}"))
    }

    /// Reads at the first letter's offset. Records that are permanently gone give a read without batches.
    async fn read_source(&self, attempt: &Attempt) -> Result<Read, String> {
        let first = attempt.letters.first().map_or(Offset::ZERO, |letter| letter.offset);
        let leader_epoch = attempt.leader_epoch;
        let request = leader_read(
            attempt.queue.partition,
            leader_epoch,
            first,
            Isolation::ReadUncommitted,
            READ_BYTES_MAX,
        );
        let next_offset = match self.queues.read_slowly(request).await {
            Ok(read) => return Ok(read),
            Err(FetchError::OutOfRange { start, .. }) if first < start => start,
            Err(FetchError::Damaged { to, .. }) => to,
            Err(error) => return Err(format!("cannot read offset {first}: {error}")),
        };
        Ok(Read {
            batches: Bytes::new(),
            next_offset,
            high_watermark: next_offset,
            last_stable_offset: next_offset,
            aborted: Vec::new(),
            log_start: next_offset,
            leader_epoch,
            arrival: None,
        })
    }

    async fn produce_locally(&self, partition: TopicPartition, batch: Bytes) -> Result<(), String> {
        let request = ProduceRequest { partition, leader_epoch: None, acks: Acks::All, batch };
        let pending = self.queues.partitions.produce_batches(&own_context(), vec![request]);
        let mut pending = pending.map_err(|error| error.to_string())?;
        pending.completed().await;
        pending
            .take()
            .pop()
            .flatten()
            .ok_or("the append has no result")?
            .map(drop)
            .map_err(|error| error.to_string())
    }
}

/// The first partition from `preferred` on that has a leader.
fn choose_partition(
    image: &ClusterState,
    topic: &Topic,
    preferred: u32,
) -> Option<(TopicPartition, BrokerId)> {
    let count = u32::try_from(topic.partitions.len()).ok()?;
    (0..count).find_map(|step| {
        let partition = TopicPartition {
            topic: topic.id,
            partition: PartitionIndex(preferred.wrapping_add(step) % count),
        };
        Some((partition, image.partition(partition)?.leader?))
    })
}
