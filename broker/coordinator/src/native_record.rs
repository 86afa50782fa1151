//! The value format of a native group's record in the offsets topic. `record` defines the key.
//!
//! ```text
//! value  1 (2), epoch (4), time, ms (8), count (4), each topic: id (16), name;
//!        count (4), each member: id, instance id?, client id, host, rebalance timeout, ms (4), session timeout, ms (4),
//!        epoch (4), count (4), each subscribed topic: name; count (4), each assigned partition: topic id (16), index (4), its
//!        epoch (4); count (4), each partition to release: the same fields
//! ```
//!
//! Numbers and strings are encoded as in `record`.

use crate::{
    native::{OwnedPartitions, Profile, StoredGroup, StoredMember},
    record::{
        RecordError, as_ms, put_length, put_optional, put_text, take_i16, take_i32, take_ms, take_optional,
        take_text,
    },
};
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use cairn_base::ids::{PartitionIndex, TopicId, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

const VERSION: i16 = 1;
const TOPIC_BYTES_MIN: usize = 16 + 2;
/// Four strings, three numbers and three counts.
const MEMBER_BYTES_MIN: usize = 4 * 2 + 3 * 4 + 3 * 4;
const NAME_BYTES_MIN: usize = 2;
const PARTITION_BYTES: usize = 16 + 4 + 4;

/// Encodes a native group.
pub(crate) fn encode_native(group: &StoredGroup, now_ms: i64) -> Bytes {
    let mut out = BytesMut::new();
    out.put_i16(VERSION);
    out.put_i32(group.epoch);
    out.put_i64(now_ms);
    put_length(&mut out, group.names.len());
    for (id, name) in &group.names {
        out.put_slice(id.as_bytes());
        put_text(&mut out, name);
    }
    put_length(&mut out, group.members.len());
    for StoredMember { id, profile, epoch, assigned, releasing } in &group.members {
        put_text(&mut out, id);
        put_optional(&mut out, profile.instance_id.as_deref());
        put_text(&mut out, &profile.client_id);
        put_text(&mut out, &profile.client_host);
        out.put_i32(as_ms(profile.rebalance_timeout));
        out.put_i32(as_ms(profile.session_timeout));
        out.put_i32(*epoch);
        put_length(&mut out, profile.topics.len());
        profile.topics.iter().for_each(|name| put_text(&mut out, name));
        for owned in [assigned, releasing] {
            put_length(&mut out, owned.len());
            for (partition, since) in owned {
                out.put_slice(partition.topic.as_bytes());
                out.put_u32(partition.partition.get());
                out.put_i32(*since);
            }
        }
    }
    out.freeze()
}

/// Decodes a native group.
///
/// # Errors
/// The value has an unsupported version, is truncated or malformed, or gives a partition two owners.
pub(crate) fn decode_native(bytes: &Bytes) -> Result<StoredGroup, RecordError> {
    let mut bytes = bytes.clone();
    if take_i16(&mut bytes)? != VERSION {
        return Err(RecordError("unsupported native group version"));
    }
    let epoch = take_i32(&mut bytes)?;
    bytes.try_get_i64().map_err(|_short| RecordError("truncated"))?;
    let mut names = BTreeMap::new();
    for _ in 0..take_count(&mut bytes, TOPIC_BYTES_MIN)? {
        names.insert(take_topic(&mut bytes)?, take_text(&mut bytes)?);
    }
    let count = take_count(&mut bytes, MEMBER_BYTES_MIN)?;
    let mut members = Vec::with_capacity(count);
    for _ in 0..count {
        members.push(take_member(&mut bytes)?);
    }
    let group = StoredGroup { epoch, names, members };
    if group.is_consistent() { Ok(group) } else { Err(RecordError("duplicate member or partition owner")) }
}

fn take_member(bytes: &mut Bytes) -> Result<StoredMember, RecordError> {
    let (id, instance_id) = (take_text(bytes)?, take_optional(bytes)?);
    let (client_id, client_host) = (take_text(bytes)?, take_text(bytes)?);
    let (rebalance_timeout, session_timeout) = (take_ms(bytes)?, take_ms(bytes)?);
    let epoch = take_i32(bytes)?;
    let mut topics = BTreeSet::new();
    for _ in 0..take_count(bytes, NAME_BYTES_MIN)? {
        topics.insert(take_text(bytes)?);
    }
    let profile = Profile { instance_id, client_id, client_host, session_timeout, rebalance_timeout, topics };
    Ok(StoredMember { id, profile, epoch, assigned: take_owned(bytes)?, releasing: take_owned(bytes)? })
}

fn take_owned(bytes: &mut Bytes) -> Result<OwnedPartitions, RecordError> {
    let mut owned = OwnedPartitions::new();
    for _ in 0..take_count(bytes, PARTITION_BYTES)? {
        let topic = take_topic(bytes)?;
        let index = bytes.try_get_u32().map_err(|_short| RecordError("truncated"))?;
        owned.insert(TopicPartition { topic, partition: PartitionIndex(index) }, take_i32(bytes)?);
    }
    Ok(owned)
}

fn take_topic(bytes: &mut Bytes) -> Result<TopicId, RecordError> {
    let id = bytes.try_get_u128().map_err(|_short| RecordError("truncated"))?;
    Ok(TopicId(Uuid::from_u128(id)))
}

/// Reads an element count and checks that the remaining bytes can hold that many elements.
fn take_count(bytes: &mut Bytes, bytes_min: usize) -> Result<usize, RecordError> {
    let count = usize::try_from(take_i32(bytes)?).unwrap_or(usize::MAX);
    if count > bytes.remaining() / bytes_min {
        return Err(RecordError("count exceeds the remaining bytes"));
    }
    Ok(count)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn partition(topic: u128, index: u32) -> TopicPartition {
        TopicPartition { topic: TopicId(Uuid::from_u128(topic)), partition: PartitionIndex(index) }
    }

    fn member(id: &str, assigned: OwnedPartitions, releasing: OwnedPartitions) -> StoredMember {
        let profile = Profile {
            instance_id: Some("one".into()),
            client_id: "client".into(),
            client_host: String::new(),
            session_timeout: Duration::from_secs(10),
            rebalance_timeout: Duration::from_secs(60),
            topics: ["a".to_string(), "b".to_string()].into(),
        };
        StoredMember { id: id.into(), profile, epoch: 3, assigned, releasing }
    }

    fn group() -> StoredGroup {
        let names = [(TopicId(Uuid::from_u128(1)), "a".to_string())].into();
        let first =
            member("m-1", [(partition(1, 0), 1), (partition(1, 4), 3)].into(), OwnedPartitions::new());
        let second = member("m-2", OwnedPartitions::new(), [(partition(1, 2), 2)].into());
        StoredGroup { epoch: 9, names, members: vec![first, second] }
    }

    #[test]
    fn native_group_round_trips_and_truncation_is_an_error() {
        let bytes = encode_native(&group(), 5);
        assert_eq!(decode_native(&bytes), Ok(group()));
        for end in 0..bytes.len() {
            assert!(decode_native(&bytes.slice(..end)).is_err(), "{end} of {} bytes", bytes.len());
        }
    }

    #[test]
    fn duplicate_owner_and_oversized_count_are_rejected() {
        let mut twice = group();
        twice.members.push(member("m-3", [(partition(1, 2), 1)].into(), OwnedPartitions::new()));
        assert_eq!(
            decode_native(&encode_native(&twice, 5)),
            Err(RecordError("duplicate member or partition owner"))
        );
        let mut counted = BytesMut::from(&encode_native(&StoredGroup { members: vec![], ..group() }, 5)[..]);
        let at = counted.len() - 4;
        counted[at..].copy_from_slice(&i32::MAX.to_be_bytes());
        assert!(decode_native(&counted.freeze()).is_err(), "count exceeds the remaining bytes");
    }
}
