//! Compares tiles and proofs with the recursive definitions of RFC 9162.

#![expect(clippy::disallowed_methods, reason = "evidence is not broker data")]

use super::*;
use crate::leaf_hash;

fn leaves(count: u32) -> Vec<Hash> {
    (0..count).map(|number| leaf_hash(&number.to_be_bytes())).collect()
}

/// Returns the siblings on the way to leaf `index`. With `is_old_end`, stops at the largest subtree that ends with that leaf.
fn reference_proof(leaves: &[Hash], index: usize, is_old_end: bool, is_leftmost: bool) -> Vec<Hash> {
    if leaves.len() == 1 || (is_old_end && index + 1 == leaves.len()) {
        return if is_old_end && !is_leftmost { vec![root_of(leaves)] } else { Vec::new() };
    }
    let (left, right) = leaves.split_at(leaves.len().next_power_of_two() / 2);
    match index.checked_sub(left.len()) {
        None => [reference_proof(left, index, is_old_end, is_leftmost), vec![root_of(right)]].concat(),
        Some(index) => [reference_proof(right, index, is_old_end, false), vec![root_of(left)]].concat(),
    }
}

#[test]
fn paths_group_the_index_by_three_digits() {
    assert_eq!(tile_path(0, 5, 256), "tile/0/005");
    assert_eq!(tile_path(1, 1_000_067, 8), "tile/1/x001/x000/067.p/8");
}

#[test]
fn edge_has_the_right_root_however_the_leaves_arrive() {
    let leaves = leaves(65_800);
    let mut edge = Edge::default();
    let mut size = 0;
    for next in [0, 1, 255, 256, 257, 1024, 65_536, 65_800] {
        edge.extend(leaves[size..next].to_vec());
        size = next;
        assert_eq!(edge.root(), root_of(&leaves[..size]), "{size} leaves");
    }
    let dir = tempfile::tempdir().unwrap();
    write_tiles(dir.path(), &leaves);
    let mut reader = TileReader::open(dir.path(), 65_800, &edge.root()).unwrap();
    assert!((0..).zip(&leaves).all(|(index, leaf)| reader.leaf(index).unwrap() == *leaf));
    assert!(reader.leaf(65_800).is_err() && reader.root_at(65_801).is_err());
}

#[test]
fn proofs_match_their_definitions_at_earlier_sizes() {
    let leaves = leaves(777);
    let dir = tempfile::tempdir().unwrap();
    write_tiles(dir.path(), &leaves);
    let mut reader = TileReader::open(dir.path(), 777, &root_of(&leaves)).unwrap();
    let sizes = [1, 2, 3, 6, 7, 8, 255, 256, 257, 512, 600, 777];
    for new in sizes {
        assert_eq!(reader.root_at(new as u64).unwrap(), root_of(&leaves[..new]));
        assert!(reader.consistency_proof(0, new as u64).unwrap().is_empty());
        for old in sizes.into_iter().filter(|old| *old <= new) {
            let expected = |is_old_end| reference_proof(&leaves[..new], old - 1, is_old_end, true);
            assert_eq!(reader.inclusion_proof(old as u64 - 1, new as u64).unwrap(), expected(false));
            assert_eq!(reader.consistency_proof(old as u64, new as u64).unwrap(), expected(true));
        }
    }
}

#[test]
fn reader_rejects_altered_tiles() {
    let leaves = leaves(600);
    let dir = tempfile::tempdir().unwrap();
    for (tile, length) in [("0/001", 8192), ("0/001", 100), ("0/002.p/88", 88 * 32), ("1/000.p/2", 64)] {
        write_tiles(dir.path(), &leaves);
        std::fs::write(dir.path().join("tile").join(tile), vec![1; length]).unwrap();
        let leaf =
            TileReader::open(dir.path(), 600, &root_of(&leaves)).and_then(|mut reader| reader.leaf(300));
        assert!(matches!(leaf, Err(SealError::Corrupt { .. })), "{tile}: {leaf:?}");
    }
}
