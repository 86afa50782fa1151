//! The hash functions of an RFC 9162 Merkle tree.

use aws_lc_rs::digest::{Context, Digest, SHA256, digest};

/// A SHA-256 hash of a leaf or of a subtree.
pub type Hash = [u8; 32];

/// Returns the hash of the leaf for an encoded [`Entry`](crate::Entry).
#[must_use]
pub fn leaf_hash(entry: &[u8]) -> Hash {
    // A context allocates, which costs more than copying a short entry.
    let mut short = [0; 256];
    if let Some([_, rest @ ..]) = short.get_mut(..=entry.len()) {
        rest.copy_from_slice(entry);
        return to_hash(&digest(&SHA256, short.split_at(entry.len() + 1).0));
    }
    let mut context = Context::new(&SHA256);
    context.update(&[0]);
    context.update(entry);
    to_hash(&context.finish())
}

/// Returns the hash of an interior node.
#[must_use]
pub fn node_hash(left: &Hash, right: &Hash) -> Hash {
    let mut input = [1; 65];
    input[1..33].copy_from_slice(left);
    input[33..].copy_from_slice(right);
    to_hash(&digest(&SHA256, &input))
}

/// Returns the root above `nodes`. All nodes but the last must be roots of complete subtrees of one size, such as leaves.
#[must_use]
pub fn root_of(nodes: &[Hash]) -> Hash {
    match nodes {
        [] => to_hash(&digest(&SHA256, &[])),
        [node] => *node,
        _ => {
            let (left, right) = nodes.split_at(nodes.len().next_power_of_two() / 2);
            node_hash(&root_of(left), &root_of(right))
        }
    }
}

fn to_hash(digest: &Digest) -> Hash {
    let mut hash = [0; 32];
    hash.copy_from_slice(digest.as_ref());
    hash
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_and_long_entries_are_hashed_alike() {
        for length in [0, 255, 256] {
            let input = [vec![0], vec![7; length]].concat();
            assert_eq!(leaf_hash(&input[1..]), to_hash(&digest(&SHA256, &input)));
        }
    }

    /// The expected values come from Python's `hashlib`.
    #[test]
    fn roots_match_an_independent_implementation() {
        let leaves: Vec<Hash> = (0..7).map(|byte| leaf_hash(&[byte])).collect();
        let hex = |size: usize| root_of(&leaves[..size]).map(|byte| format!("{byte:02x}")).concat();
        assert_eq!(hex(0), "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855");
        assert_eq!(hex(7), "3560191803028444b232018ac047fdb561c09c23a7a6876c85e08b5e4d48e9f3");
    }
}
