//! Proves that a reader's schema accepts every value that a writer's schema accepts.
//!
//! The procedure is sound but incomplete: a failure means that it found no proof. It divides the writer's values
//! into [`Case`]s, first by kind and then, only if needed, by the writer's alternatives. Each case must imply each
//! of the reader's rules, or have no values.
//!
//! A goal that recurs at a property or an item is assumed to hold, which is induction on the value's size.

mod case;
mod containers;
mod equality;
mod reason;
mod rules;

use std::collections::HashMap;

use self::case::Case;
use self::reason::{Failure, Problem, Proof};
use super::budget::Budget;
use super::model::{ANY, Key, NOTHING, Rule, Side, Subschema};
use super::validate::{Validity, validate};
use super::value::Kind;
use crate::compatibility::Check;
use crate::document;
use crate::limits::MAX_STEPS;

pub(super) fn check_reads(reader: Subschema<'_>, writer: Subschema<'_>, check: &mut Check) {
    let mut prover = Prover {
        budget: Budget::new(MAX_STEPS),
        goals: HashMap::new(),
        trail: Vec::new(),
        equal: HashMap::new(),
    };
    let proof = prover.includes(reader, &[writer]);
    if prover.budget.is_exhausted() {
        check.spend(usize::MAX);
    } else if let Err(failure) = proof {
        failure.report(check);
    }
}

/// A reader, and the subschemas whose intersection it must accept.
type Goal = (Key, Vec<Key>);

/// Once the budget is exhausted, the methods return quickly and their results have no meaning.
struct Prover<'a> {
    budget: Budget<'a>,
    goals: HashMap<Goal, Proof<'a>>,
    /// The goals that are proved or assumed, in the order of their start.
    trail: Vec<Goal>,
    equal: HashMap<(Key, Key), bool>,
}

