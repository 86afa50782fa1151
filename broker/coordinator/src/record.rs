//! The record formats of the offsets topic, in the layout that Kafka's tools expect in `__consumer_offsets`. A key
//! identifies a group, or a group's offset for one partition. A record without a value is a tombstone.
//!
//! ```text
//! offset  key    1 (2), group, topic, partition (4)
//!         value  4 (2), offset (8), leader epoch or -1 (4), metadata!, time, ms (8), 1 (1), 0 (1), 16 (1), topic id (16)
//! group   key    2 (2), group
//!         value  3 (2), protocol type, generation (4), protocol?, leader?, time, ms (8), count (4), each: member id,
//!                instance id?, client id, host, rebalance timeout, ms (4), session timeout, ms (4), metadata, assignment;
//!                then, if members are absent, for each member: the part of its session that has passed, ms (4)
//! native  key    1000 (2), group: Kafka has no such record, and its tools skip it
//!         value  see `native_record`
//! share   key    1001 to 1004 (2): see `share::record`
//! ```
//!
//! Sizes in parentheses are bytes, and numbers are big-endian. A string is a length (2) followed by its bytes. A
//! nullable string (`?`) has length -1 when null. A compact string (`!`) has its length plus 1 as a varint. A member's
//! metadata and assignment each have a 4-byte length. The topic id is the only tagged field: field count 1, tag 0, size
//! 16. Kafka has no absences, and earlier releases of Cairn ignore them.

use crate::group::{Absences, Assignor, DescribedMember, Description, GroupKind, Member, MemberIdentity};
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use cairn_base::{clock::Monotonic, ids::TopicId};
use cairn_record::varint::{read_unsigned, write_unsigned};
use std::time::Duration;
use thiserror::Error;
use uuid::Uuid;

const OFFSET_KEY: i16 = 1;
const GROUP_KEY: i16 = 2;
const NATIVE_KEY: i16 = 1000;
const OFFSET_VALUE: i16 = 4;
const GROUP_VALUE: i16 = 3;
/// One tagged field, with tag 0 and 16 bytes.
const TOPIC_ID_TAG: [u8; 3] = [1, 0, 16];
/// Minimum encoded size of a member: four string lengths, two timeouts and two byte-array lengths.
const MEMBER_BYTES_MIN: usize = 4 * 2 + 2 * 4 + 2 * 4;

/// The key of a record in the offsets topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Key {
    /// A group's committed offset for one partition.
    Offset {
        /// The group name.
        group: String,
        /// The topic's name.
        topic: String,
        /// The partition's index.
        partition: i32,
    },
    /// The state and members of the named classic group.
    Group(String),
    /// The state and members of the named group whose coordinator assigns the partitions.
    Native(String),
    /// A key of a share group, or a key type from a newer version.
    Unknown(i16),
}

/// A group's committed offset for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The topic id. The offset does not apply to a later topic with the same name.
    pub topic: TopicId,
    /// The next offset to read.
    pub offset: i64,
    /// Leader epoch of the record before `offset`, if the client supplied it.
    pub leader_epoch: Option<i32>,
    /// Free-form metadata from the client.
    pub metadata: String,
    /// Wall-clock time of the commit, in ms.
    pub committed_ms: i64,
}

