//! A single fetch of many partitions: returns the available data, or waits until there is enough. The fetch registers
//! as a waiter with each partition that is read to its end, so waiting costs one timer and no task.
//!
//! Invariants: every partition is read from the requested offset, so no record is skipped or repeated. At least one
//! batch is returned if one is available. All waiters are removed when the response is built. A log that is blocked on
//! disk I/O, or waits for the remote store, counts as having no new data and does not delay the others' records. A fetch never
//! waits while it holds memory of the remote cache.

use super::{BLOCKED_RETRY, idle::IdleReads, ready_queue::ReadyQueue, remote::still_loading};
use crate::{Access, AdmissionError, Context, ListenerKind, Partitions};
use bytes::Bytes;
use cairn_base::{clock::Monotonic, ids::Offset};
use cairn_replication::{FetchError, FetchMeter, FetchWaker, Read, ReadRequest, Residency};
use std::{collections::VecDeque, pin::pin, sync::Arc, time::Duration};
use tokio::sync::watch;

/// The longest wait after the remote store has failed. Without any, Kafka clients would repeat the fetch in a tight loop.
const REMOTE_FAILURE_WAIT: Duration = Duration::from_millis(500);
/// The shortest wait for a download, for callers that take an empty result for the end of the log.
const REMOTE_LOAD_WAIT: Duration = Duration::from_secs(1);
/// How long a fetch with no wait or no minimum retries a blocked log, if it has no other records. A log also appears blocked
/// while the holder of its lock is preempted, and an empty response would then hide records from a client of a healthy disk.
const BLOCKED_LOG_WAIT: Duration = Duration::from_secs(1);
/// A response with less room takes no further remote partition. A batch that did not fit would count as read in the cache.
const REMOTE_ROOM_BYTES: usize = 1 << 20;
/// A fetch that has records starts no further long read once it has waited this long for the disk. Such reads yield to commits,
/// so a full response could take longer than the client waits.
const DISK_TIME_MAX: Duration = Duration::from_millis(100);
/// The same if every partition has a backlog. No new record then waits for the response.
const BACKLOG_DISK_TIME_MAX: Duration = Duration::from_secs(1);
/// The smallest share of a partition with a backlog. A smaller read would take a disk just as long.
const BACKLOG_BYTES_MIN: usize = 256 << 10;

/// A fetch request.
#[derive(Clone, Debug)]
pub struct FetchOnce {
    /// The partitions to read, in order of priority. Each `bytes_max` is a per-partition limit.
    pub partitions: Vec<ReadRequest>,
    /// The limit on the total batch bytes. The first batch may exceed it.
    pub bytes_max: usize,
    /// The number of bytes to wait for.
    pub bytes_min: usize,
    /// The maximum wait for new records.
    pub wait_max: Duration,
}

impl Partitions {
    /// Returns one result per partition, in request order. A change of users or ACLs ends the wait, and the listener must authorize
    /// the read again before it responds.
    ///
    /// # Errors
    /// The broker is shutting down. A partition's error is returned in its own result and ends the wait, unless it only
    /// means that the offset is not available yet, because clients would then retry immediately.
    pub async fn fetch_once(
        &self,
        context: &Context,
        params: FetchOnce,
    ) -> Result<Vec<Result<Read, FetchError>>, AdmissionError> {
        Ok(self.fetch_or_wake(context, params, None).await?.0)
    }