impl<'a> Prover<'a> {
    fn spend(&mut self, steps: usize) -> Proof<'a> {
        if self.budget.spend(steps) { Ok(()) } else { Err(Problem::Forbidden.into()) }
    }

    fn nested(&mut self, step: impl FnOnce(&mut Self) -> Proof<'a>) -> Proof<'a> {
        if !self.budget.enter() {
            return self.spend(1);
        }
        let proof = step(self);
        self.budget.leave();
        if let Err(failure) = &proof {
            self.budget.spend(failure.cost());
        }
        proof
    }

    /// Proves that `reader` accepts the values that all `writers` accept. Except at the root, these values must
    /// be parts of the caller's values, or the induction would be circular.
    fn includes(&mut self, reader: Subschema<'a>, writers: &[Subschema<'a>]) -> Proof<'a> {
        self.spend(1 + writers.len())?;
        if reader.id == ANY
            || writers.iter().any(|&writer| writer.id == NOTHING || self.equal(reader, writer))
        {
            return Ok(());
        }
        let mut keys = writers.iter().map(|writer| writer.key()).collect::<Vec<_>>();
        keys.sort_unstable();
        keys.dedup();
        let goal = (reader.key(), keys);
        if let Some(proof) = self.goals.get(&goal) {
            self.budget.spend(proof.as_ref().err().map_or(0, Failure::cost));
            return proof.clone();
        }
        let start = self.trail.len();
        self.trail.push(goal.clone());
        self.goals.insert(goal.clone(), Ok(()));
        let proof = self.includes_each_kind(reader, writers);
        if proof.is_err() {
            // The proofs since the start may rest on this goal.
            for dependent in self.trail.drain(start..) {
                self.goals.remove(&dependent);
            }
            self.goals.insert(goal, proof.clone());
        }
        proof
    }

    fn includes_each_kind(&mut self, reader: Subschema<'a>, writers: &[Subschema<'a>]) -> Proof<'a> {
        for kind in Kind::ALL {
            if let Some(case) = Case::new(kind).with(writers, &[], &mut self.budget) {
                self.prove(reader, &case)?;
            }
        }
        Ok(())
    }

    /// Proves that `reader` accepts the values of `case`, by every available method.
    fn prove(&mut self, reader: Subschema<'a>, case: &Case<'a>) -> Proof<'a> {
        let Err(failure) = self.implies(reader, case) else { return Ok(()) };
        self.spend(case.cost())?;
        if let Some(values) = case.values(&mut self.budget) {
            return match values.into_iter().find(|value| !self.transfers(value, reader, case)) {
                Some(value) => Err(failure.for_value(value)),
                None => Ok(()),
            };
        }
        if self.nested(|this| this.refute(reader.child(NOTHING), case)).is_ok() {
            return Ok(());
        }
        self.nested(|this| this.split(reader, case).unwrap_or(Err(failure)))
    }

    /// Like `prove`, for the values that also match all of `members` and none of `excluded`.
    fn prove_with(
        &mut self,
        reader: Subschema<'a>,
        case: &Case<'a>,
        members: &[Subschema<'a>],
        excluded: &[Subschema<'a>],
    ) -> Proof<'a> {
        self.spend(1)?;
        case.with(members, excluded, &mut self.budget).map_or(Ok(()), |case| self.prove(reader, &case))
    }

    fn is_disjoint(&mut self, schema: Subschema<'a>, case: &Case<'a>) -> bool {
        self.prove_with(schema.child(NOTHING), case, &[schema], &[]).is_ok()
    }

    /// Returns whether `reader` accepts a value, or `case` does not contain it.
    fn transfers(&mut self, literal: &str, reader: Subschema<'a>, case: &Case<'a>) -> bool {
        let (true, Ok(value)) = (self.budget.spend(literal.len() / 4), document::parse(literal)) else {
            return false;
        };
        let mut test = |schema| validate(schema, &value, &mut self.budget);
        test(reader) == Ok(Validity::Valid)
            || case.members.iter().any(|&member| test(member).is_err())
            || case.excluded.iter().any(|&excluded| test(excluded) == Ok(Validity::Valid))
    }

    /// Proves that `case` has no values.
    fn refute(&mut self, nothing: Subschema<'a>, case: &Case<'a>) -> Proof<'a> {
        if let (Some(lower), Some(upper)) = (case.bound(Side::Lower), case.bound(Side::Upper))
            && !(lower.admits(&upper.limit) && upper.admits(&lower.limit))
        {
            return Ok(());
        }
        if case.kind == Kind::Fraction
            && case.rules().any(|rule| matches!(rule, Rule::MultipleOf(step) if step.is_integer()))
        {
            return Ok(());
        }
        for name in case.required() {
            self.spend(super::budget::text_cost(name))?;
            let schemas = case.property(name, &mut self.budget);
            if self.includes(nothing, &schemas).is_ok() {
                return Ok(());
            }
        }
        // Without the exclusions and alternatives, the nested proofs cannot return to this one.
        let plain = Case { excluded: Vec::new(), alternatives: Vec::new(), ..case.clone() };
        let is_excluded = case.excluded.iter().any(|&excluded| self.implies(excluded, &plain).is_ok());
        if is_excluded { Ok(()) } else { Err(Problem::Forbidden.into()) }
    }

    /// Proves each branch of the case's latest alternative. Returns `None` if it has none.
    fn split(&mut self, reader: Subschema<'a>, case: &Case<'a>) -> Option<Proof<'a>> {
        let mut rest = case.clone();
        let (owner, rule) = rest.alternatives.pop()?;
        let branches = rule.children().into_iter().map(|id| owner.child(id)).collect::<Vec<_>>();
        if let (Rule::If { .. }, &[condition, then, otherwise]) = (rule, branches.as_slice()) {
            let first = self.prove_with(reader, &rest, &[condition, then], &[]);
            return Some(first.and_then(|()| self.prove_with(reader, &rest, &[otherwise], &[condition])));
        }
        Some(branches.iter().enumerate().try_for_each(|(index, &branch)| {
            let mut others = Vec::new();
            if matches!(rule, Rule::OneOf(_)) {
                others.clone_from(&branches);
                others.remove(index);
            }
            self.prove_with(reader, &rest, &[branch], &others)
        }))
    }
}
