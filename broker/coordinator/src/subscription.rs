//! Subscriptions and assignments of Kafka's `consumer` protocol. Sizes in parentheses are bytes. A subscription, which
//! a member sends to the group leader, is a version (2), a count (4), and each topic name as a length (2) and bytes. An
//! assignment, which the leader sends, is a version (2), a count (4), and for each topic its name, a count (4) and the
//! partitions (4 each). Later fields are ignored.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use std::collections::{BTreeMap, BTreeSet};

/// The oldest format version, which every client can read.
const VERSION: i16 = 0;
/// The length that marks the user data as null.
const NO_DATA: i32 = -1;

/// Returns the topic names of a subscription, or `None` if it is malformed.
pub fn topics_of(metadata: &Bytes) -> Option<Vec<String>> {
    read(metadata, |name, _| Some(name))
}

/// Returns the partitions of an assignment by topic, or `None` if it is malformed.
pub fn assigned_partitions(assignment: &Bytes) -> Option<Vec<(String, Vec<i32>)>> {
    read(assignment, |name, bytes| {
        let partitions = usize::try_from(bytes.try_get_i32().ok()?).ok()?;
        if partitions > bytes.len() / size_of::<i32>() {
            return None;
        }
        let partitions: Option<Vec<i32>> = (0..partitions).map(|_| bytes.try_get_i32().ok()).collect();
        Some((name, partitions?))
    })
}

/// Reads the version, the count and each topic name. `rest` reads the fields that follow a name.
fn read<T>(message: &Bytes, mut rest: impl FnMut(String, &mut Bytes) -> Option<T>) -> Option<Vec<T>> {
    let mut bytes = message.clone();
    bytes.try_get_i16().ok().filter(|version| *version >= 0)?;
    let count = bytes.try_get_i32().ok().filter(|count| *count >= 0)?;
    let mut topics = Vec::new();
    for _ in 0..count {
        let length = usize::from(bytes.try_get_u16().ok()?);
        let name = (length <= bytes.len()).then(|| bytes.split_to(length))?;
        let name = std::str::from_utf8(&name).ok()?.to_owned();
        topics.push(rest(name, &mut bytes)?);
    }
    Some(topics)
}

/// Encodes a subscription to these topics.
pub(crate) fn encode_subscription(topics: &BTreeSet<String>) -> Bytes {
    let mut out = BytesMut::new();
    out.put_i16(VERSION);
    put_count(&mut out, topics.len());
    topics.iter().for_each(|topic| put_name(&mut out, topic));
    out.put_i32(NO_DATA);
    out.freeze()
}

/// Encodes an assignment of these partitions.
pub(crate) fn encode_assignment(topics: &BTreeMap<&str, Vec<u32>>) -> Bytes {
    let mut out = BytesMut::new();
    out.put_i16(VERSION);
    put_count(&mut out, topics.len());
    for (topic, partitions) in topics {
        put_name(&mut out, topic);
        put_count(&mut out, partitions.len());
        partitions.iter().for_each(|partition| out.put_u32(*partition));
    }
    out.put_i32(NO_DATA);
    out.freeze()
}

fn put_count(out: &mut BytesMut, count: usize) {
    out.put_i32(i32::try_from(count).unwrap_or(i32::MAX));
}

/// Writes a topic name. Valid names always fit the 2-byte length.
fn put_name(out: &mut BytesMut, name: &str) {
    out.put_i16(i16::try_from(name.len()).unwrap_or(i16::MAX));
    out.put_slice(name.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscription_and_assignment_round_trip() {
        let topics = BTreeSet::from(["a".to_string(), "bc".to_string()]);
        assert_eq!(topics_of(&encode_subscription(&topics)), Some(topics.into_iter().collect()));
        let partitions = BTreeMap::from([("a", vec![0, 7]), ("bc", vec![])]);
        let read = assigned_partitions(&encode_assignment(&partitions));
        assert_eq!(read, Some(vec![("a".to_string(), vec![0, 7]), ("bc".to_string(), vec![])]));
        let encoded = encode_assignment(&partitions);
        for end in 0..encoded.len() - 4 {
            assert_eq!(assigned_partitions(&encoded.slice(..end)), None, "{end} bytes");
        }
        let unbacked = &b"\0\0\0\0\0\x01\0\x01a\x7f\xff\xff\xff"[..];
        assert_eq!(assigned_partitions(&Bytes::from(unbacked)), None, "count exceeds the remaining bytes");
    }

    #[test]
    fn subscription_is_parsed_and_malformed_input_is_none() {
        let bytes = Bytes::from(&b"\0\x01\0\0\0\x02\0\x01a\0\x02bc\xff\xff\xff\xff"[..]);
        assert_eq!(topics_of(&bytes), Some(vec!["a".to_string(), "bc".to_string()]));
        for end in 0..bytes.len() - 4 {
            assert_eq!(topics_of(&bytes.slice(..end)), None, "{end} bytes");
        }
        assert_eq!(
            topics_of(&Bytes::from(&b"\0\x01\x7f\xff\xff\xff"[..])),
            None,
            "count exceeds the remaining bytes"
        );
    }
}