/// A record of a coordinator's topic cannot be decoded.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("invalid coordinator record: {0}")]
pub(crate) struct RecordError(pub(crate) &'static str);

/// Encodes a key.
pub(crate) fn encode_key(key: &Key) -> Bytes {
    let mut out = BytesMut::new();
    match key {
        Key::Offset { group, topic, partition } => {
            out.put_i16(OFFSET_KEY);
            put_text(&mut out, group);
            put_text(&mut out, topic);
            out.put_i32(*partition);
        }
        Key::Group(group) => {
            out.put_i16(GROUP_KEY);
            put_text(&mut out, group);
        }
        Key::Native(group) => {
            out.put_i16(NATIVE_KEY);
            put_text(&mut out, group);
        }
        Key::Unknown(version) => out.put_i16(*version),
    }
    out.freeze()
}

/// Decodes a key.
///
/// # Errors
/// The key is truncated or malformed.
pub(crate) fn decode_key(bytes: &Bytes) -> Result<Key, RecordError> {
    let mut bytes = bytes.clone();
    match take_i16(&mut bytes)? {
        0 | OFFSET_KEY => {
            let group = take_text(&mut bytes)?;
            let topic = take_text(&mut bytes)?;
            Ok(Key::Offset { group, topic, partition: take_i32(&mut bytes)? })
        }
        GROUP_KEY => Ok(Key::Group(take_text(&mut bytes)?)),
        NATIVE_KEY => Ok(Key::Native(take_text(&mut bytes)?)),
        other => Ok(Key::Unknown(other)),
    }
}

/// Encodes the value of an offset record.
pub(crate) fn encode_offset(committed: &CommittedOffset) -> Bytes {
    let mut out = BytesMut::new();
    out.put_i16(OFFSET_VALUE);
    out.put_i64(committed.offset);
    out.put_i32(committed.leader_epoch.unwrap_or(-1));
    write_unsigned(committed.metadata.len() as u64 + 1, |byte| out.put_u8(byte));
    out.put_slice(committed.metadata.as_bytes());
    out.put_i64(committed.committed_ms);
    out.put_slice(&TOPIC_ID_TAG);
    out.put_slice(committed.topic.0.as_bytes());
    out.freeze()
}

/// Decodes the value of an offset record.
///
/// # Errors
/// The value has an unsupported version, or is truncated or malformed.
pub(crate) fn decode_offset(bytes: &Bytes) -> Result<CommittedOffset, RecordError> {
    let mut bytes = bytes.clone();
    if take_i16(&mut bytes)? != OFFSET_VALUE {
        return Err(RecordError("unsupported offset version"));
    }
    let offset = take_i64(&mut bytes)?;
    let epoch = take_i32(&mut bytes)?;
    let length = take_varint(&mut bytes)?.checked_sub(1).ok_or(RecordError("unexpected null string"))?;
    let metadata = text_of(&take_slice(&mut bytes, length)?)?;
    let committed_ms = take_i64(&mut bytes)?;
    if take_slice(&mut bytes, TOPIC_ID_TAG.len())? != TOPIC_ID_TAG[..] {
        return Err(RecordError("offset has no topic id"));
    }
    let topic = bytes.try_get_u128().map_err(|_short| RecordError("truncated"))?;
    Ok(CommittedOffset {
        topic: TopicId(Uuid::from_u128(topic)),
        offset,
        leader_epoch: Some(epoch).filter(|epoch| *epoch >= 0),
        metadata,
        committed_ms,
    })
}

/// Encodes the value of a classic group record.
pub(crate) fn encode_group(group: &Description, absences: &Absences, now_ms: i64) -> Bytes {
    let mut out = BytesMut::new();
    out.put_i16(GROUP_VALUE);
    put_text(&mut out, group.protocol_type.as_deref().unwrap_or_default());
    out.put_i32(group.generation);
    put_optional(&mut out, group.protocol.as_deref());
    put_optional(&mut out, group.leader.as_deref());
    out.put_i64(now_ms);
    put_length(&mut out, group.members.len());
    let protocol = group.protocol.as_deref().unwrap_or_default();
    for DescribedMember { id, member } in &group.members {
        put_text(&mut out, id);
        put_optional(&mut out, member.instance_id.as_deref());
        put_text(&mut out, &member.client_id);
        put_text(&mut out, &member.client_host);
        out.put_i32(as_ms(member.rebalance_timeout));
        out.put_i32(as_ms(member.session_timeout));
        for bytes in [member.metadata(protocol), member.assignment.clone()] {
            put_length(&mut out, bytes.len());
            out.put_slice(&bytes);
        }
    }
    if !absences.is_empty() {
        for member in &group.members {
            out.put_i32(as_ms(absences.get(&member.id).copied().unwrap_or_default()));
        }
    }
    out.freeze()
}

/// Decodes the value of a classic group record.
///
/// # Errors
/// The value has an unsupported version, or is truncated or malformed.
pub(crate) fn decode_group(bytes: &Bytes) -> Result<(Description, Absences), RecordError> {
    let mut bytes = bytes.clone();
    if take_i16(&mut bytes)? != GROUP_VALUE {
        return Err(RecordError("unsupported group version"));
    }
    let protocol_type = take_text(&mut bytes)?;
    let generation = take_i32(&mut bytes)?;
    let protocol = take_optional(&mut bytes)?;
    let leader = take_optional(&mut bytes)?;
    take_i64(&mut bytes)?;
    let count = usize::try_from(take_i32(&mut bytes)?).unwrap_or(usize::MAX);
    if count > bytes.remaining() / MEMBER_BYTES_MIN {
        return Err(RecordError("member count exceeds the remaining bytes"));
    }
    let mut members = Vec::with_capacity(count);
    for _ in 0..count {
        members.push(take_member(&mut bytes, protocol.as_deref().unwrap_or_default())?);
    }
    let mut absences = Absences::new();
    if bytes.has_remaining() {
        for member in &members {
            absences.insert(member.id.clone(), take_ms(&mut bytes)?);
        }
        absences.retain(|_, silence| !silence.is_zero());
    }
    let state = if members.is_empty() { "Empty" } else { "Stable" };
    let protocol_type = Some(protocol_type).filter(|name| !name.is_empty());
    let kind = GroupKind::Classic;
    Ok((Description { kind, state, generation, protocol_type, protocol, leader, members }, absences))
}

fn take_member(bytes: &mut Bytes, protocol: &str) -> Result<DescribedMember, RecordError> {
    let id = take_text(bytes)?;
    let instance_id = take_optional(bytes)?;
    let client_id = take_text(bytes)?;
    let client_host = take_text(bytes)?;
    let rebalance_timeout = take_ms(bytes)?;
    let session_timeout = take_ms(bytes)?;
    let metadata = take_bytes(bytes)?;
    let assignment = take_bytes(bytes)?;
    let assignors = vec![Assignor { name: protocol.to_string(), metadata }];
    let member = Member::restored(
        MemberIdentity { instance_id, client_id, client_host },
        session_timeout,
        rebalance_timeout,
        assignors,
        assignment,
        Monotonic::default(),
    );
    Ok(DescribedMember { id, member })
}

pub(crate) fn as_ms(duration: Duration) -> i32 {
    i32::try_from(duration.as_millis()).unwrap_or(i32::MAX)
}

pub(crate) fn put_length(out: &mut BytesMut, length: usize) {
    out.put_i32(i32::try_from(length).unwrap_or(i32::MAX));
}

/// Writes a string, truncated to the 32,767 bytes that its length field allows. Names are validated before they get
/// here.
pub(crate) fn put_text(out: &mut BytesMut, text: &str) {
    let end = text.floor_char_boundary(text.len().min(32_767));
    let text = text.get(..end).unwrap_or_default();
    out.put_i16(i16::try_from(text.len()).unwrap_or(i16::MAX));
    out.put_slice(text.as_bytes());
}

pub(crate) fn put_optional(out: &mut BytesMut, text: Option<&str>) {
    match text {
        Some(text) => put_text(out, text),
        None => out.put_i16(-1),
    }
}

pub(crate) fn take_i16(bytes: &mut Bytes) -> Result<i16, RecordError> {
    bytes.try_get_i16().map_err(|_short| RecordError("truncated"))
}

pub(crate) fn take_i32(bytes: &mut Bytes) -> Result<i32, RecordError> {
    bytes.try_get_i32().map_err(|_short| RecordError("truncated"))
}

pub(crate) fn take_i64(bytes: &mut Bytes) -> Result<i64, RecordError> {
    bytes.try_get_i64().map_err(|_short| RecordError("truncated"))
}

pub(crate) fn take_ms(bytes: &mut Bytes) -> Result<Duration, RecordError> {
    let ms = u64::try_from(take_i32(bytes)?).map_err(|_negative| RecordError("negative timeout"))?;
    Ok(Duration::from_millis(ms))
}

fn take_slice(bytes: &mut Bytes, length: usize) -> Result<Bytes, RecordError> {
    if length > bytes.remaining() {
        return Err(RecordError("truncated"));
    }
    Ok(bytes.split_to(length))
}

fn take_bytes(bytes: &mut Bytes) -> Result<Bytes, RecordError> {
    let length = usize::try_from(take_i32(bytes)?).map_err(|_negative| RecordError("negative length"))?;
    take_slice(bytes, length)
}

pub(crate) fn take_optional(bytes: &mut Bytes) -> Result<Option<String>, RecordError> {
    let length = take_i16(bytes)?;
    let Ok(length) = usize::try_from(length) else { return Ok(None) };
    Ok(Some(text_of(&take_slice(bytes, length)?)?))
}

fn text_of(bytes: &[u8]) -> Result<String, RecordError> {
    let text = std::str::from_utf8(bytes).map_err(|_error| RecordError("string is not valid UTF-8"))?;
    Ok(text.to_string())
}

fn take_varint(bytes: &mut Bytes) -> Result<usize, RecordError> {
    let number = read_unsigned(28, || bytes.try_get_u8()).or(Err(RecordError("truncated")))?;
    number.and_then(|number| usize::try_from(number).ok()).ok_or(RecordError("varint is longer than 4 bytes"))
}

pub(crate) fn take_text(bytes: &mut Bytes) -> Result<String, RecordError> {
    take_optional(bytes)?.ok_or(RecordError("unexpected null string"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group() -> Description {
        let assignors = vec![Assignor { name: "range".into(), metadata: Bytes::from("wants t") }];
        let member = Member::restored(
            MemberIdentity {
                instance_id: Some("one".into()),
                client_id: "client".into(),
                client_host: "/127.0.0.1".into(),
            },
            Duration::from_secs(10),
            Duration::from_secs(60),
            assignors,
            Bytes::from("t 0"),
            Monotonic::default(),
        );
        Description {
            kind: GroupKind::Classic,
            state: "Stable",
            generation: 7,
            protocol_type: Some("consumer".into()),
            protocol: Some("range".into()),
            leader: Some("m-1".into()),
            members: vec![DescribedMember { id: "m-1".into(), member }],
        }
    }

    #[test]
    fn keys_and_values_round_trip() {
        let offset = Key::Offset { group: "g".into(), topic: "t".into(), partition: 3 };
        for key in [offset, Key::Group("grüppe".into()), Key::Native("g".into())] {
            assert_eq!(decode_key(&encode_key(&key)), Ok(key));
        }
        for leader_epoch in [None, Some(0), Some(9)] {
            for metadata in ["", "note", &"long ".repeat(800)] {
                let topic = TopicId(Uuid::from_u128(7));
                let metadata = metadata.to_string();
                let committed =
                    CommittedOffset { topic, offset: 12, leader_epoch, metadata, committed_ms: 99 };
                let bytes = encode_offset(&committed);
                assert_eq!(decode_offset(&bytes), Ok(committed));
                for end in 0..bytes.len() {
                    assert!(decode_offset(&bytes.slice(..end)).is_err(), "{end} of {} bytes", bytes.len());
                }
            }
        }
        assert_eq!(
            decode_group(&encode_group(&group(), &Absences::new(), 5)),
            Ok((group(), Absences::new()))
        );
        let empty =
            Description { state: "Empty", protocol: None, leader: None, members: Vec::new(), ..group() };
        assert_eq!(decode_group(&encode_group(&empty, &Absences::new(), 5)), Ok((empty, Absences::new())));
    }

    #[test]
    fn key_encoding_matches_kafka() {
        let key = Key::Offset { group: "g1".into(), topic: "tp".into(), partition: 2 };
        assert_eq!(encode_key(&key), Bytes::from(&b"\0\x01\0\x02g1\0\x02tp\0\0\0\x02"[..]));
        assert_eq!(encode_key(&Key::Group("g1".into())), Bytes::from(&b"\0\x02\0\x02g1"[..]));
    }

    #[test]
    fn truncated_group_is_an_error_and_unknown_key_version_is_not() {
        let encoded = encode_group(&group(), &Absences::new(), 5);
        for end in 0..encoded.len() {
            assert!(decode_group(&encoded.slice(..end)).is_err(), "{end} of {} bytes", encoded.len());
        }
        assert_eq!(decode_key(&Bytes::from(&b"\0\x09rest"[..])), Ok(Key::Unknown(9)));
        let mut many = BytesMut::from(
            &encode_group(&Description { members: Vec::new(), ..group() }, &Absences::new(), 5)[..],
        );
        let at = many.len() - 4;
        many[at..].copy_from_slice(&i32::MAX.to_be_bytes());
        assert!(decode_group(&many.freeze()).is_err(), "count exceeds the remaining bytes");
    }
}
