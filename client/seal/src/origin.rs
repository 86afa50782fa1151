//! The names of trees. Every checkpoint signs its tree's name, so the name holds all that an auditor must know about the tree.
//!
//! An unsigned first offset would let an attacker move a tree below the log start. Without generations, deleting a replaced
//! tree would hide a loss.

use crate::syntax::{FormatError, check_name, parse_count};
use std::{fmt, str::FromStr};

/// One of a partition's trees, written `CREATED_MS-GENERATION-FIRST_OFFSET`. Later trees compare greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TreeId {
    /// The number of the partition's earlier trees. It shows an auditor that one of them is missing.
    pub generation: u32,
    /// When the sealer started the tree, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// The offset of leaf 0.
    pub first_offset: i64,
}

impl FromStr for TreeId {
    type Err = FormatError;

    fn from_str(text: &str) -> Result<Self, FormatError> {
        let mut numbers = text.splitn(3, '-').map(parse_count);
        let mut parse = || {
            let created_ms = numbers.next()??;
            let generation = numbers.next()??.try_into().ok()?;
            Some(Self { generation, created_ms, first_offset: numbers.next()??.try_into().ok()? })
        };
        parse().ok_or_else(|| FormatError::new("a tree's name must be CREATED-GENERATION-OFFSET"))
    }
}

impl fmt::Display for TreeId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{}-{}", self.created_ms, self.generation, self.first_offset)
    }
}

/// The full name of a tree, written `NAME/TOPIC/PARTITION/TREE`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin {
    /// The name of the sealer's key. It may contain slashes.
    pub name: String,
    /// The topic name.
    pub topic: String,
    /// The partition number.
    pub partition: u32,
    /// The tree.
    pub tree: TreeId,
}

impl FromStr for Origin {
    type Err = FormatError;

    fn from_str(text: &str) -> Result<Self, FormatError> {
        let mut parts = text.rsplitn(4, '/').map(|part| check_name(part).is_ok().then_some(part));
        let mut parse = || {
            let tree = parts.next()??.parse().ok()?;
            let partition = parse_count(parts.next()??)?;
            let topic = parts.next()??.to_owned();
            let name = parts.next()??.to_owned();
            Some(Self { name, topic, partition: partition.try_into().ok()?, tree })
        };
        parse().ok_or_else(|| FormatError::new("the origin must be NAME/TOPIC/PARTITION/TREE"))
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}/{}/{}", self.name, self.topic, self.partition, self.tree)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn origin_is_split_from_the_right() {
        let tree = TreeId { generation: 2, created_ms: 17, first_offset: 40 };
        let origin = Origin { name: "example.com/a".into(), topic: "t".into(), partition: 3, tree };
        assert_eq!("example.com/a/t/3/17-2-40".parse(), Ok(origin));
        for text in ["t/3/17-2-40", "a//3/17-2-40", "a/t/03/17-2-40", "a/t/3/17-2", "a/t/3/17-2--4"] {
            assert!(text.parse::<Origin>().is_err(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn only_the_canonical_text_parses(text in "[a/]{0,4}/[+]?[0-9]{1,2}/[0-9]{1,20}(-[0-9]{1,2}){1,3}") {
            if let Ok(origin) = text.parse::<Origin>() {
                prop_assert_eq!(origin.to_string(), text);
            }
        }
    }
}