    /// Like [`Self::fetch_once`], and also takes the reads of `idle` that wake during the wait. Their results follow the others,
    /// and the second list has their tokens and requests.
    pub async fn fetch_or_wake(
        &self,
        context: &Context,
        params: FetchOnce,
        idle: Option<&mut IdleReads>,
    ) -> Result<(Vec<Result<Read, FetchError>>, Vec<(u64, ReadRequest)>), AdmissionError> {
        self.base.admission.admit(context, Access::Authenticated)?;
        // A consumer uses its topics from the start of its wait.
        for same_topic in
            params.partitions.chunk_by(|one, other| one.partition.topic == other.partition.topic)
        {
            if let Some(request) = same_topic.first() {
                context.tracker.count_consumed(request.partition.topic, 0);
            }
        }
        let mut fetch = Fetch::new(self, context, params);
        fetch.idle = idle.filter(|idle| !idle.is_empty());
        let access_changes = self.base.security().changes();
        fetch.read_all().await;
        let needs_records = context.listener != ListenerKind::Kafka;
        if needs_records && fetch.remote.loading > 0 {
            fetch.wait_max = fetch.wait_max.max(REMOTE_LOAD_WAIT);
        }
        if fetch.wait_max.is_zero() || fetch.bytes_min == 0 {
            // Only a blocked log can leave such a fetch unsatisfied.
            fetch.bytes_min = 0;
            fetch.wait_max = BLOCKED_LOG_WAIT;
        }
        if !fetch.is_satisfied() {
            fetch.wait(access_changes).await;
        }
        fetch.prove_failures().await;
        let woken = std::mem::take(&mut fetch.woken);
        Ok((fetch.finish(needs_records), woken))
    }
}

struct Fetch<'a> {
    partitions: &'a Partitions,
    context: &'a Context,
    ready: Arc<ReadyQueue>,
    waker: Arc<dyn FetchWaker>,
    entries: Vec<PartitionFetch>,
    idle: Option<&'a mut IdleReads>,
    /// The reads that have moved from `idle` to `entries`.
    woken: Vec<(u64, ReadRequest)>,
    bytes_max: usize,
    /// The broker's limit is below the client's.
    is_capped: bool,
    bytes_min: usize,
    wait_max: Duration,
    /// A batch did not fit into the response.
    is_full: bool,
    /// The time spent on reads from disk.
    disk_time: Duration,
    disk_time_max: Duration,
    remote: RemoteReads,
}

/// The partitions of a fetch that read from the remote store.
#[derive(Default)]
struct RemoteReads {
    /// How many wait for a download.
    loading: usize,
    /// How many have returned batches.
    served: usize,
    /// The entries that need a download while the fetch has its share of them.
    deferred: VecDeque<usize>,
    has_failed: bool,
}

struct PartitionFetch {
    request: ReadRequest,
    outcome: Result<Read, FetchError>,
    parked: bool,
    is_loading: bool,
    meter: FetchMeter,
}

impl PartitionFetch {
    fn new(request: ReadRequest) -> Self {
        let outcome = Err(FetchError::WouldBlock);
        Self { request, outcome, parked: false, is_loading: false, meter: FetchMeter::default() }
    }

    fn bytes(&self) -> usize {
        self.outcome.as_ref().map_or(0, |read| read.batches.len())
    }

    /// The offset to wait on, if the partition is read to its end and only new data can change the result.
    fn wait_offset(&self) -> Option<Offset> {
        match &self.outcome {
            Ok(read) => {
                (read.next_offset >= read.readable_end(self.request.isolation)).then_some(read.next_offset)
            }
            // Wake as soon as the records before the requested offset are committed.
            Err(FetchError::NotAvailable) => Some(Offset(self.request.offset.get().saturating_sub(1))),
            Err(_) => None,
        }
    }

    /// Whether the read has returned records, and stopped before the end of the log.
    fn has_more(&self) -> bool {
        self.bytes() > 0 && self.wait_offset().is_none()
    }

    /// Whether the log is blocked on disk I/O, or its read was skipped. The fetch polls such logs while it waits.
    fn is_blocked(&self) -> bool {
        matches!(self.outcome, Err(FetchError::WouldBlock))
    }

    fn needs_store(&self) -> bool {
        matches!(self.outcome, Err(FetchError::Tiered | FetchError::Remote(_)))
    }

    fn has_failed(&self) -> bool {
        self.outcome.is_err() && self.wait_offset().is_none() && !self.is_blocked() && !self.needs_store()
    }
}

