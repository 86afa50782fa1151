//! The records of the transaction topic: one per transactional id, with its whole state.
//!
//! ```text
//! key    1000 (2), transactional id; earlier releases also wrote tombstones for the empty id
//! value  0 (2), identity, has previous (1), [identity], timeout, ms (4), number (8), is open (1), [start, ms (8), partitions],
//!        count (4), each ended transaction: identity, number (8), outcome (1), resulting identity, unmarked partitions
//! ```
//!
//! An identity is a producer id (8) and an epoch (2). Partitions are a count (4), each with a topic id (16) and an index
//! (4). Numbers and strings are encoded as in the offsets topic.

use super::{
    Identity,
    state::{Ended, Open, Outcome, State},
};
use crate::{
    batch::Record,
    record::{RecordError, as_ms, put_length, put_text, take_i16, take_i32, take_i64, take_ms, take_text},
};
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use cairn_base::ids::{PartitionIndex, ProducerId, TopicId, TopicPartition};
use std::collections::BTreeSet;
use uuid::Uuid;

/// Kafka's own records have a lower key version, so its tools skip these.
const KEY_VERSION: i16 = 1000;
const VALUE_VERSION: i16 = 0;
/// The outcomes, at the index of their code.
const OUTCOMES: [Outcome; 4] = [Outcome::Committed, Outcome::Aborted, Outcome::TimedOut, Outcome::Fenced];
const TRUNCATED: RecordError = RecordError("truncated");

/// Encodes the state of an id, or its tombstone.
pub(super) fn encode(id: &str, state: Option<&State>) -> Record {
    let mut key = BytesMut::new();
    key.put_i16(KEY_VERSION);
    put_text(&mut key, id);
    Record { key: key.freeze(), value: state.map(encode_state) }
}

fn encode_state(state: &State) -> Bytes {
    let mut out = BytesMut::new();
    out.put_i16(VALUE_VERSION);
    put_identity(&mut out, state.identity);
    out.put_u8(state.previous.is_some().into());
    if let Some(previous) = state.previous {
        put_identity(&mut out, previous);
    }
    out.put_i32(as_ms(state.timeout));
    out.put_i64(state.number);
    out.put_u8(state.open.is_some().into());
    if let Some(open) = &state.open {
        out.put_i64(open.started_ms);
        put_partitions(&mut out, &open.partitions);
    }
    put_length(&mut out, state.ended.len());
    for ended in &state.ended {
        put_identity(&mut out, ended.identity);
        out.put_i64(ended.number);
        out.put_u8(
            (0..).zip(OUTCOMES).find(|(_, outcome)| *outcome == ended.outcome).map_or(0, |(code, _)| code),
        );
        put_identity(&mut out, ended.result);
        put_partitions(&mut out, &ended.unmarked);
    }
    out.freeze()
}

fn put_identity(out: &mut BytesMut, identity: Identity) {
    out.put_i64(identity.producer_id.get());
    out.put_i16(identity.epoch);
}

fn put_partitions(out: &mut BytesMut, partitions: &BTreeSet<TopicPartition>) {
    put_length(out, partitions.len());
    for partition in partitions {
        out.put_slice(partition.topic.as_bytes());
        out.put_u32(partition.partition.get());
    }
}

/// Decodes a record into the id and its state, which a tombstone lacks.
///
/// # Errors
/// The record has an unsupported version, or is truncated or malformed.
pub(super) fn decode(key: &Bytes, value: Option<&Bytes>) -> Result<(String, Option<State>), RecordError> {
    let mut key = key.clone();
    if take_i16(&mut key)? != KEY_VERSION {
        return Err(RecordError("unsupported transaction key version"));
    }
    Ok((take_text(&mut key)?, value.map(|value| decode_state(&mut value.clone())).transpose()?))
}

fn decode_state(bytes: &mut Bytes) -> Result<State, RecordError> {
    if take_i16(bytes)? != VALUE_VERSION {
        return Err(RecordError("unsupported transaction value version"));
    }
    let identity = take_identity(bytes)?;
    let previous = (take_u8(bytes)? != 0).then(|| take_identity(bytes)).transpose()?;
    let timeout = take_ms(bytes)?;
    let number = take_i64(bytes)?;
    let open = match take_u8(bytes)? {
        0 => None,
        _ => Some(Open { started_ms: take_i64(bytes)?, partitions: take_partitions(bytes)? }),
    };
    let ended = (0..take_i32(bytes)?).map(|_| take_ended(bytes)).collect::<Result<_, _>>()?;
    Ok(State { identity, previous, timeout, number, open, ended })
}

fn take_ended(bytes: &mut Bytes) -> Result<Ended, RecordError> {
    let identity = take_identity(bytes)?;
    let number = take_i64(bytes)?;
    let outcome = *OUTCOMES.get(usize::from(take_u8(bytes)?)).ok_or(RecordError("unknown outcome"))?;
    Ok(Ended { identity, number, outcome, result: take_identity(bytes)?, unmarked: take_partitions(bytes)? })
}

fn take_u8(bytes: &mut Bytes) -> Result<u8, RecordError> {
    bytes.try_get_u8().or(Err(TRUNCATED))
}

fn take_identity(bytes: &mut Bytes) -> Result<Identity, RecordError> {
    Ok(Identity { producer_id: ProducerId(take_i64(bytes)?), epoch: take_i16(bytes)? })
}

fn take_partitions(bytes: &mut Bytes) -> Result<BTreeSet<TopicPartition>, RecordError> {
    let count = take_i32(bytes)?;
    let take = |_| {
        let topic = TopicId(Uuid::from_u128(bytes.try_get_u128().or(Err(TRUNCATED))?));
        Ok(TopicPartition { topic, partition: PartitionIndex(bytes.try_get_u32().or(Err(TRUNCATED))?) })
    };
    (0..count).map(take).collect()
}

/// What one stored record establishes, for the simulator's checks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredFacts {
    /// The partitions of the open transaction.
    pub registered: Vec<(Identity, TopicPartition)>,
    /// The decided transactions: producer id, number, and whether it committed.
    pub decided: Vec<(ProducerId, i64, bool)>,
}

/// Decodes a record of the transaction topic. Returns `None` if it holds no state.
pub fn inspect(key: &Bytes, value: Option<&Bytes>) -> Option<StoredFacts> {
    let state = decode(key, value).ok()?.1?;
    let open = state.open.iter().flat_map(|open| &open.partitions);
    let decided =
        |ended: &Ended| (ended.identity.producer_id, ended.number, ended.outcome == Outcome::Committed);
    Some(StoredFacts {
        registered: open.map(|partition| (state.identity, *partition)).collect(),
        decided: state.ended.iter().filter(|ended| !ended.unmarked.is_empty()).map(decided).collect(),
    })
}
