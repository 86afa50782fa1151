//! The object store. It keeps what it has stored, but any request can fail, stall or return corrupt bytes. A request takes
//! effect at its own time, which may be after its caller has timed out or crashed.

use super::Path;
use crate::simulator::{
    env::Env,
    event::{Event, Incarnation, Work},
    world::World,
};
use anyhow::{Result, ensure};
use bytes::Bytes;
use cairn_base::ids::BrokerId;
use cairn_objects::{Error, ErrorKind, Object};
use cairn_tier::format::ObjectName;
use rand::{RngExt, seq::SliceRandom};
use rand_chacha::ChaCha8Rng;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::Duration,
};
use tokio::sync::oneshot;

const TIMEOUT: Duration = Duration::from_millis(700);
/// A request that has timed out takes effect within this time, or never.
const LATE_MS_MAX: u64 = 4_000;

#[derive(Debug)]
pub(in crate::simulator) enum Operation {
    Put(String, Bytes),
    /// A PUT that fails if the name is taken.
    Create(String, Bytes),
    Get(String, Option<Range<u64>>),
    List(String),
    Delete(String),
}

/// The body of a successful response.
#[derive(Debug, Default)]
pub(in crate::simulator) struct Reply {
    pub(super) bytes: Bytes,
    pub(super) listing: Vec<Object>,
}

/// Takes a result, and the time that it needs to reach the caller.
pub(in crate::simulator) type Responder = oneshot::Sender<(Result<Reply, Error>, Duration)>;

/// What happens to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StoreFault {
    Slow,
    /// It fails without effect. A full store rejects only PUTs.
    Rejected(ErrorKind),
    /// It times out, and may take effect before or after that.
    Stalled,
    /// A GET returns a flipped bit or too few bytes.
    Corrupt,
}

/// A fault of a fraction of the requests, from one broker or from all.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Condition {
    pub(super) fault: StoreFault,
    pub(super) fraction: f64,
    pub(super) broker: Option<BrokerId>,
}

/// A request on its way to the store.
#[derive(Debug)]
pub(in crate::simulator) struct StoreRequest {
    caller: (BrokerId, Incarnation),
    operation: Operation,
    fault: Option<StoreFault>,
    /// `None` if the caller gets a timeout.
    responder: Option<Responder>,
}

pub(super) struct Stored {
    pub(super) bytes: Bytes,
    pub(super) stored_at: Duration,
    /// Whether its writer got a timeout.
    pub(super) is_late: bool,
    /// `None` for the marker and the backups of the metadata.
    pub(super) name: Option<ObjectName>,
}

#[derive(Default)]
pub(super) struct Bucket {
    pub(super) objects: BTreeMap<String, Stored>,
    /// The objects in use that the store has lost or corrupted.
    pub(super) lost: BTreeMap<ObjectName, super::lost_objects::Lost>,
    pub(super) condition: Option<Condition>,
    /// Every partition's object that a broker has ever sent.
    pub(super) sent: BTreeSet<ObjectName>,
    /// Those that the last event sent.
    pub(super) unchecked: Vec<(ObjectName, Bytes)>,
    /// The requests that have timed out and will still take effect.
    pub(super) late_writes: usize,
}

