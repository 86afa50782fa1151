//! The value format of the record of a group whose coordinator assigns the partitions. `record` defines the key.
//!
//! ```text
//! value     version (2), epoch (4), time, ms (8), [last member epoch (4)], count (4), each topic: id (16), name;
//!           count (4), each member
//! member    id, instance id?, client id, host, rebalance timeout, ms (4), session timeout, ms (4), epoch (4),
//!           count (4), each subscribed topic: name; count (4), each assigned partition: topic id (16), index (4), its
//!           epoch (4); count (4), each partition to release: the same fields; [confirmed (1), protocol]
//! protocol  0 (1) for a native member
//!           1 (1), previous epoch (4), away (1), rack?, assignor?, pattern?, count (4), each matched topic: name
//!           2 (1), assignor, for a classic member
//! ```
//!
//! Version 1 lacks the fields in brackets. Version 2 is written once the group has had a member of a Kafka protocol, which
//! needs `Feature::ConsumerGroups`. Numbers and strings are encoded as in `record`.

use crate::{
    native::{
        ConsumerState, OwnedPartitions, Profile, Protocol, ServerAssignor, StoredGroup, StoredMember,
        TopicNames,
    },
    record::{
        RecordError, as_ms, put_length, put_optional, put_text, take_i16, take_i32, take_ms, take_optional,
        take_text,
    },
};
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use cairn_base::ids::{PartitionIndex, TopicId, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

const NATIVE_VERSION: i16 = 1;
const MIXED_VERSION: i16 = 2;
const NATIVE: u8 = 0;
const CONSUMER: u8 = 1;
const CLASSIC: u8 = 2;
const TOPIC_BYTES_MIN: usize = 16 + 2;
/// Four strings, three numbers and three counts.
const MEMBER_BYTES_MIN: usize = 4 * 2 + 3 * 4 + 3 * 4;
const NAME_BYTES_MIN: usize = 2;
const PARTITION_BYTES: usize = 16 + 4 + 4;

/// Encodes a native group.
pub(crate) fn encode_native(group: &StoredGroup, now_ms: i64) -> Bytes {
    let mut out = BytesMut::new();
    let is_mixed = group.last_member_epoch > 0;
    out.put_i16(if is_mixed { MIXED_VERSION } else { NATIVE_VERSION });
    out.put_i32(group.epoch);
    out.put_i64(now_ms);
    if is_mixed {
        out.put_i32(group.last_member_epoch);
    }
    put_length(&mut out, group.names.len());
    for (id, name) in &group.names {
        out.put_slice(id.as_bytes());
        put_text(&mut out, name);
    }
    put_length(&mut out, group.members.len());
    for StoredMember { id, profile, protocol, epoch, is_confirmed, assigned, releasing } in &group.members {
        put_text(&mut out, id);
        put_optional(&mut out, profile.instance_id.as_deref());
        put_text(&mut out, &profile.client_id);
        put_text(&mut out, &profile.client_host);
        out.put_i32(as_ms(profile.rebalance_timeout));
        out.put_i32(as_ms(profile.session_timeout));
        out.put_i32(*epoch);
        put_names(&mut out, &profile.topics);
        for owned in [assigned, releasing] {
            put_length(&mut out, owned.len());
            for (partition, since) in owned {
                out.put_slice(partition.topic.as_bytes());
                out.put_u32(partition.partition.get());
                out.put_i32(*since);
            }
        }
        if is_mixed {
            out.put_u8(u8::from(*is_confirmed));
            put_protocol(&mut out, protocol);
        }
    }
    out.freeze()
}

fn put_names(out: &mut BytesMut, names: &BTreeSet<String>) {
    put_length(out, names.len());
    names.iter().for_each(|name| put_text(out, name));
}

fn put_protocol(out: &mut BytesMut, protocol: &Protocol) {
    match protocol {
        Protocol::Native => out.put_u8(NATIVE),
        Protocol::Consumer(state) => {
            out.put_u8(CONSUMER);
            out.put_i32(state.previous_epoch);
            out.put_u8(u8::from(state.is_away));
            put_optional(out, state.rack.as_deref());
            put_optional(out, state.assignor.map(ServerAssignor::name));
            put_optional(out, state.pattern.as_deref());
            put_names(out, &state.matched);
        }
        Protocol::Classic { assignor } => {
            out.put_u8(CLASSIC);
            put_text(out, assignor);
        }
    }
}

/// Decodes a native group.
///
/// # Errors
/// The value has an unsupported version, is truncated or malformed, or gives a partition two owners.
pub(crate) fn decode_native(bytes: &Bytes) -> Result<StoredGroup, RecordError> {
    let mut bytes = bytes.clone();
    let is_mixed = match take_i16(&mut bytes)? {
        NATIVE_VERSION => false,
        MIXED_VERSION => true,
        _ => return Err(RecordError("unsupported native group version")),
    };
    let epoch = take_i32(&mut bytes)?;
    bytes.try_get_i64().map_err(|_short| RecordError("truncated"))?;
    let last_member_epoch = if is_mixed { take_i32(&mut bytes)? } else { 0 };
    let mut names = BTreeMap::new();
    for _ in 0..take_count(&mut bytes, TOPIC_BYTES_MIN)? {
        names.insert(take_topic(&mut bytes)?, take_text(&mut bytes)?);
    }
    let count = take_count(&mut bytes, MEMBER_BYTES_MIN)?;
    let mut members = Vec::with_capacity(count);
    let mut last = LastNames::default();
    for _ in 0..count {
        members.push(take_member(&mut bytes, is_mixed, &mut last)?);
    }
    let group = StoredGroup { epoch, last_member_epoch, names, members };
    if group.is_consistent() { Ok(group) } else { Err(RecordError("duplicate member or partition owner")) }
}

fn take_member(bytes: &mut Bytes, is_mixed: bool, last: &mut LastNames) -> Result<StoredMember, RecordError> {
    let id = take_text(bytes)?;
    let instance_id = take_optional(bytes)?;
    let client_id = take_text(bytes)?;
    let client_host = take_text(bytes)?;
    let rebalance_timeout = take_ms(bytes)?;
    let session_timeout = take_ms(bytes)?;
    let epoch = take_i32(bytes)?;
    let topics = take_names(bytes, last)?;
    let profile = Profile { instance_id, client_id, client_host, session_timeout, rebalance_timeout, topics };
    let assigned = take_owned(bytes)?;
    let releasing = take_owned(bytes)?;
    let (is_confirmed, protocol) = if is_mixed {
        (take_u8(bytes)? != 0, take_protocol(bytes, last)?)
    } else {
        (false, Protocol::Native)
    };
    Ok(StoredMember { id, profile, protocol, epoch, is_confirmed, assigned, releasing })
}

fn take_protocol(bytes: &mut Bytes, last: &mut LastNames) -> Result<Protocol, RecordError> {
    match take_u8(bytes)? {
        NATIVE => Ok(Protocol::Native),
        CONSUMER => Ok(Protocol::Consumer(Box::new(ConsumerState {
            previous_epoch: take_i32(bytes)?,
            is_away: take_u8(bytes)? != 0,
            rack: take_optional(bytes)?,
            assignor: take_optional(bytes)?.as_deref().and_then(ServerAssignor::from_name),
            pattern: take_optional(bytes)?,
            matched: take_names(bytes, last)?,
        }))),
        CLASSIC => Ok(Protocol::Classic { assignor: take_text(bytes)? }),
        _ => Err(RecordError("unknown member protocol")),
    }
}

/// The last list of names that was not empty, encoded and decoded. Most members repeat it.
type LastNames = Option<(Bytes, TopicNames)>;

fn take_names(bytes: &mut Bytes, last: &mut LastNames) -> Result<TopicNames, RecordError> {
    if let Some((encoded, names)) = last.as_ref().filter(|(encoded, _)| bytes.starts_with(encoded)) {
        bytes.advance(encoded.len());
        return Ok(names.clone());
    }
    let start = bytes.clone();
    let names: TopicNames =
        (0..take_count(bytes, NAME_BYTES_MIN)?).map(|_| take_text(bytes)).collect::<Result<_, _>>()?;
    if !names.is_empty() {
        *last = Some((start.slice(..start.len() - bytes.len()), names.clone()));
    }
    Ok(names)
}

fn take_u8(bytes: &mut Bytes) -> Result<u8, RecordError> {
    bytes.try_get_u8().map_err(|_short| RecordError("truncated"))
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
        let protocol = Protocol::Native;
        let is_confirmed = false;
        StoredMember { id: id.into(), profile, protocol, epoch: 3, is_confirmed, assigned, releasing }
    }

    fn group() -> StoredGroup {
        let names = [(TopicId(Uuid::from_u128(1)), "a".to_string())].into();
        let first =
            member("m-1", [(partition(1, 0), 1), (partition(1, 4), 3)].into(), OwnedPartitions::new());
        let second = member("m-2", OwnedPartitions::new(), [(partition(1, 2), 2)].into());
        StoredGroup { epoch: 9, last_member_epoch: 0, names, members: vec![first, second] }
    }

    fn mixed_group() -> StoredGroup {
        let consumer = Protocol::Consumer(Box::new(ConsumerState {
            previous_epoch: 2,
            is_away: true,
            rack: Some("east".into()),
            assignor: Some(ServerAssignor::Range),
            pattern: Some("c.*".into()),
            matched: ["c1".to_string()].into(),
        }));
        let mut group = StoredGroup { last_member_epoch: 3, ..group() };
        for (id, protocol) in [("m-3", consumer), ("m-4", Protocol::Classic { assignor: "range".into() })] {
            let blank = member(id, OwnedPartitions::new(), OwnedPartitions::new());
            group.members.push(StoredMember { protocol, is_confirmed: true, ..blank });
        }
        group
    }

    #[test]
    fn both_versions_round_trip_and_truncation_is_an_error() {
        for (version, group) in [(1, group()), (2, mixed_group())] {
            let bytes = encode_native(&group, 5);
            assert_eq!((&bytes[..2], decode_native(&bytes)), (&[0, version][..], Ok(group)));
            for end in 0..bytes.len() {
                assert!(decode_native(&bytes.slice(..end)).is_err(), "{end} of {} bytes", bytes.len());
            }
        }
    }

    #[test]
    fn group_of_native_members_has_the_released_layout() {
        let topic = &1_u128.to_be_bytes()[..];
        let released = [
            &b"\0\x01\0\0\0\x09\0\0\0\0\0\0\0\x05\0\0\0\x01"[..],
            topic,
            b"\0\x01a\0\0\0\x01\0\x03m-2\0\x03one\0\x06client\0\0\0\0\xea\x60\0\0\x27\x10\0\0\0\x03",
            b"\0\0\0\x02\0\x01a\0\x01b\0\0\0\0\0\0\0\x01",
            topic,
            b"\0\0\0\x02\0\0\0\x02",
        ];
        let released = Bytes::from(released.concat());
        let mut group = group();
        group.members.remove(0);
        assert_eq!(encode_native(&group, 5), released);
        assert_eq!(decode_native(&released), Ok(group));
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
