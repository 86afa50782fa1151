//! The reasons why a proof failed. Most failures are discarded attempts, so only the final one is put into words.

use std::mem::discriminant;

use super::case::Case;
use crate::compatibility::Check;
use crate::error::excerpt;
use crate::json::model::Rule;
use crate::json::value::Kind;
use crate::limits::MAX_REASONS;

const MAX_SHOWN_SEGMENTS: usize = 16;

pub(super) type Proof<'a> = Result<(), Failure<'a>>;

#[derive(Clone, Copy)]
pub(super) enum Segment<'a> {
    Property(&'a str),
    Pattern(&'a str),
    /// `None` stands for the items that no tuple lists.
    Item(Option<usize>),
}

/// What the reader may reject.
#[derive(Clone, Copy)]
pub(super) enum Problem<'a> {
    /// Any value at this path.
    Forbidden,
    Type(Kind),
    Value(&'a str),
    Required,
    /// The reader constrains a property that the writer allows without declaring it.
    OpenModel,
    /// Only the writer allows properties that it does not declare.
    ClosedModel,
    /// The reader's rule, and the writer's rule with the same keyword.
    Constraint(&'a Rule, Option<&'a Rule>),
    NoAlternative(&'a Rule),
    /// Two branches of `oneOf`, counted from 1.
    Overlap(usize, usize),
    Undecidable(&'a Rule),
}

/// Problems with their paths. A path lists its innermost segment first.
#[derive(Clone, Default)]
pub(super) struct Failure<'a>(Vec<(Vec<Segment<'a>>, Problem<'a>)>);

impl<'a> From<Problem<'a>> for Failure<'a> {
    fn from(problem: Problem<'a>) -> Self {
        Self(vec![(Vec::new(), problem)])
    }
}

impl<'a> Failure<'a> {
    /// Collects the problems of one part of a conjunction. Fails once there are enough to report.
    pub(super) fn add(&mut self, proof: Proof<'a>) -> Proof<'a> {
        self.0.extend(proof.err().unwrap_or_default().0);
        self.0.truncate(MAX_REASONS);
        if self.count() < MAX_REASONS { Ok(()) } else { Err(std::mem::take(self)) }
    }

    pub(super) fn finish(self) -> Proof<'a> {
        if self.0.is_empty() { Ok(()) } else { Err(self) }
    }

    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    pub(super) fn cost(&self) -> usize {
        self.0.iter().map(|(path, _)| 1 + path.len() / 2).sum()
    }

    pub(super) fn within(mut self, segment: Segment<'a>) -> Self {
        self.0.iter_mut().for_each(|(path, _)| path.push(segment));
        self
    }

    pub(super) fn rejects_kind(&self) -> bool {
        self.0.iter().any(|(path, problem)| {
            path.is_empty() && matches!(problem, Problem::Type(_) | Problem::Forbidden)
        })
    }

    /// Names a rejected value, if that explains more than the failure does.
    pub(super) fn for_value(self, value: &'a str) -> Self {
        match self.0.first() {
            Some((_, Problem::Constraint(Rule::Enum(_), _) | Problem::NoAlternative(_))) => {
                Problem::Value(value).into()
            }
            _ => self,
        }
    }

    pub(super) fn report(self, check: &mut Check) {
        for (segments, problem) in self.0 {
            let mut path = String::from(if segments.len() > MAX_SHOWN_SEGMENTS { "(...)" } else { "" });
            for segment in segments.into_iter().take(MAX_SHOWN_SEGMENTS).rev() {
                let dot = if path.is_empty() { "" } else { "." };
                path += &match segment {
                    Segment::Property(name) => format!("{dot}{}", excerpt(name)),
                    Segment::Pattern(pattern) => format!("{dot}/{}/", excerpt(pattern)),
                    Segment::Item(Some(index)) => format!("[{index}]"),
                    Segment::Item(None) => "[]".to_owned(),
                };
            }
            let (reader, writer) =
                check.pick(("the new schema", "the old schema"), ("the old schema", "the new schema"));
            let (backward, forward) = problem.remedies();
            check.report(path, problem.describe(reader, writer), check.pick(backward, forward));
        }
    }
}

impl<'a> Problem<'a> {
    pub(super) fn constraint(rule: &'a Rule, case: &Case<'a>) -> Self {
        let counterpart = case.rules().find(|&fact| match (rule, fact) {
            (Rule::Bound(wanted), Rule::Bound(known)) => wanted.side == known.side,
            _ => discriminant(rule) == discriminant(fact),
        });
        Self::Constraint(rule, counterpart)
    }

    fn describe(self, reader: &str, writer: &str) -> String {
        match self {
            Self::Forbidden => format!("{writer} allows a value here, and {reader} does not"),
            Self::Type(kind) => format!("{writer} allows the type {}, and {reader} does not", kind.name()),
            Self::Value(value) => {
                format!("{writer} allows the value {}, and {reader} does not", excerpt(value))
            }
            Self::Required => format!("{reader} requires the property, and {writer} does not"),
            Self::OpenModel => format!(
                "only {reader} declares the property, and {writer} allows any value for it (an open content model)"
            ),
            Self::ClosedModel => format!("{writer} allows additional properties, and {reader} does not"),
            Self::Constraint(rule, None) => format!("only {reader} has {rule}"),
            Self::Constraint(rule, Some(known)) => {
                format!("{rule} in {reader} may reject values that {known} in {writer} allows")
            }
            Self::NoAlternative(rule) => {
                format!("{writer} allows values that match no alternative of {rule} in {reader}")
            }
            Self::Overlap(first, second) => {
                format!("a value may match both alternatives {first} and {second} of `oneOf` in {reader}")
            }
            Self::Undecidable(rule) => format!("the effect of {rule} in {reader} cannot be determined"),
        }
    }

    /// Returns the advice for a new reader, and for a new writer.
    fn remedies(self) -> (&'static str, &'static str) {
        match self {
            Self::Forbidden => ("keep its definition", "remove it, or use the level BACKWARD"),
            Self::Type(_) => ("keep allowing that type", "do not allow that type"),
            Self::Value(_) => ("keep allowing that value", "do not allow that value"),
            Self::Required => ("make it optional", "keep it required"),
            Self::OpenModel => (
                "declare it as {}, or use the level FORWARD (BACKWARD needs `additionalProperties: false` in the old schema)",
                "keep the property, or set `additionalProperties: false`",
            ),
            Self::ClosedModel => {
                ("keep allowing them", "set `additionalProperties: false`, and add no pattern")
            }
            Self::Constraint(_, None) => ("remove that constraint", "keep that constraint"),
            Self::Constraint(..) => ("keep the old constraint, or remove it", "keep the old constraint"),
            Self::NoAlternative(_) => ("add an alternative for them", "allow only the old alternatives"),
            Self::Overlap(..) => (
                "use `anyOf`, or require a property with a different `const` in each",
                "keep both alternatives unchanged",
            ),
            Self::Undecidable(_) => ("remove that keyword, or use the level NONE", "use the level NONE"),
        }
    }
}