impl Bucket {
    fn get(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, Error> {
        let stored = self
            .objects
            .get(name)
            .ok_or_else(|| Error::new(ErrorKind::NotFound, format!("{name} does not exist")))?;
        let Some(range) = range else { return Ok(stored.bytes.clone()) };
        let [start, end] =
            [range.start, range.end].map(|position| usize::try_from(position).unwrap_or(usize::MAX));
        let bytes = stored.bytes.get(start..end).map(Bytes::copy_from_slice);
        bytes.ok_or_else(|| Error::new(ErrorKind::Corrupt, format!("{name} is too short")))
    }

    fn list(&self, prefix: &str, random: &mut ChaCha8Rng) -> Vec<Object> {
        let below = self.objects.range(prefix.to_string()..).take_while(|(name, _)| name.starts_with(prefix));
        let mut listing: Vec<_> =
            below.map(|(name, stored)| Object::online(name.clone(), stored.bytes.len() as u64)).collect();
        listing.shuffle(random);
        listing
    }
}

/// Chooses a request's fault, and schedules its arrival.
pub(in crate::simulator) fn send(
    caller: (BrokerId, Incarnation),
    operation: Operation,
    responder: Responder,
    env: &mut Env,
) {
    let (broker, incarnation) = caller;
    let bucket = &mut env.tiering.bucket;
    if let Operation::Put(name, bytes) | Operation::Create(name, bytes) = &operation {
        bucket.unchecked.extend(ObjectName::parse(name).map(|name| (name, bytes.clone())));
    }
    let is_put = matches!(operation, Operation::Put(..) | Operation::Create(..));
    let condition = bucket.condition.filter(|condition| {
        condition.broker.is_none_or(|only| only == broker) && env.random.random_bool(condition.fraction)
    });
    let fault = condition
        .map(|condition| condition.fault)
        .filter(|fault| is_put || *fault != StoreFault::Rejected(ErrorKind::Full));
    let (kind, delay) = match fault {
        Some(StoreFault::Rejected(kind)) => (kind, Duration::ZERO),
        Some(StoreFault::Stalled) => (ErrorKind::Timeout, TIMEOUT),
        _ => {
            let request = StoreRequest { caller, operation, fault, responder: Some(responder) };
            let ms_max = if fault == Some(StoreFault::Slow) { 300 } else { 8 };
            return env.schedule_between(1, ms_max, Event::Store(Box::new(request)));
        }
    };
    let _ = responder.send((Err(Error::new(kind, format!("injected fault: {kind}"))), delay));
    let is_write = is_put || matches!(operation, Operation::Delete(_));
    if kind == ErrorKind::Timeout && is_write && env.random.random_bool(0.8) {
        bucket.late_writes += 1;
        let request = StoreRequest { caller, operation, fault, responder: None };
        env.schedule_between(1, LATE_MS_MAX, Event::Store(Box::new(request)));
    }
    env.schedule_between(1, 8, Event::Work { broker, incarnation, work: Work::Wake(None) });
}

impl World {
    /// Executes a request that has reached the store. Returns the broker that received the response.
    pub(in crate::simulator) fn serve_store_request(
        &mut self,
        request: StoreRequest,
    ) -> Result<Option<BrokerId>> {
        let StoreRequest { caller: (broker, incarnation), operation, fault, responder } = request;
        let is_put = matches!(operation, Operation::Put(..) | Operation::Create(..));
        let is_delete = matches!(operation, Operation::Delete(_));
        if is_put || is_delete {
            self.interrupt_writer(broker);
        }
        let process = self.machines.get(&broker).and_then(|machine| machine.process.as_ref());
        let has_crashed = process.is_none_or(|process| process.incarnation != incarnation);
        let env = &mut self.env;
        env.tiering.coverage.record(Path::WriteAfterCrash, has_crashed && (is_put || is_delete));
        let result = execute(broker, operation, fault, env)?;
        let Some(responder) = responder else {
            env.tiering.coverage.record(if is_put { Path::LatePut } else { Path::LateDelete }, true);
            env.tiering.bucket.late_writes -= 1;
            return Ok(None);
        };
        let delay_ms = if fault == Some(StoreFault::Slow) { env.random.random_range(0..300) } else { 0 };
        let _ = responder.send((result, Duration::from_millis(delay_ms)));
        Ok(self.with_process(broker, Event::Work { broker, incarnation, work: Work::Wake(None) }, |_, _| {}))
    }
}

/// The outer error is a violation of R4 or R8.
pub(super) fn execute(
    broker: BrokerId,
    operation: Operation,
    fault: Option<StoreFault>,
    env: &mut Env,
) -> Result<Result<Reply, Error>> {
    super::ownership::check_is_conditional(broker, &operation)?;
    let mut reply = Reply::default();
    match operation {
        Operation::Create(name, _) if env.tiering.bucket.objects.contains_key(&name) => {
            return Ok(Err(Error::new(ErrorKind::Exists, format!("{name} exists"))));
        }
        Operation::Put(name, bytes) | Operation::Create(name, bytes) => {
            env.log(format_args!("b{broker} puts {}", without_cluster(&name)));
            let is_late = fault == Some(StoreFault::Stalled);
            let stored = Stored { bytes, stored_at: env.now(), is_late, name: ObjectName::parse(&name) };
            env.tiering.bucket.objects.insert(name, stored);
        }
        Operation::Delete(name) => {
            if let Some(object) = env.tiering.bucket.objects.remove(&name).and_then(|stored| stored.name) {
                env.log(format_args!("b{broker} deletes {}", without_cluster(&name)));
                env.tiering.coverage.record(Path::Deletion, true);
                let is_used = env.oracle.partition(object.partition).tier.used.contains(&object);
                ensure!(!is_used, "R4: b{broker} deletes {name}, which the committed manifest uses");
            }
        }
        Operation::List(prefix) => reply.listing = env.tiering.bucket.list(&prefix, &mut env.random),
        Operation::Get(name, range) => match env.tiering.bucket.get(&name, range) {
            Ok(bytes) if fault == Some(StoreFault::Corrupt) => {
                env.log(format_args!("b{broker} gets corrupt bytes of {}", without_cluster(&name)));
                env.tiering.coverage.record(Path::CorruptResponse, true);
                reply.bytes = corrupt(bytes.to_vec(), &mut env.random);
            }
            Ok(bytes) => reply.bytes = bytes,
            Err(error) => return Ok(Err(error)),
        },
    }
    Ok(Ok(reply))
}

fn without_cluster(name: &str) -> &str {
    name.split_once('/').map_or(name, |(_, rest)| rest)
}

fn corrupt(mut bytes: Vec<u8>, random: &mut ChaCha8Rng) -> Bytes {
    // A batch's own checksum does not cover its first 16 bytes.
    let length = if random.random_bool(0.3) { bytes.len().min(16) } else { bytes.len() };
    let position = random.random_range(0..length.max(1));
    match bytes.get_mut(position) {
        Some(byte) if random.random_bool(0.8) => *byte ^= 1 << random.random_range(0..8_u8),
        _ => bytes.truncate(position),
    }
    bytes.into()
}
