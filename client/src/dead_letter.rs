//! Copies the dead letters of queues and functions. Does no I/O. Only Cairn's own tools use this module, and it may change in any
//! release.

pub use cairn_proto::dead_letter::{
    Content, Deleted, HEADER_PREFIX, MIRROR_HEADER, Origin, Original, REDRIVE_GROUP_SUFFIX, TrustedCopies,
    added_name, added_value, belongs_to, is_copied, remove_mirror_headers,
};

use crate::{ConsumedRecord, Header, Record, single_record::Stored};

/// Returns the copy in a letter, or what a letter would copy from a record.
#[must_use]
pub fn content_of(record: &ConsumedRecord) -> Content {
    Content::new(record.key.clone(), record.value.clone(), &record.headers)
}

/// Converts what was read at the offset of a letter's original.
#[must_use]
pub fn original_of(stored: &Stored) -> Original {
    match stored {
        Stored::Record(record) => Original::Found(record.timestamp_ms, content_of(record)),
        Stored::Expired => Original::Expired,
        Stored::Absent => Original::Absent,
        Stored::Corrupt(error) => Original::Unknown(format!("cannot read its original: {error}")),
    }
}

/// Gives `record` the key and the value of `source`, and the headers that `is_kept` selects.
#[must_use]
pub fn copy_content(record: Record, source: &ConsumedRecord, is_kept: impl Fn(&Header) -> bool) -> Record {
    let kept = source.headers.iter().filter(is_kept);
    let headers =
        kept.map(|header| (String::from_utf8_lossy(&header.key).into_owned(), header.value)).collect();
    with_content(record, Content { key: source.key.clone(), value: source.value.clone(), headers })
}

/// Gives `record` this key, value and headers.
#[must_use]
pub fn with_content(mut record: Record, content: Content) -> Record {
    if let Some(key) = content.key {
        record = record.key(key);
    }
    if let Some(value) = content.value {
        record = record.value(value);
    }
    content.headers.into_iter().fold(record, |record, (name, value)| match value {
        Some(value) => record.header(name, value),
        None => record.null_header(name),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn letter(headers: &[(&'static str, &'static str)]) -> ConsumedRecord {
        let headers = headers.iter().map(|pair| Header { key: pair.0.into(), value: Some(pair.1.into()) });
        let mut letter = ConsumedRecord::new("dead", 0, 0);
        letter.timestamp_ms = 0;
        letter.value = Some("job".into());
        letter.headers = headers.collect();
        letter
    }

    #[test]
    fn only_a_header_after_the_added_ones_marks_a_letter_as_mirrored() {
        let local = [(MIRROR_HEADER, "input"), ("__dlq.errors.group", "g")];
        let mut mirrored = letter(&[local[0], local[1], (MIRROR_HEADER, "a"), (MIRROR_HEADER, "b")]);
        assert!(remove_mirror_headers(&mut mirrored.headers));
        assert_eq!(mirrored, letter(&local));
        assert!(!remove_mirror_headers(&mut mirrored.headers));
        assert!(belongs_to(&mirrored.headers, "g") && !belongs_to(&mirrored.headers, "other"));
        let copy = copy_content(Record::to("jobs"), &mirrored, is_copied);
        assert_eq!(copy, Record::to("jobs").value("job").header(MIRROR_HEADER, "input"));
    }
}
