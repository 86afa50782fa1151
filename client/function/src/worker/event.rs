//! What a worker reports to its operator.

use serde::Serialize;

/// One line of a worker's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Event {
    /// What happened.
    #[serde(rename = "event")]
    pub kind: EventKind,
    /// The function, if the event concerns one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub function: Option<String>,
    /// The table, if the event concerns one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub table: Option<String>,
    /// The description. It can contain text from records and from the function's code.
    pub message: String,
}

impl Event {
    pub(super) fn of_function(kind: EventKind, name: &str, message: String) -> Self {
        Self { kind, function: Some(name.to_owned()), table: None, message }
    }

    pub(super) fn of_table(kind: EventKind, name: &str, message: String) -> Self {
        Self { kind, function: None, table: Some(name.to_owned()), message }
    }
}

/// The kind of an [`Event`]. Those that describe a function apply to a table too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum EventKind {
    /// The worker has begun to run a revision of a function.
    Started,
    /// The worker has left a paused function's group.
    Paused,
    /// The worker has ended a function, because the function was deleted or the worker is exiting.
    Ended,
    /// A function keeps its position, and retries.
    Failing,
    /// A function waits for an operator.
    Stopped,
    /// A function that was failing or stopped works again.
    Recovered,
    /// Input was deleted before a function read it.
    Loss,
    /// A function continues after a restore, and may repeat outputs.
    Restored,
    /// The worker cannot use one of its pool's topics, and retries.
    Retrying,
    /// The worker has started or ended a redrive that a user has requested.
    Redrive,
    /// A table lies outside the worker's warehouse, or names another catalog.
    Ignored,
    /// A function continues, but a setting or a permission keeps its outputs from being fully usable.
    Warning,
}

impl EventKind {
    /// Whether an operator may have to act.
    #[must_use]
    pub fn is_warning(self) -> bool {
        matches!(
            self,
            Self::Failing | Self::Stopped | Self::Loss | Self::Restored | Self::Retrying | Self::Warning
        )
    }
}
