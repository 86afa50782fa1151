//! Subscriptions and assignments of Kafka's `consumer` protocol. Sizes in parentheses are bytes. A subscription, which
//! a member sends to the group leader, is a version (2), a count (4), and each topic name as a length (2) and bytes. An
//! assignment, which the leader sends, is a version (2), a count (4), and for each topic its name, a count (4) and the
//! partitions (4 each). Both continue with user data: a length (4), or -1 for none, and bytes. From version 1 on, a
//! subscription then lists the member's owned partitions in the layout of an assignment. Later fields are ignored.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use std::collections::{BTreeMap, BTreeSet};

/// The protocol type of groups that use these formats.
pub(crate) const CONSUMER_PROTOCOL: &str = "consumer";
/// The oldest format version, which every client can read.
const VERSION: i16 = 0;
/// The length that marks the user data as null.
const NO_DATA: i32 = -1;

/// Returns the topic names of a subscription, or `None` if it is malformed.
pub fn topics_of(metadata: &Bytes) -> Option<Vec<String>> {
    let (_, mut bytes) = split_version(metadata)?;
    take_topics(&mut bytes, |name, _| Some(name))
}

/// Returns the partitions of an assignment by topic, or `None` if it is malformed.
pub fn assigned_partitions(assignment: &Bytes) -> Option<Vec<(String, Vec<i32>)>> {
    take_partitions(&mut split_version(assignment)?.1)
}

/// Returns the partitions of an assignment, or `None` if it is malformed or has user data. A member that the leader omitted
/// has an assignment of no bytes.
pub(crate) fn assignment_without_user_data(assignment: &Bytes) -> Option<Vec<(String, Vec<i32>)>> {
    if assignment.is_empty() {
        return Some(Vec::new());
    }
    let (_, mut bytes) = split_version(assignment)?;
    let topics = take_partitions(&mut bytes)?;
    (bytes.try_get_i32().unwrap_or(NO_DATA) <= 0).then_some(topics)
}

/// Returns the partitions that a subscription lists as owned. Some clients with eager assignors omit the list even from
/// version 1, so a missing list is empty.
pub(crate) fn owned_partitions(metadata: &Bytes) -> Vec<(String, Vec<i32>)> {
    let take_owned = || {
        let (_, mut bytes) = split_version(metadata).filter(|(version, _)| *version >= 1)?;
        take_topics(&mut bytes, |_, _| Some(()))?;
        let user_data = usize::try_from(bytes.try_get_i32().ok()?).unwrap_or(0);
        (user_data <= bytes.len()).then(|| bytes.advance(user_data))?;
        take_partitions(&mut bytes)
    };
    take_owned().unwrap_or_default()
}

fn split_version(message: &Bytes) -> Option<(i16, Bytes)> {
    let mut bytes = message.clone();
    Some((bytes.try_get_i16().ok().filter(|version| *version >= 0)?, bytes))
}

fn take_partitions(bytes: &mut Bytes) -> Option<Vec<(String, Vec<i32>)>> {
    take_topics(bytes, |name, bytes| {
        let partitions = usize::try_from(bytes.try_get_i32().ok()?).ok()?;
        if partitions > bytes.len() / size_of::<i32>() {
            return None;
        }
        let partitions: Option<Vec<i32>> = (0..partitions).map(|_| bytes.try_get_i32().ok()).collect();
        Some((name, partitions?))
    })
}

/// Reads the count and each topic name. `rest` reads the fields that follow a name.
fn take_topics<T>(
    bytes: &mut Bytes,
    mut rest: impl FnMut(String, &mut Bytes) -> Option<T>,
) -> Option<Vec<T>> {
    let count = bytes.try_get_i32().ok().filter(|count| *count >= 0)?;
    let mut topics = Vec::new();
    for _ in 0..count {
        let length = usize::from(bytes.try_get_u16().ok()?);
        let name = (length <= bytes.len()).then(|| bytes.split_to(length))?;
        let name = std::str::from_utf8(&name).ok()?.to_owned();
        topics.push(rest(name, bytes)?);
    }
    Some(topics)
}

/// Encodes a subscription to these topics.
pub fn encode_subscription(topics: &BTreeSet<String>) -> Bytes {
    let mut out = BytesMut::new();
    out.put_i16(VERSION);
    put_count(&mut out, topics.len());
    topics.iter().for_each(|topic| put_name(&mut out, topic));
    out.put_i32(NO_DATA);
    out.freeze()
}

/// Encodes an assignment of these partitions.
pub fn encode_assignment(topics: &BTreeMap<&str, Vec<u32>>) -> Bytes {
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
