//! Directory entries: the visible ones, the durable ones, and the pending changes that power loss keeps or loses
//! independently. A rename is one atomic change, even between two directories.

use super::{State, error, failed};
use cairn_disk::{DiskErrorKind, DiskResult};
use std::{
    collections::BTreeMap,
    path::{Component, Path},
};

/// The target of a directory entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Node {
    /// A file's inode.
    File(u64),
    /// A directory's number.
    Directory(usize),
}

/// One step of a change. A rename has two steps with the same number.
#[derive(Clone, Debug)]
struct EntryChange {
    number: u64,
    name: String,
    effect: Effect,
}

#[derive(Clone, Copy, Debug)]
enum Effect {
    Set(Node),
    /// Removes the entry if it refers to this node.
    Remove(Node),
}

/// One directory.
#[derive(Clone, Debug, Default)]
pub(super) struct Directory {
    visible: BTreeMap<String, Node>,
    durable: BTreeMap<String, Node>,
    pending: Vec<EntryChange>,
}

impl Directory {
    /// Creates a directory from the entries that survived power loss.
    pub(super) fn of(entries: BTreeMap<String, Node>) -> Self {
        Self { visible: entries.clone(), durable: entries, pending: Vec::new() }
    }

    /// Returns the targets of the visible entries.
    pub(super) fn nodes(&self) -> impl Iterator<Item = Node> {
        self.visible.values().copied()
    }

    /// Returns the entries after power loss. `keeps` selects the surviving changes by number.
    pub(super) fn after_crash(&self, mut keeps: impl FnMut(u64) -> bool) -> BTreeMap<String, Node> {
        let mut entries = self.durable.clone();
        for change in self.pending.iter().filter(|change| keeps(change.number)) {
            change.apply(&mut entries);
        }
        entries
    }

    /// The targets of the visible, durable and pending entries, with repetitions.
    pub(super) fn targets(&self) -> impl Iterator<Item = Node> {
        let pending = self.pending.iter().map(|change| match change.effect {
            Effect::Set(node) | Effect::Remove(node) => node,
        });
        self.visible.values().chain(self.durable.values()).copied().chain(pending)
    }

    fn change(&mut self, number: u64, name: &str, effect: Effect) {
        let change = EntryChange { number, name: name.to_string(), effect };
        change.apply(&mut self.visible);
        self.pending.push(change);
    }

    /// Makes one change durable ahead of the other pending changes.
    fn commit(&mut self, number: u64) {
        for change in self.pending.extract_if(.., |change| change.number == number) {
            change.apply(&mut self.durable);
        }
    }
}

impl EntryChange {
    fn apply(&self, entries: &mut BTreeMap<String, Node>) {
        match self.effect {
            Effect::Set(node) => {
                entries.insert(self.name.clone(), node);
            }
            Effect::Remove(node) if entries.get(&self.name) == Some(&node) => {
                entries.remove(&self.name);
            }
            Effect::Remove(_) => {}
        }
    }
}

impl State {
    pub(super) fn entries(&self, directory: usize) -> impl Iterator<Item = (&String, &Node)> {
        self.directories.get(directory).into_iter().flat_map(|directory| &directory.visible)
    }

    fn directory_mut(&mut self, directory: usize) -> Option<&mut Directory> {
        self.directories.get_mut(directory)
    }

    fn child(&self, directory: usize, name: &str) -> Option<Node> {
        self.directories.get(directory)?.visible.get(name).copied()
    }

    /// Resolves a path.
    pub(super) fn node(&self, path: &Path) -> Option<Node> {
        path.components().try_fold(Node::Directory(0), |node, component| match (node, component) {
            (Node::Directory(directory), Component::Normal(name)) => self.child(directory, name.to_str()?),
            (Node::Directory(_), Component::RootDir | Component::CurDir) => Some(node),
            _ => None,
        })
    }

    pub(super) fn directory_id(&self, path: &Path, verb: &'static str) -> DiskResult<usize> {
        match self.node(path) {
            Some(Node::Directory(id)) => Ok(id),
            Some(Node::File(_)) => Err(failed(verb, path, "it is a file")),
            None => Err(error(DiskErrorKind::NotFound, verb, path, "there is no such directory")),
        }
    }

    pub(super) fn file_id(&self, path: &Path, verb: &'static str) -> DiskResult<u64> {
        match self.node(path) {
            Some(Node::File(id)) => Ok(id),
            Some(Node::Directory(_)) => Err(failed(verb, path, "it is a directory")),
            None => Err(error(DiskErrorKind::NotFound, verb, path, "there is no such file")),
        }
    }

    /// Returns the parent directory and the file name of `path`.
    fn parent_and_name<'a>(&self, path: &'a Path, verb: &'static str) -> DiskResult<(usize, &'a str)> {
        let parent = path.parent().unwrap_or(Path::new("/"));
        let name = path.file_name().and_then(|name| name.to_str());
        let name = name.ok_or_else(|| failed(verb, path, "it has no name"))?;
        Ok((self.directory_id(parent, verb)?, name))
    }

    fn next_change(&mut self) -> u64 {
        self.next_entry_change += 1;
        self.next_entry_change
    }

    pub(super) fn add_entry(&mut self, path: &Path, node: Node, verb: &'static str) -> DiskResult<()> {
        let (directory, name) = self.parent_and_name(path, verb)?;
        let number = self.next_change();
        if let Some(directory) = self.directory_mut(directory) {
            directory.change(number, name, Effect::Set(node));
        }
        Ok(())
    }

    pub(super) fn add_directory(&mut self, path: &Path, verb: &'static str) -> DiskResult<()> {
        let id = self.directories.len();
        self.add_entry(path, Node::Directory(id), verb)?;
        self.directories.push(Directory::default());
        Ok(())
    }

    pub(super) fn remove_entry(&mut self, path: &Path, node: Node, verb: &'static str) -> DiskResult<()> {
        let (directory, name) = self.parent_and_name(path, verb)?;
        let number = self.next_change();
        if let Some(directory) = self.directory_mut(directory) {
            directory.change(number, name, Effect::Remove(node));
        }
        Ok(())
    }

    pub(super) fn rename(&mut self, from: &Path, to: &Path, verb: &'static str) -> DiskResult<()> {
        let not_found = || error(DiskErrorKind::NotFound, verb, from, "there is no such name");
        let node = self.node(from).ok_or_else(not_found)?;
        let (source, old_name) = self.parent_and_name(from, verb)?;
        let (target, new_name) = self.parent_and_name(to, verb)?;
        if self.child(target, new_name) == Some(node) {
            return Ok(());
        }
        let number = self.next_change();
        if let Some(source) = self.directory_mut(source) {
            source.change(number, old_name, Effect::Remove(node));
        }
        if let Some(target) = self.directory_mut(target) {
            target.change(number, new_name, Effect::Set(node));
        }
        Ok(())
    }

    /// Makes all entries of a directory durable, along with the other half of each rename.
    pub(super) fn sync_entries(&mut self, directory: usize) {
        let Some(synced) = self.directories.get_mut(directory) else { return };
        let numbers: Vec<u64> = synced.pending.drain(..).map(|change| change.number).collect();
        synced.durable = synced.visible.clone();
        for other in &mut self.directories {
            for number in &numbers {
                other.commit(*number);
            }
        }
    }
}
