//! A tree's hashes as C2SP `tlog-tiles`, and a reader that authenticates them against a root.
//!
//! A tile of level `L` holds up to 256 consecutive roots of subtrees with `256^L` leaves. A full tile never changes, and its root is
//! one hash of the level above. The partial tiles at the right edge determine the tree's root.

use crate::{Hash, SealError, disk::read_file, node_hash, root_of};
use std::path::{Path, PathBuf};

/// The number of tree levels in one tile.
const HEIGHT: usize = 8;
/// The number of hashes in a full tile.
const WIDTH: usize = 1 << HEIGHT;

/// Returns the path of a tile below its tree's directory.
fn tile_path(level: usize, index: u64, width: usize) -> String {
    let mut name = format!("{:03}", index % 1000);
    let mut rest = index / 1000;
    while rest > 0 {
        name = format!("x{:03}/{name}", rest % 1000);
        rest /= 1000;
    }
    if width == WIDTH { format!("tile/{level}/{name}") } else { format!("tile/{level}/{name}.p/{width}") }
}

/// Splits a hash's position in its level into the tile's index and the position in that tile.
fn locate(position: u64) -> (u64, usize) {
    (position >> HEIGHT, usize::from(position.to_le_bytes()[0]))
}

/// The partial tile of each level, lowest first. It is all that the sealer needs to extend a tree.
#[derive(Clone, Debug, Default)]
pub(crate) struct Edge {
    size: u64,
    levels: Vec<Vec<Hash>>,
}

/// A tile that the sealer must write.
#[derive(Debug)]
pub(crate) struct NewTile {
    /// The path below the tree's directory.
    pub(crate) path: String,
    pub(crate) hashes: Vec<Hash>,
    /// The directory of partial tiles that this tile supersedes, if it is full.
    pub(crate) supersedes: Option<String>,
}

impl Edge {
    /// Reads the partial tiles of the tree with `size` leaves, and checks them against its root.
    pub(crate) fn read(tree_dir: &Path, size: u64, root: &Hash) -> Result<Self, SealError> {
        let counts = (0..8).map(|level| size >> (HEIGHT * level)).take_while(|count| *count > 0);
        let levels = counts.map(locate).enumerate().map(|(level, (index, width))| match width {
            0 => Ok(Vec::new()),
            _ => read_tile(tree_dir, level, index, width),
        });
        let edge = Self { size, levels: levels.collect::<Result<_, _>>()? };
        if edge.root() != *root {
            return Err(SealError::corrupt(tree_dir, "the last tiles do not match the checkpoint's root"));
        }
        Ok(edge)
    }

    pub(crate) fn size(&self) -> u64 {
        self.size
    }

    pub(crate) fn root(&self) -> Hash {
        let add_level = |lower: Option<Hash>, hashes: &Vec<Hash>| {
            let nodes: Vec<Hash> = hashes.iter().copied().chain(lower).collect();
            (!nodes.is_empty()).then(|| root_of(&nodes))
        };
        self.levels.iter().fold(None, add_level).unwrap_or_else(|| root_of(&[]))
    }

    /// Appends leaves, and returns the tiles that the larger tree has in addition.
    pub(crate) fn extend(&mut self, leaves: Vec<Hash>) -> Vec<NewTile> {
        let mut tiles = Vec::new();
        let mut added = leaves;
        let mut count = self.size;
        self.size += added.len() as u64;
        for level in 0.. {
            if added.is_empty() {
                break;
            }
            self.levels.resize(self.levels.len().max(level + 1), Vec::new());
            let Some(partial) = self.levels.get_mut(level) else { break };
            count >>= HEIGHT;
            let mut index = count;
            for hash in std::mem::take(&mut added) {
                partial.push(hash);
                if partial.len() == WIDTH {
                    added.push(root_of(partial));
                    let path = tile_path(level, index, WIDTH);
                    let supersedes = Some(format!("{path}.p"));
                    let hashes = std::mem::replace(partial, Vec::with_capacity(WIDTH));
                    tiles.push(NewTile { path, hashes, supersedes });
                    index += 1;
                }
            }
            if !partial.is_empty() {
                let path = tile_path(level, index, partial.len());
                tiles.push(NewTile { path, hashes: partial.clone(), supersedes: None });
            }
        }
        tiles
    }
}

/// Reads the first `width` hashes of a tile. The sealer removes a partial tile only after it has written the full one, so the reader
/// tries them in that order.
fn read_tile(tree_dir: &Path, level: usize, index: u64, width: usize) -> Result<Vec<Hash>, SealError> {
    for stored in [width, WIDTH] {
        let path = tree_dir.join(tile_path(level, index, stored));
        let Some(bytes) = read_file(&path, WIDTH * size_of::<Hash>())? else { continue };
        if bytes.len() != stored * size_of::<Hash>() {
            return Err(SealError::corrupt(&path, format!("the tile does not hold {stored} hashes")));
        }
        return Ok(bytes.as_chunks().0.iter().take(width).copied().collect());
    }
    Err(SealError::corrupt(&tree_dir.join(tile_path(level, index, width)), "the tile is missing"))
}

