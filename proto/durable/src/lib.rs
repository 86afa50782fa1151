//! Every kind of durable state in a cluster, and what backup, restore, `cairn export`, `cairn apply`, the mirror and a link do with it.
//!
//! Brokers use the table to decide which topics they back up by default. A restore and an export use it to name what they
//! omit, a link's planned move takes its steps from it, and the manual's page is generated from it.
//! A test compares it with the sources, so new state needs a row here.

mod role;
mod table;
#[cfg(test)]
mod tests;
mod trust;

pub use role::TopicRole;
pub use table::STATES;
pub use trust::Trust;

use std::collections::BTreeSet;

/// One kind of durable state.
#[derive(Debug)]
pub struct State {
    /// What users call it. It fits into a list in a sentence.
    pub name: &'static str,
    /// How it reaches the remote store.
    pub backup: Backup,
    /// What `cairn cluster restore` does with it.
    pub restore: Handling,
    /// What `cairn export` does with it.
    pub export: Handling,
    /// What `cairn apply` does with it.
    pub apply: Handling,
    /// What `cairn mirror` does with it.
    pub mirror: Handling,
    /// What `cairn link promote` and `revert` do with it.
    pub link: Move,
    /// Who can write it, and whose permissions then act on it.
    pub trust: Trust,
    /// What defines it in the sources: `Struct.field`, a constant, or the file that creates its topic.
    pub code: &'static [&'static str],
}

/// How a kind of state reaches the remote store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backup {
    /// In the controller's backup of the metadata.
    Metadata,
    /// Its topic is backed up by default. The metadata state machine acts on this, so a change needs a new feature level.
    Automatic,
    /// Only if its topic is tiered, or has `remote.backup.enable=true`.
    OnRequest,
    /// It does not.
    Never,
}

/// What a tool does with a kind of state. Each text adds a detail for the manual, and may be empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Handling {
    /// The tool carries it.
    Carried(&'static str),
    /// The tool does not carry it, although users may miss it. A restore and an export name it in their output.
    Omitted(&'static str),
    /// It has no meaning on another cluster, or is rebuilt there.
    NotNeeded,
}

/// What a link's planned move does with a kind of state. State that users would miss needs a step, so no move omits it silently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Move {
    /// The step carries it, or names it and stops the move. The text adds a detail for the manual, and may be empty.
    Moved(MoveStep, &'static str),
    /// The step names it and stops the move, and the operator carries it.
    Named(MoveStep, &'static str),
    /// Each cluster has its own.
    PerCluster,
}

/// The part of a planned move that is responsible for some kinds of state. The steps run in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MoveStep {
    /// Topics and their records.
    Topics,
    /// The schema registry.
    Schemas,
    /// Functions and tables.
    Pools,
    /// The offsets of groups.
    Groups,
    /// The delivery state of queues.
    Queues,
    /// The settings of queues and groups.
    GroupSettings,
    /// Users, ACLs and quotas.
    Access,
}

/// Returns the steps of a planned move.
#[must_use]
pub fn move_steps() -> BTreeSet<MoveStep> {
    let step = |state: &State| match state.link {
        Move::Moved(step, _) | Move::Named(step, _) => Some(step),
        Move::PerCluster => None,
    };
    STATES.iter().filter_map(step).collect()
}

/// Lists what no restore brings back.
#[must_use]
pub fn omitted_by_restore() -> String {
    omitted(|state| state.restore)
}

/// Lists what no export contains.
#[must_use]
pub fn omitted_by_export() -> String {
    omitted(|state| state.export)
}

fn omitted(handling: impl Fn(&State) -> Handling) -> String {
    let states = STATES.iter().filter(|state| matches!(handling(state), Handling::Omitted(_)));
    states.map(|state| state.name).collect::<Vec<_>>().join(", ")
}
