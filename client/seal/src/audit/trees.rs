//! Authenticates a topic's trees, and compares them with saved and cosigned checkpoints. The I/O is blocking.

use super::{Kind, TreeReport, VerifyOptions, report::Tally};
use crate::{
    CHECKPOINT_FILE, COSIGNED_FILE, Checkpoint, Origin, SealError, SignedCheckpoint, TileReader, TreeDir,
    disk::{Batch, FileSystem, next_name},
    list_trees,
};
use std::{
    collections::BTreeMap,
    ops::Range,
    path::{Path, PathBuf},
};

/// A tree whose checkpoint the sealer has signed for this topic and partition.
#[derive(Clone, Debug)]
pub(super) struct Tree {
    pub(super) path: PathBuf,
    signed: SignedCheckpoint,
    /// The offsets that the tree has and that no later tree replaces. They ascend from tree to tree without overlap.
    pub(super) offsets: Range<i64>,
    pub(super) report: TreeReport,
}

impl Tree {
    pub(super) fn checkpoint(&self) -> &Checkpoint {
        self.signed.unverified()
    }

    pub(super) fn tiles(&self) -> Result<TileReader, SealError> {
        TileReader::open(&self.path, self.checkpoint().size, &self.checkpoint().root)
    }

    /// Fails unless the tree once had the checkpoint `earlier`, which the error calls `name`.
    fn require_extends(&self, earlier: &Checkpoint, name: &str) -> Result<(), SealError> {
        let size = self.checkpoint().size;
        let earlier_size = earlier.size;
        let reason = if size < earlier_size {
            format!("the tree has {size} leaves, but {name} has {earlier_size}")
        } else if self.tiles()?.root_at(earlier_size)? != earlier.root {
            format!("the tree's first {earlier_size} leaves differ from {name}")
        } else {
            return Ok(());
        };
        Err(SealError::corrupt(&self.path, reason))
    }
}

/// One partition's trees, oldest first, and what is wrong with them.
#[derive(Debug)]
pub(super) struct Evidence {
    pub(super) trees: Vec<Tree>,
    pub(super) tally: Tally,
}

impl Evidence {
    pub(super) fn new(options: &VerifyOptions) -> Self {
        Self { trees: Vec::new(), tally: Tally::new(options.policy) }
    }

    /// Checks that no tree is missing, and ends each tree where a later one starts.
    fn chain(&mut self) {
        let mut expected = 0;
        for tree in &self.trees {
            let generation = tree.checkpoint().origin.tree.generation;
            let first = tree.offsets.start;
            if generation != expected {
                let origin = &tree.report.origin;
                self.tally.problem(format!("expected the tree of generation {expected}, but found {origin}"));
            }
            // The older tree's checkpoint may be an old copy, so a new tree counts even if it overlaps nothing.
            if generation > 0 {
                self.tally.add(Kind::NewTree, first..first.saturating_add(1));
                let created_ms = tree.checkpoint().origin.tree.created_ms;
                if self.tally.policy.accept_loss_until_ms.is_some_and(|until| created_ms > until) {
                    let origin = &tree.report.origin;
                    self.tally
                        .problem(format!("the sealer started the tree {origin} after the accepted time"));
                }
            }
            expected = generation.saturating_add(1);
        }
        let mut replaced_from = i64::MAX;
        for Tree { offsets, .. } in self.trees.iter_mut().rev() {
            self.tally.add(Kind::Lost, offsets.start.max(replaced_from)..offsets.end);
            *offsets = offsets.start.min(replaced_from)..offsets.end.min(replaced_from);
            replaced_from = offsets.start;
        }
    }
}

/// Records corrupt evidence as a problem. Other errors end the audit.
pub(super) fn unless_corrupt<T>(
    result: Result<T, SealError>,
    tally: &mut Tally,
) -> Result<Option<T>, SealError> {
    match result {
        Err(error @ SealError::Corrupt { .. }) => {
            tally.problem(error);
            Ok(None)
        }
        result => result.map(Some),
    }
}

/// Reads the evidence of each partition that has a tree or a saved checkpoint.
pub(super) fn load(options: &VerifyOptions) -> Result<BTreeMap<u32, Evidence>, SealError> {
    // Saved checkpoints come first, so that none is newer than the evidence, even if another audit saves meanwhile.
    let saved = read_saved(options)?;
    let mut partitions = BTreeMap::new();
    for dir in list_trees(&options.dir, &options.topic)? {
        let Evidence { trees, tally } =
            partitions.entry(dir.partition).or_insert_with(|| Evidence::new(options));
        trees.extend(load_tree(options, &dir, tally)?);
    }
    for checkpoint in saved {
        let origin = &checkpoint.origin;
        let Evidence { trees, tally } =
            partitions.entry(origin.partition).or_insert_with(|| Evidence::new(options));
        match trees.iter().find(|tree| tree.checkpoint().origin == *origin) {
            Some(tree) => {
                _ = unless_corrupt(tree.require_extends(&checkpoint, "the saved checkpoint"), tally)?
            }
            None => {
                tally.problem(format!("the evidence lacks the tree {origin}, which has a saved checkpoint"))
            }
        }
    }
    partitions.values_mut().for_each(Evidence::chain);
    Ok(partitions)
}

