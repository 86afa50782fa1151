//! The dead letters of queues and functions. Does no I/O. Only Cairn's own tools use this module, and it may change in any release.
//!
//! A letter's headers are those copied from its record, then the added ones, then one from each mirror that it has passed.
//!
//! Any writer of the dead-letter topic can make up a letter. If one of them may not write the redrive's target, the redrive uses a
//! copy only if it equals the original, or if its user vouches for it. Letters have no signature, which another cluster could not
//! verify after a failover.

mod progress;
pub mod redrive;

use bytes::Bytes;
use cairn_record::{Header, Headers};
use std::{ops::Range, str::FromStr};

/// Starts the name of each header that a dead letter adds to its record.
pub const HEADER_PREFIX: &str = "__dlq.errors.";
/// The header that a mirror appends to each copy.
pub const MIRROR_HEADER: &str = "cairn-via";
/// Follows a queue's name in the name of the group that stores its redrives' position. Brokers never let such a group expire.
pub const REDRIVE_GROUP_SUFFIX: &str = ".redrive";
/// Starts the metadata of that position, if it lists the offsets of letters that could not be sent. Commas separate them.
pub const UNSENT_PREFIX: &str = "unsent:";

/// Returns the offsets of the unsent letters that the metadata of a queue's redrive position lists.
pub fn unsent_offsets(metadata: &str) -> impl Iterator<Item = i64> {
    let offsets = metadata.strip_prefix(UNSENT_PREFIX).unwrap_or_default().split(',');
    offsets.filter_map(|offset| offset.parse().ok())
}

/// Offsets of a dead-letter topic that were deleted before a redrive had read them. They may have held only transaction markers, or
/// the letters of other queues and functions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deleted {
    /// The partition of the dead-letter topic.
    pub partition: u32,
    /// From the stored position to the log start. Never empty.
    pub offsets: Range<i64>,
}

impl Deleted {
    /// Returns `None` if the log still has the stored position.
    #[must_use]
    pub fn between(partition: u32, position: i64, log_start: i64) -> Option<Self> {
        (position < log_start).then_some(Self { partition, offsets: position..log_start })
    }
}

/// The record that a dead letter stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The name of its topic.
    pub topic: String,
    /// The id of that topic. Only a queue's letters have it, and not those of release 0.1.1.
    pub topic_id: Option<String>,
    /// Its partition.
    pub partition: u32,
    /// Its offset.
    pub offset: i64,
}

impl Origin {
    /// Returns `None` if a header is missing or malformed.
    #[must_use]
    pub fn of(headers: &Headers) -> Option<Self> {
        Some(Self {
            topic: added_value(headers, "topic")?,
            topic_id: added_value(headers, "topic.id"),
            partition: added_value(headers, "partition")?,
            offset: added_value(headers, "offset")?,
        })
    }
}

/// What a dead letter copies from its record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Content {
    key: Option<Bytes>,
    value: Option<Bytes>,
    headers: Vec<(String, Option<Bytes>)>,
}

impl Content {
    /// Returns the same for a record and for a genuine copy in a letter.
    #[must_use]
    pub fn new(key: Option<Bytes>, value: Option<Bytes>, headers: &Headers) -> Self {
        let copied = headers.iter().filter(is_copied);
        let headers = copied.map(|header| (String::from_utf8_lossy(&header.key).into_owned(), header.value));
        Self { key, value, headers: headers.collect() }
    }

    /// Compares a letter's copy with the record at its offset in `topic`, if there is one.
    ///
    /// # Errors
    /// Explains to the user why the redrive has not used the copy.
    pub fn verify(&self, topic: &str, original: Option<&Self>) -> Result<(), String> {
        let finding = match original {
            Some(original) if original == self => return Ok(()),
            Some(_) => "has a different record",
            None => "has no readable record",
        };
        Err(format!(
            "topic '{topic}' {finding} at its offset, and a user with fewer permissions may have written the letter; if it is genuine, add --trust-copies"
        ))
    }
}

/// Parses the added header whose name is [`HEADER_PREFIX`] and `name`.
#[must_use]
pub fn added_value<T: FromStr>(headers: &Headers, name: &str) -> Option<T> {
    let value = headers.last(&format!("{HEADER_PREFIX}{name}"))?.value?;
    std::str::from_utf8(&value).ok()?.parse().ok()
}

/// Whether these are the headers of a dead letter of `group`. Queues and functions may share a dead-letter topic.
#[must_use]
pub fn belongs_to(headers: &Headers, group: &str) -> bool {
    added_value::<String>(headers, "group").is_some_and(|found| found == group)
}

/// Returns the name of an added header, without its prefix.
#[must_use]
pub fn added_name(header: &Header) -> Option<&[u8]> {
    header.key.strip_prefix(HEADER_PREFIX.as_bytes())
}

/// Whether a header belongs to the record, and not to its dead letter.
#[must_use]
pub fn is_copied(header: &Header) -> bool {
    added_name(header).is_none()
}

/// Removes the headers that mirrors have appended to a letter, which would pass for the record's own. Returns whether there were any.
pub fn remove_mirror_headers(headers: &mut Headers) -> bool {
    let mut kept: Vec<Header> = headers.iter().collect();
    let appended = kept.iter().rev().take_while(|header| header.key == MIRROR_HEADER.as_bytes()).count();
    if appended == 0 {
        return false;
    }
    kept.truncate(kept.len() - appended);
    *headers = kept.into_iter().collect();
    true
}
