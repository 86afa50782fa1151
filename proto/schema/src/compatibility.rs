//! Compatibility levels, and the reasons that a comparison of two schemas returns.

use std::fmt;
use std::str::FromStr;

use crate::UnknownName;
use crate::limits::{MAX_REASONS, MAX_STEPS};

/// The rule that a subject's new version must satisfy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Level {
    /// Any change is allowed.
    None,
    /// The new schema reads records of the latest version.
    #[default]
    Backward,
    /// The new schema reads records of every version.
    BackwardTransitive,
    /// The latest version reads records of the new schema.
    Forward,
    /// Every version reads records of the new schema.
    ForwardTransitive,
    /// Both `Backward` and `Forward`.
    Full,
    /// Both `BackwardTransitive` and `ForwardTransitive`.
    FullTransitive,
}

impl Level {
    /// Every level.
    pub const ALL: [Self; 7] = [
        Self::None,
        Self::Backward,
        Self::BackwardTransitive,
        Self::Forward,
        Self::ForwardTransitive,
        Self::Full,
        Self::FullTransitive,
    ];

    /// Returns the level's name in the registry API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::None => "NONE",
            Self::Backward => "BACKWARD",
            Self::BackwardTransitive => "BACKWARD_TRANSITIVE",
            Self::Forward => "FORWARD",
            Self::ForwardTransitive => "FORWARD_TRANSITIVE",
            Self::Full => "FULL",
            Self::FullTransitive => "FULL_TRANSITIVE",
        }
    }

    /// Returns whether the level applies to every version, not only to the latest.
    pub fn is_transitive(self) -> bool {
        matches!(self, Self::BackwardTransitive | Self::ForwardTransitive | Self::FullTransitive)
    }

    pub(crate) fn directions(self) -> &'static [Direction] {
        match self {
            Self::None => &[],
            Self::Backward | Self::BackwardTransitive => &[Direction::Backward],
            Self::Forward | Self::ForwardTransitive => &[Direction::Forward],
            Self::Full | Self::FullTransitive => &[Direction::Backward, Direction::Forward],
        }
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl FromStr for Level {
    type Err = UnknownName;

    /// Ignores case, and accepts `-` for `_`.
    fn from_str(name: &str) -> Result<Self, UnknownName> {
        let wanted = name.replace('-', "_");
        let found = Self::ALL.into_iter().find(|level| level.as_str().eq_ignore_ascii_case(&wanted));
        found.ok_or_else(|| UnknownName::new("compatibility level", name, &Self::ALL.map(Self::as_str)))
    }
}

/// Which schema of a comparison is the reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// The new schema reads records written with the old one.
    Backward,
    /// The old schema reads records written with the new one.
    Forward,
}

/// One reason why a new schema cannot follow an old one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incompatibility {
    /// The direction that fails.
    pub direction: Direction,
    /// The field or type that differs. Empty for the schema itself.
    pub path: String,
    /// The difference.
    pub problem: String,
    /// A change to the new schema that removes the problem.
    pub remedy: String,
}

impl fmt::Display for Incompatibility {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.path.is_empty() {
            write!(f, "`{}`: ", self.path)?;
        }
        write!(f, "{}; {}", self.problem, self.remedy)
    }
}

/// An incompatibility with one version of a subject. Its `Display` form is the complete message for a user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// The version of the old schema.
    pub version: i32,
    /// The incompatibility.
    pub reason: Incompatibility,
}

impl fmt::Display for Conflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { version, reason } = self;
        match reason.direction {
            Direction::Backward => {
                write!(f, "the new schema cannot read records of version {version}: {reason}")
            }
            Direction::Forward => {
                write!(f, "version {version} cannot read records of the new schema: {reason}")
            }
        }
    }
}

/// The step budget and the findings of one comparison in one direction.
pub(crate) struct Check {
    direction: Direction,
    /// Whether later versions are compared with the old schema too.
    pub(crate) is_transitive: bool,
    /// `None` once the budget is exhausted.
    steps: Option<usize>,
    reasons: Vec<Incompatibility>,
}

impl Check {
    pub(crate) fn new(direction: Direction, is_transitive: bool) -> Self {
        Self { direction, is_transitive, steps: Some(MAX_STEPS), reasons: Vec::new() }
    }

    /// Returns `backward` if the reader is the new schema, otherwise `forward`. A user can change only the new
    /// schema, so the wording of a reason depends on the direction.
    pub(crate) fn pick<T>(&self, backward: T, forward: T) -> T {
        match self.direction {
            Direction::Backward => backward,
            Direction::Forward => forward,
        }
    }

    /// Charges work to the budget. Returns `false` if the caller must stop, because the budget is exhausted or
    /// the list of reasons is full. The result is then always "incompatible".
    pub(crate) fn spend(&mut self, steps: usize) -> bool {
        self.steps = self.steps.and_then(|left| left.checked_sub(steps));
        self.steps.is_some() && self.reasons.len() < MAX_REASONS
    }

    pub(crate) fn report(
        &mut self,
        path: impl Into<String>,
        problem: impl Into<String>,
        remedy: impl Into<String>,
    ) {
        let path = path.into();
        let problem = problem.into();
        let remedy = remedy.into();
        let reason = Incompatibility { direction: self.direction, path, problem, remedy };
        if self.reasons.len() < MAX_REASONS && !self.reasons.contains(&reason) {
            self.reasons.push(reason);
        }
    }

    pub(crate) fn finish(mut self) -> Vec<Incompatibility> {
        if self.steps.is_none() {
            self.report(
                "",
                "the schemas are too complex to compare",
                "simplify the schema, or set the subject's compatibility level to NONE",
            );
        }
        self.reasons
    }
}
