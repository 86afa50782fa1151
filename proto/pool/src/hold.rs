//! Marks a definition that a link's planned move has paused. The mark and the pause share one record, so a repeated command can
//! tell its own pause from the user's. Workers read only `paused`.

use serde::{Deserialize, Serialize};

/// Why a move has paused a function or a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Hold {
    /// It is moving, and resumes in the cluster whose topics end up writable.
    Moving,
    /// It is moving, and stays paused because the user had paused it.
    MovingPaused,
    /// The other cluster has the current definition and position, so a move never copies these.
    Standby,
}

impl Hold {
    /// Returns the mark that remains when the user pauses or resumes the definition.
    pub(crate) fn after_user(self, paused: bool) -> Option<Self> {
        paused.then_some(if self == Self::Moving { Self::MovingPaused } else { self })
    }
}
