//! Fetches the stored batches of a Cairn source. Each call opens one fetch stream to each leader, and keeps no state.

use super::{
    AbortedTransaction, SourceBatches,
    partition::{self, Partition, PartitionError, Plan, Target},
};
use crate::{
    client_core::Core,
    clock,
    connection::{CallError, Traffic, classify},
    consumer::responses::FetchResponses,
    retry::code_of,
};
use cairn_proto::{
    record::BatchHeader,
    v1::{ErrorCode, FetchRequest, FetchResponse, Isolation, Subscribe},
};
use futures_util::future::join_all;
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// Where to read one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Fetch {
    /// The partition of the source.
    pub partition: Partition,
    /// The first offset to read.
    pub offset: i64,
    /// The source's leader epoch of the record before `offset`. With it, the leader detects a truncation.
    pub last_epoch: Option<i32>,
}

impl Fetch {
    /// Describes a fetch that does not check for a truncation.
    #[must_use]
    pub fn new(partition: Partition, offset: i64) -> Self {
        Self { partition, offset, last_epoch: None }
    }
}

/// What a `read_committed` fetch returned for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Fetched {
    /// Whole batches below the last stable offset, with markers and aborted batches, and the list of aborted transactions. The
    /// first batch may begin before the requested offset. Checksums are not verified. Set
    /// [`is_compacted`](SourceBatches::is_compacted) before you import them.
    pub source: SourceBatches,
    /// The offset after the last batch, or the requested offset.
    pub next_offset: i64,
    /// The first offset of the log.
    pub log_start: i64,
    /// The end of what `read_committed` consumers can read.
    pub last_stable_offset: i64,
    /// The end of the committed records, including those of open transactions.
    pub high_watermark: i64,
    /// The current leader epoch.
    pub leader_epoch: i32,
}

impl Fetched {
    fn new(offset: i64, response: FetchResponse) -> Self {
        let mut next_offset = offset;
        let mut position = 0;
        while let Some(Ok(header)) = response.batches.get(position..).map(BatchHeader::parse) {
            next_offset = header.next_offset();
            position += header.total_bytes();
        }
        let aborted = response.aborted.iter().map(|aborted| AbortedTransaction {
            producer_id: aborted.producer_id,
            first_offset: aborted.first_offset,
        });
        let mut source = SourceBatches::new(response.batches, aborted.collect());
        source.is_from_cairn = true;
        source.arrival = response.arrival.map(Into::into);
        Self {
            source,
            next_offset,
            log_start: response.log_start_offset,
            last_stable_offset: response.last_stable_offset,
            high_watermark: response.high_watermark,
            leader_epoch: response.leader_epoch,
        }
    }
}

type Outcome = Result<Fetched, PartitionError>;

/// See [`Client::fetch_batches`](crate::Client::fetch_batches).
pub(crate) async fn fetch(
    core: &Core,
    fetches: &[Fetch],
    bytes_max: usize,
    wait: Duration,
) -> Vec<Option<Outcome>> {
    let partitions = fetches.iter().map(|fetch| &fetch.partition).collect();
    let Plan { by_leader, failed } = Plan::new(core, partitions).await;
    let call = Call {
        core,
        fetches,
        credit_bytes: (bytes_max / by_leader.len().max(1)).max(1),
        wait_until: clock::after(wait),
        has_batches: CancellationToken::new(),
    };
    let mut reads = Vec::new();
    for (leader, targets) in by_leader {
        reads.push(call.read_leader(leader, targets));
    }
    let mut outcomes: BTreeMap<usize, Outcome> = join_all(reads).await.into_iter().flatten().collect();
    outcomes.extend(failed.into_iter().map(|(index, error)| (index, Err(error))));
    (0..fetches.len()).map(|index| outcomes.remove(&index)).collect()
}

/// What the streams of one call share.
struct Call<'a> {
    core: &'a Core,
    fetches: &'a [Fetch],
    /// The credit of each stream.
    credit_bytes: usize,
    wait_until: Instant,
    /// Cancelled when any stream has received a batch.
    has_batches: CancellationToken,
}

