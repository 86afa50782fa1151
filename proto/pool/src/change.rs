//! What a deployment, a pause, a resume and a deletion store. The command line and the HTTP API share them.

use crate::{CHUNK_BYTES, Code, Definition, MODULE_BYTES_MAX, Module, Spec, Unreadable};
use std::time::Duration;

/// The key of the record that a change writes and aborts, to learn how far it must read. No function has this name, so readers
/// would ignore the record even if it were committed.
pub const BARRIER_KEY: &str = "/barrier";

/// The first feature level at which a function may have bare unions. Below it, the cluster can return to a release that cannot
/// read such a definition.
pub const BARE_UNIONS_LEVEL: u32 = 6;

/// How long a pause or a deletion waits for the workers to leave a group. A dead worker leaves when its session expires.
pub const LEAVE_TIMEOUT: Duration = Duration::from_secs(30);

/// What a deployment did to the function.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Effect {
    /// The function is new.
    Created,
    /// The function has a new version.
    Updated,
    /// The function already had this spec.
    Unchanged,
}

/// Whether a new function continues at the offsets that its group already has. After a restore, operators repeat their original
/// deployment, whose start position was meant for the first one.
#[must_use]
pub fn keeps_group_offsets(has_start: bool, has_restored_input: bool) -> bool {
    !has_start || has_restored_input
}

/// Returns the number of chunks that a replacement or a deletion of `stored` must overwrite. An unreadable definition may have
/// the largest module.
#[must_use]
pub fn stored_chunks(stored: &Result<Definition, Unreadable>) -> u64 {
    match stored {
        Ok(definition) => definition.spec.module().map_or(0, Module::chunks),
        Err(_) => MODULE_BYTES_MAX.div_ceil(CHUNK_BYTES as u64),
    }
}

impl Spec {
    /// Takes over the form of the numbers from the version that this one replaces, if both have jq code.
    pub fn keep_numbers_of(&mut self, current: &Self) {
        if let Code::Jq(new) = &mut self.code
            && let Code::Jq(old) = &current.code
        {
            new.numbers_as_strings = old.numbers_as_strings;
        }
    }

    /// Like [`keep_numbers_of`](Self::keep_numbers_of), for the form of Avro unions.
    pub fn keep_unions_of(&mut self, current: &Self) {
        if let Code::Jq(new) = &mut self.code
            && let Code::Jq(old) = &current.code
        {
            new.wraps_unions = old.wraps_unions;
        }
    }
}

impl Definition {
    /// Returns the first version of a function whose input has this id and this many partitions.
    #[must_use]
    pub fn first(spec: Spec, input_topic_id: String, input_partitions: u32, now_ms: i64) -> Self {
        Self {
            incarnation: now_ms,
            version: 1,
            revision: 1,
            deployed_ms: now_ms,
            paused: false,
            hold: None,
            input_topic_id,
            input_partitions,
            module_offset: None,
            unchecked: false,
            spec,
        }
    }

    /// Returns the next version. A paused function stays paused.
    #[must_use]
    pub fn next_version(&self, spec: Spec, now_ms: i64) -> Self {
        Self {
            version: self.version.saturating_add(1),
            revision: self.revision.saturating_add(1),
            deployed_ms: now_ms,
            unchecked: false,
            spec,
            ..self.clone()
        }
    }

    /// Pauses or resumes the function. The new revision also restarts one that has stopped or is backing off.
    #[must_use]
    pub fn with_paused(self, paused: bool) -> Self {
        let hold = self.hold.and_then(|hold| hold.after_user(paused));
        Self { paused, hold, revision: self.revision.saturating_add(1), ..self }
    }
}