impl<'a> Fetch<'a> {
    fn new(partitions: &'a Partitions, context: &'a Context, params: FetchOnce) -> Self {
        let ready = Arc::new(ReadyQueue::default());
        let waker: Arc<dyn FetchWaker> = ready.clone();
        let FetchOnce { partitions: requests, bytes_max, bytes_min, wait_max } = params;
        let entries = requests.into_iter().map(PartitionFetch::new).collect();
        let broker_bytes_max = partitions.base.limits().fetch_response_bytes_max;
        let is_capped = broker_bytes_max < bytes_max;
        let bytes_max = bytes_max.min(broker_bytes_max).max(1);
        let bytes_min = bytes_min.min(bytes_max);
        Self {
            partitions,
            context,
            ready,
            waker,
            entries,
            idle: None,
            woken: Vec::new(),
            bytes_max,
            is_capped,
            bytes_min,
            wait_max,
            is_full: false,
            disk_time: Duration::ZERO,
            disk_time_max: DISK_TIME_MAX,
            remote: RemoteReads::default(),
        }
    }

    async fn read_all(&mut self) {
        let mut bytes = 0;
        let mut has_backlog = false;
        for index in 0..self.entries.len() {
            bytes += self.read(index, bytes).await;
            if !has_backlog && self.entries.get(index).is_some_and(PartitionFetch::has_more) {
                has_backlog = true;
                self.plan_backlogs(index, bytes);
            }
        }
    }

    /// Keeps the broker's own limits from shutting out the partitions after `first`, the first with a backlog: those that have
    /// one too get equal shares of the remaining bytes. Within its own limit, a client chooses by the order of its request.
    /// Tiered partitions have other limits.
    fn plan_backlogs(&mut self, first: usize, bytes: usize) {
        let partitions = self.partitions;
        let count = self.entries.len();
        let later = self.entries.iter_mut().skip(first + 1).map(|entry| &mut entry.request);
        let backlogs: Vec<_> = later
            .filter(|request| {
                !partitions.replicas.is_tail(request.partition, request.offset)
                    && !partitions.is_remote(request)
            })
            .collect();
        if backlogs.len() + 1 == count && self.idle.is_none() {
            self.disk_time_max = BACKLOG_DISK_TIME_MAX;
        }
        if self.is_capped
            && let Some(share) = self.bytes_max.saturating_sub(bytes).checked_div(backlogs.len())
        {
            for request in backlogs {
                request.bytes_max = request.bytes_max.min(share.max(BACKLOG_BYTES_MIN));
            }
        }
    }

    /// Reads one partition, given that `other_bytes` bytes of the limit are used. Returns the bytes read.
    async fn read(&mut self, index: usize, other_bytes: usize) -> usize {
        let left = if self.is_full { 0 } else { self.bytes_max.saturating_sub(other_bytes) };
        let replicas = &self.partitions.replicas;
        let clock = &self.partitions.base.clock;
        let is_late = other_bytes > 0 && self.disk_time >= self.disk_time_max;
        loop {
            let Some(entry) = self.entries.get_mut(index) else { return 0 };
            self.remote.loading -= usize::from(std::mem::take(&mut entry.is_loading));
            let request =
                ReadRequest { bytes_max: entry.request.bytes_max.max(1).min(left), ..entry.request };
            entry.outcome = match replicas.read_metered(&request, &mut entry.meter) {
                Err(FetchError::WouldBlock)
                    if !replicas.is_blocked(request.partition)
                        && (!is_late || replicas.is_tail(request.partition, request.offset)) =>
                {
                    let started = clock.now();
                    let outcome = self.partitions.read_blocking_for(&self.context.tracker, request).await;
                    self.disk_time += clock.now().since(started);
                    outcome
                }
                outcome => outcome,
            };
            if !matches!(entry.outcome, Err(FetchError::Tiered)) || !self.read_remote(index, &request, left) {
                break;
            }
        }
        let Some(entry) = self.entries.get_mut(index) else { return 0 };
        self.remote.has_failed |= matches!(entry.outcome, Err(FetchError::Remote(_)));
        // A read returns at least one batch, whatever its size. Only the first batch of a response may exceed the
        // limit, because clients have no room for more.
        if other_bytes > 0
            && let Ok(read) = &mut entry.outcome
            && read.batches.len() > left
        {
            read.batches = Bytes::new();
            read.next_offset = entry.request.offset;
            read.aborted = Vec::new();
            self.is_full = true;
        }
        entry.bytes()
    }