/// Reads hashes and builds proofs. It authenticates every tile against the root before it uses it, and keeps the last tile of each
/// level, so a scan in order reads each tile once. The sealer may extend the tree meanwhile.
///
/// Every method fails with [`SealError::Corrupt`] if a tile is missing or altered, and with [`SealError::Invalid`] if an argument is
/// outside the tree.
#[derive(Debug)]
pub struct TileReader {
    tree_dir: PathBuf,
    edge: Edge,
    /// The index and hashes of the last full tile that was read, by level. No hashes means no tile.
    cache: Vec<(u64, Vec<Hash>)>,
}

impl TileReader {
    /// Opens the tree with the size and root of a checkpoint.
    pub fn open(tree_dir: &Path, size: u64, root: &Hash) -> Result<Self, SealError> {
        let edge = Edge::read(tree_dir, size, root)?;
        Ok(Self { tree_dir: tree_dir.to_owned(), cache: vec![(0, Vec::new()); edge.levels.len()], edge })
    }

    /// Returns the number of leaves.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.edge.size
    }

    /// Returns the hash of a leaf.
    pub fn leaf(&mut self, index: u64) -> Result<Hash, SealError> {
        self.complete_subtree(0, index)
    }

    /// Returns the root that the tree had with `size` leaves.
    pub fn root_at(&mut self, size: u64) -> Result<Hash, SealError> {
        require(size <= self.size())?;
        if size == 0 { Ok(root_of(&[])) } else { self.subtree(0, size) }
    }

    /// Returns the proof that a leaf is in the tree of `size` leaves, starting with the leaf's sibling.
    pub fn inclusion_proof(&mut self, index: u64, size: u64) -> Result<Vec<Hash>, SealError> {
        require(index < size && size <= self.size())?;
        let mut proof = Vec::new();
        let mut from = 0;
        let mut to = size;
        while to - from > 1 {
            proof.push(self.descend(index, &mut from, &mut to)?);
        }
        proof.reverse();
        Ok(proof)
    }

    /// Returns the proof that the tree of `new` leaves extends that of `old` leaves.
    pub fn consistency_proof(&mut self, old: u64, new: u64) -> Result<Vec<Hash>, SealError> {
        require(old <= new && new <= self.size())?;
        let mut proof = Vec::new();
        let mut from = 0;
        let mut to = new;
        while old > 0 && to > old {
            proof.push(self.descend(old - 1, &mut from, &mut to)?);
        }
        // A subtree that starts at 0 is the old tree, whose root the verifier has.
        if from > 0 {
            proof.push(self.subtree(from, to)?);
        }
        proof.reverse();
        Ok(proof)
    }

    /// Narrows the subtree `from..to` to its child that contains `leaf`. Returns the hash of the other child.
    fn descend(&mut self, leaf: u64, from: &mut u64, to: &mut u64) -> Result<Hash, SealError> {
        let middle = *from + (1 << (*to - *from - 1).ilog2());
        if leaf < middle {
            self.subtree(middle, std::mem::replace(to, middle))
        } else {
            self.subtree(std::mem::replace(from, middle), middle)
        }
    }

    fn subtree(&mut self, from: u64, to: u64) -> Result<Hash, SealError> {
        let height = (to - from).ilog2() as usize;
        let left = self.complete_subtree(height, from >> height)?;
        let middle = from + (1 << height);
        if middle == to { Ok(left) } else { Ok(node_hash(&left, &self.subtree(middle, to)?)) }
    }

    /// Returns the root of the subtree with `2^height` leaves that has `position` such subtrees to its left.
    fn complete_subtree(&mut self, height: usize, position: u64) -> Result<Hash, SealError> {
        require(position < self.size() >> height)?;
        let level = height / HEIGHT;
        let count = 1 << (height % HEIGHT);
        let (index, first) = locate(position << (height % HEIGHT));
        let hashes = self.tile(level, index)?.and_then(|tile| tile.get(first..first + count));
        hashes.map(root_of).ok_or_else(outside_tree)
    }

    fn tile(&mut self, level: usize, index: u64) -> Result<Option<&Vec<Hash>>, SealError> {
        if index == self.size() >> (HEIGHT * level) >> HEIGHT {
            return Ok(self.edge.levels.get(level));
        }
        if self.cache.get(level).is_none_or(|(cached, hashes)| *cached != index || hashes.is_empty()) {
            let expected = self.complete_subtree(HEIGHT * (level + 1), index)?;
            let hashes = read_tile(&self.tree_dir, level, index, WIDTH)?;
            if root_of(&hashes) != expected {
                let path = self.tree_dir.join(tile_path(level, index, WIDTH));
                return Err(SealError::corrupt(&path, "the tile does not match the checkpoint's root"));
            }
            *self.cache.get_mut(level).ok_or_else(outside_tree)? = (index, hashes);
        }
        Ok(self.cache.get(level).map(|(_, hashes)| hashes))
    }
}

fn require(is_in_tree: bool) -> Result<(), SealError> {
    if is_in_tree { Ok(()) } else { Err(outside_tree()) }
}

fn outside_tree() -> SealError {
    SealError::Invalid("the leaf or size is outside the checkpoint's tree".to_owned())
}

/// Writes the tiles of a tree with these leaves.
#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "evidence is not broker data")]
pub(crate) fn write_tiles(tree_dir: &Path, leaves: &[Hash]) {
    for tile in Edge::default().extend(leaves.to_vec()) {
        let path = tree_dir.join(tile.path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, tile.hashes.as_flattened()).unwrap();
    }
}

#[cfg(test)]
mod tests;
