//! Copies the partitions of all routes in one task.
//!
//! Each source broker has one fetch in flight, and each partition one import, with the next chunk waiting for it. The fetches
//! in flight share half of the buffer, and none starts while chunks fill the other half. After any failure, only the
//! affected partition pauses, and then continues at the end of its copy.

mod attempt;

use crate::{
    chunk::Chunk,
    context::{Context, PartitionKey},
    error::LinkError,
    locate::{Located, locate},
    route::Route,
    settings,
    source::{Fetched, Source},
};
use attempt::{Cursor, Request, Slot, Ticket, fetch, import};
use cairn_link_state::Activity;
use cairn_mirror::RateLimiter;
use cairn_pacing::Backoff;
use futures_util::{FutureExt as _, StreamExt as _, future::LocalBoxFuture, stream::FuturesUnordered};
use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU32,
    rc::Rc,
    time::Duration,
};
use tokio::{
    sync::{Semaphore, watch},
    time::{Instant, sleep, sleep_until},
};

/// The buffer of the copier that a cutover runs.
const CUTOVER_BUFFER_BYTES: usize = 32 << 20;
const FETCH_BYTES_MAX: usize = 8 << 20;
const IDLE_WAIT: Duration = Duration::from_millis(500);
/// A fetch that omits a busy partition returns after this time, so that the next one can include it.
const BUSY_WAIT: Duration = Duration::from_millis(10);
/// Each of these takes a connection to a Kafka broker.
const CONCURRENT_LOOKUPS: usize = 32;
const CONCURRENT_IMPORTS: usize = 256;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(5));
/// An election causes fewer failures in a row than this, and is not a problem.
const FAILURES_OF_A_PROBLEM: u32 = 4;
/// How many completions the copier handles before it starts fetches.
const COMPLETIONS_PER_ROUND: usize = 64;

/// The topics to copy, by name.
pub(crate) type Routes = BTreeMap<String, Rc<Route>>;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) buffer_bytes: usize,
    pub(crate) bytes_per_second_max: Option<NonZeroU32>,
}

impl Default for Limits {
    fn default() -> Self {
        Self { buffer_bytes: CUTOVER_BUFFER_BYTES, bytes_per_second_max: None }
    }
}

enum Completion {
    Located(Ticket, Result<Located, LinkError>),
    Fetched(Option<i64>, Vec<Request>, Vec<Result<Option<Fetched>, LinkError>>),
    Imported { ticket: Ticket, bytes: usize, until: i64, result: Result<i64, LinkError> },
}

struct Copier<'a> {
    context: &'a Context,
    source: &'a dyn Source,
    lookups: &'a Semaphore,
    imports: &'a Semaphore,
    limits: Limits,
    limiter: RateLimiter,
    slots: BTreeMap<PartitionKey, Slot>,
    in_flight: FuturesUnordered<LocalBoxFuture<'a, Completion>>,
    /// The source's leaders. The partitions without a known one share `None`.
    brokers: BTreeSet<Option<i64>>,
    fetching: BTreeSet<Option<i64>>,
    /// The size of the chunks that are waiting or being imported.
    held_bytes: usize,
    /// Numbers the attempts and the chunks.
    counter: u64,
    failing: BTreeMap<PartitionKey, String>,
}

/// Copies the current routes until the future is dropped.
pub(crate) async fn run(
    context: &Context,
    source: &dyn Source,
    limits: Limits,
    mut routes: watch::Receiver<Routes>,
) -> ! {
    let lookups = Semaphore::new(CONCURRENT_LOOKUPS);
    let imports = Semaphore::new(CONCURRENT_IMPORTS);
    let mut copier = Copier {
        context,
        source,
        lookups: &lookups,
        imports: &imports,
        limits,
        limiter: RateLimiter::new(limits.bytes_per_second_max, Instant::now()),
        slots: BTreeMap::new(),
        in_flight: FuturesUnordered::new(),
        brokers: BTreeSet::new(),
        fetching: BTreeSet::new(),
        held_bytes: 0,
        counter: 0,
        failing: BTreeMap::new(),
    };
    routes.mark_changed();
    loop {
        tokio::select! {
            Ok(()) = routes.changed() => copier.set_routes(&routes.borrow_and_update()),
            Some(completion) = copier.in_flight.next() => copier.complete(completion),
            else => std::future::pending::<!>().await,
        }
        for _ in 0..COMPLETIONS_PER_ROUND {
            let Some(completion) = copier.in_flight.next().now_or_never().flatten() else { break };
            copier.complete(completion);
        }
        copier.start_fetches();
    }
}