    /// Reads from the remote cache. Returns `true` if the entry has moved past offsets without records, and must be read again.
    fn read_remote(&mut self, index: usize, request: &ReadRequest, left: usize) -> bool {
        let remote = &mut self.remote;
        let loads_max = self.partitions.remote_loads_max();
        let has_room = remote.served == 0 || (remote.served < loads_max && left >= REMOTE_ROOM_BYTES);
        let Some(entry) = self.entries.get_mut(index).filter(|_| has_room) else { return false };
        let waiter = (remote.loading < loads_max).then_some((&self.waker, index as u64));
        entry.outcome = self.partitions.read_remote(request, waiter);
        match &entry.outcome {
            Ok(gap) if gap.batches.is_empty() => {
                entry.request.offset = gap.next_offset;
                entry.request.last_epoch = None;
                return true;
            }
            Ok(_) => remote.served += 1,
            Err(FetchError::Tiered) if waiter.is_some() => {
                entry.is_loading = true;
                remote.loading += 1;
            }
            Err(FetchError::Tiered) => remote.deferred.push_back(index),
            Err(_) => {}
        }
        false
    }

    /// Returns the next entry to read again.
    fn next_ready(&mut self) -> Option<usize> {
        let woken = self.ready.pop().and_then(|token| usize::try_from(token).ok());
        let RemoteReads { loading, served, deferred, .. } = &mut self.remote;
        woken
            .or_else(|| {
                deferred.pop_front_if(|_| *served == 0 && *loading < self.partitions.remote_loads_max())
            })
            .or_else(|| {
                let (token, request) = self.idle.as_mut()?.pop_woken()?;
                self.woken.push((token, request));
                self.entries.push(PartitionFetch::new(request));
                Some(self.entries.len() - 1)
            })
    }

    fn bytes(&self) -> usize {
        self.entries.iter().map(PartitionFetch::bytes).sum()
    }

    /// Whether to respond now, because waiting would be wrong or useless.
    fn is_satisfied(&self) -> bool {
        let has_error = self.entries.iter().any(PartitionFetch::has_failed);
        let can_progress = self.idle.is_some()
            || self
                .entries
                .iter()
                .any(|entry| entry.wait_offset().is_some() || entry.is_blocked() || entry.needs_store());
        // A read may stop before the end of the log. The client can fetch the rest sooner than new data arrives.
        let has_more = self.entries.iter().any(PartitionFetch::has_more);
        let has_remote = self.remote.served > 0;
        let bytes = self.bytes();
        let has_blocked = self.entries.iter().any(PartitionFetch::is_blocked);
        let has_skipped = self.disk_time >= self.disk_time_max && bytes > 0 && has_blocked;
        let has_enough = bytes >= self.bytes_min && (bytes > 0 || !has_blocked);
        has_error || has_remote || has_skipped || self.is_full || has_enough || !can_progress || has_more
    }

