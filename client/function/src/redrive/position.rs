//! Decides where a redrive starts in the dead-letter topic. Does no I/O.
//!
//! The position is the offsets of a group whose name ends in `.redrive`, which brokers never expire. Storing it with the
//! definitions would give workers the right to deploy. A mirror copies each topic separately, so a copied position could
//! pass letters whose outputs never arrived.

use cairn_client::{GroupOffset, dead_letter::Deleted};
use std::ops::Range;

/// Where a redrive starts.
#[derive(Debug)]
pub(super) struct Start {
    /// For each partition, the offset before the letters that no redrive has retried.
    pub(super) position: Vec<i64>,
    /// The offsets between the stored position and this one.
    pub(super) deleted: Vec<Deleted>,
}

/// `partitions` has each partition's offsets, up to its last stable one. Returns `None` if one now ends before its `stored` offset.
pub(super) fn start(stored: &[GroupOffset], partitions: &[Range<i64>]) -> Option<Start> {
    let mut position = Vec::new();
    let mut deleted = Vec::new();
    for (partition, range) in (0_u32..).zip(partitions) {
        let offset = stored.iter().find(|entry| entry.partition == partition).map_or(0, |entry| entry.offset);
        if offset > range.end {
            return None;
        }
        deleted.extend(Deleted::between(partition, offset, range.start).filter(|_| !stored.is_empty()));
        position.push(offset.max(range.start));
    }
    Some(Start { position, deleted })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn start_follows_retention_and_detects_a_truncation() {
        let partitions = [3..9, 0..4];
        let start_after = |offset: i64| {
            let stored = GroupOffset {
                topic: "dead".into(),
                partition: 0,
                offset,
                leader_epoch: None,
                metadata: String::new(),
                committed_ms: 0,
            };
            start(&[stored], &partitions)
        };
        let first = start(&[], &partitions).unwrap();
        assert_eq!(first.position, [3, 0]);
        assert!(first.deleted.is_empty());
        let overtaken = start_after(1).unwrap();
        assert_eq!(overtaken.position, [3, 0]);
        assert_eq!(overtaken.deleted, [Deleted { partition: 0, offsets: 1..3 }]);
        assert!(start_after(3).unwrap().deleted.is_empty());
        assert_eq!(start_after(8).unwrap().position, [8, 0]);
        assert!(start_after(10).is_none(), "the log was truncated");
    }
}
