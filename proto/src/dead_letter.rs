//! The dead letters of queues and functions. Does no I/O. Only Cairn's own tools use this module, and it may change in any release.
//!
//! A letter's headers are those copied from its record, then the added ones, then one from each mirror that it has passed.
//!
//! Any writer of the dead-letter topic can make up a letter. If one of them may not write a function's outputs, its redrive
//! [compares](Content::verify) each copy with its original. Letters have no signature, which another cluster could not verify after a
//! failover.

use bytes::Bytes;
use cairn_record::{Header, Headers};
use std::{ops::Range, str::FromStr};

/// Starts the name of each header that a dead letter adds to its record.
pub const HEADER_PREFIX: &str = "__dlq.errors.";
/// The header that a mirror appends to each copy.
pub const MIRROR_HEADER: &str = "cairn-via";
/// Ends the name of a group that stores a position in a dead-letter topic: that of a function's redrives, or of a queue's before
/// feature level 6. Brokers never let such a group expire.
pub const REDRIVE_GROUP_SUFFIX: &str = ".redrive";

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
    /// The record's key.
    pub key: Option<Bytes>,
    /// The record's value.
    pub value: Option<Bytes>,
    /// The names and values of the record's own headers.
    pub headers: Vec<(String, Option<Bytes>)>,
}

/// What a topic has at the offset of a letter's original.
#[derive(Clone, Debug)]
pub enum Original {
    /// A record with this timestamp and content.
    Found(i64, Content),
    /// Retention, a deletion or compaction has removed the record.
    Expired,
    /// The partition does not exist, has not reached the offset, or has a transaction marker there.
    Absent,
    /// The original may exist, but cannot be read now, for this reason.
    Unknown(String),
}

/// The copies that a redrive's user vouches for, besides those that equal their originals.
///
/// Only the user can tell that a mirror or a restore has changed the offsets, because a forger can write every header of a letter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TrustedCopies {
    /// No others.
    #[default]
    None,
    /// Those whose originals have [expired](Original::Expired).
    Expired,
    /// Every copy. The redrive reads no original for them.
    All,
}

impl FromStr for TrustedCopies {
    type Err = &'static str;

    /// Parses the value of `--trust-copies`.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "expired" => Ok(Self::Expired),
            "all" => Ok(Self::All),
            _ => Err("expected 'expired' or 'all'"),
        }
    }
}

impl Content {
    /// Returns the same for a record and for a genuine copy in a letter.
    #[must_use]
    pub fn new(key: Option<Bytes>, value: Option<Bytes>, headers: &Headers) -> Self {
        let copied = headers.iter().filter(is_copied);
        let headers = copied.map(|header| (String::from_utf8_lossy(&header.key).into_owned(), header.value));
        Self { key, value, headers: headers.collect() }
    }

    /// Decides whether a redrive may use this copy, given what `topic` has at the offset of its original.
    ///
    /// # Errors
    /// Explains why not, and names the narrowest option that accepts the copy.
    pub fn verify(&self, topic: &str, original: &Original, trusted: TrustedCopies) -> Result<(), String> {
        let contradiction = match original {
            _ if trusted == TrustedCopies::All => return Ok(()),
            Original::Found(_, content) if content == self => return Ok(()),
            Original::Expired if trusted == TrustedCopies::Expired => return Ok(()),
            Original::Expired => {
                return Err(format!(
                    "its original in topic '{topic}' has expired, and a user with fewer permissions may have written the letter; if it is genuine, add --trust-copies"
                ));
            }
            Original::Unknown(reason) => {
                return Err(format!(
                    "{reason}; if that persists and the letter is genuine, run the command with --trust-copies=all"
                ));
            }
            Original::Found(..) => "a different record",
            Original::Absent => "no record",
        };
        Err(format!(
            "topic '{topic}' has {contradiction} at its offset, so the letter may be forged; if a mirror, a restore or a forced promotion has changed the offsets, run the command with --trust-copies=all"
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejected_copy_names_the_narrowest_option_that_accepts_it() {
        let content = |value: &'static str| Content { value: Some(value.into()), ..Content::default() };
        let cases = [
            (Original::Found(0, content("job")), [None, None]),
            (Original::Expired, [Some("--trust-copies"), None]),
            (Original::Found(0, content("other")), [Some("--trust-copies=all"); 2]),
            (Original::Absent, [Some("--trust-copies=all"); 2]),
            (Original::Unknown("corrupt".into()), [Some("--trust-copies=all"); 2]),
        ];
        for (original, advice) in cases {
            let verify = |trusted| content("job").verify("jobs", &original, trusted).err();
            for (trusted, option) in [TrustedCopies::None, TrustedCopies::Expired].into_iter().zip(advice) {
                assert_eq!(verify(trusted).as_deref().and_then(|text| text.rsplit(' ').next()), option);
            }
            assert_eq!(verify(TrustedCopies::All), None);
        }
    }
}