    async fn wait(&mut self, mut access_changes: watch::Receiver<()>) {
        let partitions = self.partitions;
        let base = &partitions.base;
        let mut deadline = Monotonic(base.clock.now().0.saturating_add(self.wait_max));
        let mut end = pin!(base.sleep_until(deadline));
        (0..self.entries.len()).for_each(|index| self.park(index));
        while !self.is_satisfied() {
            if std::mem::take(&mut self.remote.has_failed) {
                let shortened = Monotonic(base.clock.now().0 + REMOTE_FAILURE_WAIT);
                if shortened < deadline {
                    deadline = shortened;
                    end.set(base.sleep_until(deadline));
                }
            }
            let ready = Arc::clone(&self.ready);
            let idle_ready = Arc::clone(self.idle.as_ref().map_or(&ready, |idle| &idle.ready));
            tokio::select! {
                biased;
                () = ready.pushed() => {}
                () = idle_ready.pushed(), if self.idle.is_some() => {}
                () = &mut end => return,
                () = base.admission.draining().cancelled() => return,
                _ = access_changes.changed() => return,
                () = base.sleep(BLOCKED_RETRY), if self.entries.iter().any(PartitionFetch::is_blocked) => {
                    self.retry_blocked();
                }
            }
            let mut bytes = self.bytes();
            while !self.is_full
                && let Some(index) = self.next_ready()
            {
                let Some(entry) = self.entries.get_mut(index) else { continue };
                entry.parked = false;
                bytes -= entry.bytes();
                bytes += self.read(index, bytes).await;
                self.park(index);
            }
        }
    }

    /// Registers a waiter for a partition that is read to its end. Queues it at once if data has already arrived.
    fn park(&mut self, index: usize) {
        let Some(entry) = self.entries.get_mut(index) else { return };
        let Some(offset) = entry.wait_offset() else { return };
        let token = u64::try_from(index).unwrap_or(u64::MAX);
        let replicas = &self.partitions.replicas;
        entry.parked = replicas.wait_readable(
            entry.request.partition,
            offset,
            entry.request.isolation,
            &self.waker,
            token,
        );
        if !entry.parked {
            self.ready.push(token);
        }
    }

    /// Waits for the leadership proofs that the failed reads need.
    async fn prove_failures(&mut self) {
        let mut proofs = Vec::new();
        for entry in &mut self.entries {
            if entry.has_failed() {
                proofs.push((self.partitions.prove_read(&entry.request, entry.outcome.clone()), entry));
            }
        }
        for (proof, entry) in proofs {
            entry.outcome = proof.await;
        }
    }

    /// Queues the blocked logs for another attempt.
    fn retry_blocked(&self) {
        for (token, entry) in (0..).zip(&self.entries) {
            if entry.is_blocked() {
                self.ready.push(token);
            }
        }
    }

    fn finish(mut self, needs_records: bool) -> Vec<Result<Read, FetchError>> {
        self.cancel_waits();
        let replicas = &self.partitions.replicas;
        let has_records = self.entries.iter().any(|entry| entry.bytes() > 0);
        let tracker = &self.context.tracker;
        let result_of = |entry: PartitionFetch| {
            if entry.bytes() > 0 {
                tracker.count_consumed(entry.request.partition.topic, entry.bytes());
            }
            let is_pending = match entry.outcome {
                Err(FetchError::Tiered) if needs_records => return Err(still_loading()),
                // Some clients discard a whole response if one partition has an error.
                Err(FetchError::Remote(_)) => has_records,
                Err(FetchError::Tiered | FetchError::WouldBlock) => true,
                _ => false,
            };
            if is_pending {
                // Report the partition's offsets without data. Some clients would back off after an error.
                return replicas.read(&ReadRequest { bytes_max: 0, ..entry.request }, Residency::Required);
            }
            entry.outcome.inspect(|read| entry.meter.count(entry.request.offset, read))
        };
        std::mem::take(&mut self.entries).into_iter().map(result_of).collect()
    }

    fn cancel_waits(&mut self) {
        for (token, entry) in (0..).zip(&mut self.entries) {
            if std::mem::take(&mut entry.parked) {
                self.partitions.replicas.cancel_wait(entry.request.partition, &self.waker, token);
            }
        }
    }
}

impl Drop for Fetch<'_> {
    /// Removes the waiters, because the client may disconnect during a wait.
    fn drop(&mut self) {
        self.cancel_waits();
    }
}