impl Copier<'_> {
    fn set_routes(&mut self, routes: &Routes) {
        let is_current =
            |slot: &Slot| routes.get(slot.route.name()).is_some_and(|route| route.id() == slot.route.id());
        let removed: Vec<PartitionKey> =
            self.slots.iter().filter(|(_, slot)| !is_current(slot)).map(|(key, _)| key.clone()).collect();
        for key in removed {
            self.end_attempt(&key);
            self.slots.remove(&key);
            self.set_failure(&key, None);
        }
        self.brokers.clear();
        for (name, route) in routes {
            for partition in 0..route.source.partitions().min(route.copy.partitions()) {
                self.brokers.insert(route.source.leader(partition));
                let key = (name.clone(), partition);
                let slot = self.slots.entry(key.clone()).or_insert_with(|| Slot {
                    route: Rc::clone(route),
                    attempt: 0,
                    cursor: None,
                    failures: 0,
                    located_end: 0,
                    served: 0,
                });
                slot.route = Rc::clone(route);
                let is_outdated = slot.cursor.is_some() && !self.context.positions.lock().contains_key(&key);
                if slot.attempt == 0 || is_outdated {
                    self.restart(&key, Duration::ZERO);
                }
            }
        }
    }

    fn slot(&mut self, ticket: &Ticket) -> Option<&mut Slot> {
        self.slots.get_mut(&ticket.key).filter(|slot| slot.attempt == ticket.attempt)
    }

    fn end_attempt(&mut self, key: &PartitionKey) {
        self.context.positions.lock().remove(key);
        let waiting = self.slots.get_mut(key).and_then(|slot| slot.cursor.take()?.waiting);
        self.held_bytes -= waiting.map_or(0, |chunk| chunk.bytes());
    }

    /// Begins a new attempt after a pause.
    fn restart(&mut self, key: &PartitionKey, pause: Duration) {
        self.end_attempt(key);
        let Some(slot) = self.slots.get_mut(key) else { return };
        self.counter += 1;
        slot.attempt = self.counter;
        let ticket = Ticket { key: key.clone(), attempt: slot.attempt };
        let route = Rc::clone(&slot.route);
        let Self { context, source, lookups, .. } = *self;
        self.in_flight.push(Box::pin(async move {
            sleep(pause).await;
            let partition = ticket.key.1;
            // A lookup without a leader waits for long, and must not keep others from starting.
            let has_leaders =
                route.source.leader(partition).is_some() && route.copy.leader(partition).is_some();
            if !has_leaders {
                let reason = format!("{}/{partition} has no leader on one side", route.name());
                return Completion::Located(ticket, Err(LinkError::blocked(reason, "check both clusters")));
            }
            let _permit = lookups.acquire().await;
            let result = Box::pin(locate(context, source, &route, partition)).await;
            Completion::Located(ticket, result)
        }));
    }

    fn fail(&mut self, ticket: &Ticket, reason: String) {
        let Some(slot) = self.slot(ticket) else { return };
        slot.failures = slot.failures.saturating_add(1);
        let failures = slot.failures;
        self.context.status.update(|snapshot| snapshot.totals.retries += 1);
        if failures >= FAILURES_OF_A_PROBLEM {
            self.set_failure(&ticket.key, Some(format!("partition {}: {reason}", ticket.key.1)));
        }
        self.restart(&ticket.key, BACKOFF.delay(failures - 1));
    }

    /// Makes the topic's problem that of its first failing partition.
    fn set_failure(&mut self, key: &PartitionKey, reason: Option<String>) {
        match reason {
            Some(reason) => drop(self.failing.insert(key.clone(), reason)),
            None if self.failing.remove(key).is_none() => return,
            None => {}
        }
        let topic = &key.0;
        let first = self.failing.range((topic.clone(), 0)..=(topic.clone(), u32::MAX)).next();
        self.context.status.set_problem(Activity::CopyTopic, topic, first.map(|(_, reason)| reason.clone()));
    }

    fn complete(&mut self, completion: Completion) {
        match completion {
            Completion::Located(ticket, Ok(located)) => self.on_located(&ticket, located),
            Completion::Located(ticket, Err(error)) => self.fail(&ticket, error.explained()),
            Completion::Fetched(broker, requests, results) => {
                self.fetching.remove(&broker);
                for (request, result) in requests.into_iter().zip(results) {
                    match result {
                        Ok(Some(fetched)) => self.on_fetched(&request, fetched),
                        Ok(None) => {}
                        Err(error) => self.fail(&request.ticket, error.explained()),
                    }
                }
            }
            Completion::Imported { ticket, bytes, until, result } => {
                self.held_bytes -= bytes;
                match result {
                    Ok(end) if end == until => self.on_imported(&ticket, end),
                    Ok(end) => {
                        self.fail(&ticket, format!("the copy ends at offset {end} instead of {until}"))
                    }
                    Err(error) => self.fail(&ticket, error.explained()),
                }
            }
        }
    }

    fn on_located(&mut self, ticket: &Ticket, located: Located) {
        let Located { end, source_start, leader_epoch } = located;
        let Some(slot) = self.slot(ticket) else { return };
        let next = end.max(source_start);
        slot.cursor =
            Some(Cursor { leader_epoch, end, next, start: None, is_importing: false, waiting: None });
        // A conflict with another copier is no failure.
        if std::mem::replace(&mut slot.located_end, end) < end {
            slot.failures = 0;
            self.set_failure(&ticket.key, None);
        }
        self.context.positions.lock().insert(ticket.key.clone(), end);
    }

    fn on_fetched(&mut self, request: &Request, mut fetched: Fetched) {
        self.counter += 1;
        let served = self.counter;
        let Some(slot) = self.slot(&request.ticket) else { return };
        // A partition whose leader changes can be in two fetches.
        let is_expected = |cursor: &&mut Cursor| cursor.next == request.offset && cursor.waiting.is_none();
        let Some(cursor) = slot.cursor.as_mut().filter(is_expected) else { return };
        if fetched.leader_epoch != cursor.leader_epoch {
            return self.fail(&request.ticket, "the source's leader keeps changing".to_owned());
        }
        // Only the source's start may explain offsets that the fetch has skipped.
        if cursor.end.max(fetched.start) != cursor.next {
            return self.fail(&request.ticket, "the source's log start keeps changing".to_owned());
        }
        fetched.batches.is_compacted = settings::is_compacted(&slot.route.source.settings);
        let chunk = Chunk::new(cursor.end, fetched);
        if chunk.until == cursor.end && cursor.start == Some(chunk.fetched.start) {
            return;
        }
        let bytes = chunk.bytes();
        slot.served = served;
        cursor.end = chunk.until;
        cursor.next = chunk.until;
        cursor.start = Some(chunk.fetched.start);
        cursor.waiting = Some(chunk);
        self.held_bytes += bytes;
        self.limiter.charge(bytes, Instant::now());
        self.start_import(&request.ticket);
    }

    fn on_imported(&mut self, ticket: &Ticket, end: i64) {
        let Some(slot) = self.slot(ticket) else { return };
        slot.failures = 0;
        if let Some(cursor) = &mut slot.cursor {
            cursor.is_importing = false;
        }
        self.context.positions.lock().insert(ticket.key.clone(), end);
        self.set_failure(&ticket.key, None);
        self.start_import(ticket);
    }

    fn start_import(&mut self, ticket: &Ticket) {
        let Self { context, source, imports, .. } = *self;
        let Some(slot) = self.slot(ticket) else { return };
        let Some(cursor) = slot.cursor.as_mut().filter(|cursor| !cursor.is_importing) else { return };
        let Some(chunk) = cursor.waiting.take() else { return };
        cursor.is_importing = true;
        let route = Rc::clone(&slot.route);
        let ticket = ticket.clone();
        self.in_flight.push(Box::pin(async move {
            let bytes = chunk.bytes();
            let until = chunk.until;
            let _permit = imports.acquire().await;
            let result = Box::pin(import(context, source, &route, ticket.key.1, chunk)).await;
            Completion::Imported { ticket, bytes, until, result }
        }));
    }

    fn start_fetches(&mut self) {
        let half = self.limits.buffer_bytes / 2;
        if self.held_bytes >= half || self.brokers.is_subset(&self.fetching) {
            return;
        }
        let mut ready: BTreeMap<Option<i64>, Vec<(u64, Request)>> = BTreeMap::new();
        let mut busy = BTreeSet::new();
        for (key, slot) in &self.slots {
            let broker = slot.route.source.leader(key.1);
            match &slot.cursor {
                _ if self.fetching.contains(&broker) => {}
                Some(Cursor { waiting: None, next, .. }) => {
                    let ticket = Ticket { key: key.clone(), attempt: slot.attempt };
                    let request = Request { ticket, route: Rc::clone(&slot.route), offset: *next };
                    ready.entry(broker).or_default().push((slot.served, request));
                }
                // A partition that keeps failing is not worth short fetches.
                _ if slot.failures >= FAILURES_OF_A_PROBLEM => {}
                _ => busy.extend([broker]),
            }
        }
        let rate = self.limits.bytes_per_second_max.map_or(usize::MAX, |rate| rate.get() as usize);
        let bytes_max = (half.min(rate) / self.brokers.len().max(1)).clamp(1, FETCH_BYTES_MAX);
        let ready_at = self.limiter.ready_at();
        let source = self.source;
        for (broker, mut requests) in ready {
            requests.sort_by_key(|(served, _)| *served);
            let requests: Vec<Request> = requests.into_iter().map(|(_, request)| request).collect();
            let wait = if busy.contains(&broker) { BUSY_WAIT } else { IDLE_WAIT };
            self.fetching.insert(broker);
            self.in_flight.push(Box::pin(async move {
                if ready_at > Instant::now() {
                    sleep_until(ready_at).await;
                }
                let results = fetch(source, &requests, bytes_max, wait).await;
                Completion::Fetched(broker, requests, results)
            }));
        }
    }
}
