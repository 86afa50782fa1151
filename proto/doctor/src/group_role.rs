//! Recognizes the consumer groups in which Cairn's own tools keep a position or elect a process. Such a group often has no members,
//! and looks abandoned.

use std::fmt;

const SEALER_PREFIX: &str = "cairn-seal.";

/// What one of Cairn's tools uses a consumer group for. Its text continues the words "it stores".
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupRole {
    /// The position of a function in its input.
    Function,
    /// The position of a function's redrives in its dead-letter topic.
    FunctionRedrives,
    /// The election of a table's writer.
    Table,
    /// The election of a sealer, and a copy of its position.
    Sealer,
}

impl GroupRole {
    /// Returns the role of the consumer group `name`, or `None` if it belongs to an application. A queue has no role.
    #[must_use]
    pub fn of(name: &str) -> Option<Self> {
        if cairn_pool::is_redrive_group(name) {
            Some(Self::FunctionRedrives)
        } else if cairn_pool::is_function_group(name) {
            // Apart from a redrive's, only a table's group has a plus sign.
            Some(if name.contains('+') { Self::Table } else { Self::Function })
        } else {
            name.starts_with(SEALER_PREFIX).then_some(Self::Sealer)
        }
    }

    /// Says what happens once the group or its offsets are deleted.
    #[must_use]
    pub fn deletion_cost(self) -> &'static str {
        match self {
            Self::Function => {
                "the function stops until you reset its offsets, and may then skip or repeat input"
            }
            Self::FunctionRedrives => {
                "the next redrive must retry all dead letters again, which repeats their outputs"
            }
            Self::Table => "the table keeps its position, and its workers create the group again",
            Self::Sealer => "the sealer cannot notice that its directory was restored from a backup",
        }
    }

    /// Describes the group and the cost of its deletion, in two sentences.
    #[must_use]
    pub fn warning(self) -> String {
        format!("This internal group stores {self}. If you delete it, {}.", self.deletion_cost())
    }
}

impl fmt::Display for GroupRole {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Function => "the position of a function",
            Self::FunctionRedrives => "the position of a function's redrives",
            Self::Table => "the election of a table's writer",
            Self::Sealer => "the progress of a sealer",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_tool_has_a_role_and_applications_have_none() {
        for (name, role) in [
            ("workers.redrive".to_owned(), None),
            (cairn_pool::group("eu", "f.redrive"), Some(GroupRole::Function)),
            (cairn_pool::redrive_group("default", "f", "table"), Some(GroupRole::FunctionRedrives)),
            (cairn_pool::table_group("default", "t"), Some(GroupRole::Table)),
            ("cairn-seal.orders.1".to_owned(), Some(GroupRole::Sealer)),
            ("redrive".to_owned(), None),
            ("cairn-billing".to_owned(), None),
        ] {
            assert_eq!(GroupRole::of(&name), role, "{name}");
        }
    }
}