fn load_tree(options: &VerifyOptions, dir: &TreeDir, tally: &mut Tally) -> Result<Option<Tree>, SealError> {
    // The cosigned checkpoint comes first, so that a running sealer cannot make it the newer one.
    let cosigned = options.quorum.is_required().then(|| read_signed(options, dir, COSIGNED_FILE));
    let Some(signed) = unless_corrupt(read_signed(options, dir, CHECKPOINT_FILE), tally)? else {
        return Ok(None);
    };
    let from = dir.tree.first_offset;
    let to = signed.unverified().end_offset();
    let origin = signed.unverified().origin.to_string();
    let report = TreeReport { origin, from, to, cosigned_to: None, cosignatures: Vec::new() };
    let mut tree = Tree { path: dir.path.clone(), signed, offsets: from..to, report };
    unless_corrupt(tree.tiles(), tally)?;
    if let Some(cosigned) = cosigned {
        let checked = cosigned.and_then(|cosigned| {
            let corrupt = |error| SealError::corrupt(&dir.path.join(COSIGNED_FILE), error);
            let cosignatures = options.quorum.check(&cosigned).map_err(corrupt)?;
            tree.require_extends(cosigned.unverified(), "the cosigned checkpoint")?;
            Ok((Some(cosigned.unverified().end_offset()), cosignatures))
        });
        (tree.report.cosigned_to, tree.report.cosignatures) =
            unless_corrupt(checked, tally)?.unwrap_or_default();
    }
    Ok(Some(tree))
}

/// Reads a checkpoint, and checks that the sealer signed it for the topic, partition and tree that its path names.
fn read_signed(options: &VerifyOptions, dir: &TreeDir, file: &str) -> Result<SignedCheckpoint, SealError> {
    let path = dir.path.join(file);
    let signed = dir.read(file)?.ok_or_else(|| SealError::corrupt(&path, "the file is missing"))?;
    let origin = &signed.verify(&options.key).map_err(|error| SealError::corrupt(&path, error))?.origin;
    if (&origin.topic, origin.partition, origin.tree) != (&options.topic, dir.partition, dir.tree) {
        return Err(SealError::corrupt(&path, format!("the checkpoint belongs to {origin}")));
    }
    Ok(signed)
}

fn read_saved(options: &VerifyOptions) -> Result<Vec<Checkpoint>, SealError> {
    let mut dirs = Vec::new();
    if let Some(since) = &options.since {
        dirs = list_trees(since, &options.topic)?;
        if dirs.is_empty() {
            let since = since.display();
            let topic = &options.topic;
            let reason = format!("{since} has no saved checkpoints of {topic}: save some with --save first");
            return Err(SealError::Invalid(reason));
        }
    }
    if let Some(save) = options.save.as_ref().filter(|save| Some(*save) != options.since.as_ref()) {
        dirs.extend(list_trees(save, &options.topic)?);
    }
    let evidence = options.dir.canonicalize().map_err(SealError::io("open", &options.dir))?;
    let is_evidence = |dir: &PathBuf| dir.canonicalize().is_ok_and(|dir| dir == evidence);
    if options.since.iter().chain(&options.save).any(is_evidence) {
        return Err(SealError::Invalid(
            "saved checkpoints need a directory other than the evidence's".to_owned(),
        ));
    }
    dirs.iter().map(|dir| Ok(read_signed(options, dir, CHECKPOINT_FILE)?.unverified().clone())).collect()
}

/// Durably stores the trees' checkpoints in the layout of an evidence directory. A crash leaves each one old or new.
pub(super) fn save(dir: &Path, trees: &[Tree]) -> Result<(), SealError> {
    let dir = &std::path::absolute(dir).map_err(SealError::io("find", dir))?;
    let existing = dir.ancestors().find(|path| path.exists()).unwrap_or(dir);
    let mut batch = Batch::new(&FileSystem);
    let mut renames = Vec::new();
    for tree in trees {
        let Origin { topic, partition, tree: id, .. } = &tree.checkpoint().origin;
        let parent = dir.join(format!("{topic}/{partition}"));
        let name = id.to_string();
        let (parent, name, file) = match parent.join(&name) {
            path if path.exists() => (path, CHECKPOINT_FILE.to_owned(), next_name(CHECKPOINT_FILE)),
            _ => (parent, name.clone(), format!("{}/{CHECKPOINT_FILE}", next_name(&name))),
        };
        batch.write(&parent, &file, tree.signed.to_string().as_bytes())?;
        parent
            .ancestors()
            .take_while(|path| path.starts_with(existing))
            .for_each(|path| batch.include(path, ""));
        renames.push((parent, name));
    }
    batch.sync()?;
    renames.iter().try_for_each(|(parent, name)| batch.rename(parent, &next_name(name), name))?;
    batch.sync()
}