impl Call<'_> {
    /// Returns the outcomes by the position of their fetch.
    async fn read_leader(&self, leader: u32, mut targets: Vec<Target>) -> BTreeMap<usize, Outcome> {
        // The broker serves the subscriptions in their order.
        let first = rand::random_range(0..targets.len());
        targets.rotate_left(first);
        let mut outcomes = BTreeMap::new();
        let deadline = self.wait_until.max(clock::after(self.core.options.request_timeout));
        let read = Box::pin(self.read(leader, &targets, &mut outcomes));
        let result = self.core.stop.run_until_cancelled(tokio::time::timeout_at(deadline.into(), read)).await;
        let error = match result {
            Some(Ok(Ok(()))) => return outcomes,
            Some(Ok(Err(error))) => PartitionError::of_call(self.core, error),
            Some(Err(_)) => PartitionError::Unavailable(format!("broker {leader} did not respond in time")),
            None => PartitionError::Closed,
        };
        for target in &targets {
            outcomes.entry(target.index).or_insert_with(|| Err(error.clone()));
        }
        outcomes
    }

    async fn read(
        &self,
        leader: u32,
        targets: &[Target],
        outcomes: &mut BTreeMap<usize, Outcome>,
    ) -> Result<(), CallError> {
        let (address, slot) = partition::connect(self.core, leader, Traffic::Fetch)?;
        let (requests, stream) = mpsc::unbounded_channel();
        // The receiver still exists.
        let _ = requests.send(self.request(targets));
        let opened = FetchResponses::open(slot.channel.clone(), stream).await;
        let mut responses = opened.map_err(|status| classify(&address, &status))?;
        let mut received_bytes = 0;
        while received_bytes < self.credit_bytes {
            let is_complete = outcomes.len() == targets.len();
            if is_complete && received_bytes > 0 {
                break;
            }
            let response = tokio::select! {
                biased;
                response = responses.message() => response.map_err(|status| classify(&address, &status))?,
                () = self.has_batches.cancelled(), if is_complete => break,
                () = tokio::time::sleep_until(self.wait_until.into()), if is_complete => break,
            };
            let ended = || CallError::OutcomeUnknown(format!("{address} ended the stream"));
            let response = response.ok_or_else(ended)?;
            received_bytes += response.batches.len();
            if received_bytes > 0 {
                self.has_batches.cancel();
            }
            let target = usize::try_from(response.subscription_id).ok().and_then(|id| targets.get(id));
            let Some(target) = target else { continue };
            // A partition keeps its first batches, because a list of aborted transactions applies only to its own response.
            let is_empty =
                |known: &Outcome| known.as_ref().is_ok_and(|known| known.source.batches.is_empty());
            if outcomes.get(&target.index).is_none_or(is_empty) {
                outcomes.insert(target.index, self.parse(target, response));
            }
        }
        Ok(())
    }

    fn request(&self, targets: &[Target]) -> FetchRequest {
        let mut subscribe = Vec::with_capacity(targets.len());
        for (subscription_id, target) in (0..).zip(targets) {
            let Some(fetch) = self.fetches.get(target.index) else { continue };
            subscribe.push(Subscribe {
                subscription_id,
                topic_id: target.topic_id.clone(),
                partition: target.partition,
                offset: fetch.offset,
                leader_epoch: target.leader_epoch,
                last_epoch: fetch.last_epoch.unwrap_or(-1),
                isolation: Isolation::ReadCommitted.into(),
                batch_bytes_max: u32::try_from(self.credit_bytes).unwrap_or(u32::MAX),
                from_follower: false,
            });
        }
        FetchRequest { subscribe, unsubscribe: Vec::new(), add_credit_bytes: self.credit_bytes as u64 }
    }

    fn parse(&self, target: &Target, response: FetchResponse) -> Outcome {
        match code_of(response.error) {
            ErrorCode::None => {
                let offset = self.fetches.get(target.index).map_or(0, |fetch| fetch.offset);
                Ok(Fetched::new(offset, response))
            }
            ErrorCode::OffsetOutOfRange => Err(PartitionError::OutOfRange {
                log_start: response.log_start_offset,
                high_watermark: response.high_watermark,
            }),
            ErrorCode::LogTruncated => Err(PartitionError::Truncated(response.message)),
            _ => Err(target.error(
                self.core,
                response.error,
                response.message,
                response.current_leader.as_ref(),
            )),
        }
    }
}
