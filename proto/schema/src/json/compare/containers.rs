//! Derives the reader's rules for objects and arrays.

use std::collections::BTreeSet;

use super::Prover;
use super::case::Case;
use super::reason::{Failure, Problem, Proof, Segment};
use crate::json::budget::text_cost;
use crate::json::model::{ANY, Items, NOTHING, Properties, Rule, Subschema};
use crate::json::validate::{Validity, validate};
use crate::json::value::{Kind, string};

impl<'a> Prover<'a> {
    pub(super) fn required(&mut self, names: &'a BTreeSet<String>, case: &Case<'a>) -> Proof<'a> {
        let mut failure = Failure::default();
        for name in names {
            self.spend(case.cost() * text_cost(name))?;
            if !case.rules().any(|rule| matches!(rule, Rule::Required(known) if known.contains(name))) {
                failure.add(Err(Failure::from(Problem::Required).within(Segment::Property(name))))?;
            }
        }
        failure.finish()
    }

    pub(super) fn properties(
        &mut self,
        reader: Subschema<'a>,
        wanted: &'a Properties,
        case: &Case<'a>,
    ) -> Proof<'a> {
        if !case.may_reach(1) {
            return Ok(());
        }
        let mut names = wanted.named.keys().collect::<BTreeSet<_>>();
        if wanted.additional.is_some() || !wanted.patterns.is_empty() {
            for name in case.properties().flat_map(|(_, known)| known.named.keys()) {
                self.spend(text_cost(name))?;
                names.insert(name);
            }
        }
        let mut failure = Failure::default();
        for name in names {
            let writers = case.property(name, &mut self.budget);
            for (id, _) in wanted.select(name, &mut self.budget) {
                let Err(mut cause) = self.includes(reader.child(id), &writers) else { continue };
                let is_declared = case.properties().any(|(_, known)| known.named.contains_key(name));
                if id != NOTHING && !is_declared && writers.iter().all(|writer| writer.id == ANY) {
                    cause = Problem::OpenModel.into();
                }
                failure.add(Err(cause.within(Segment::Property(name))))?;
            }
        }
        let patterns = wanted.patterns.iter().map(|(pattern, &id)| (Some(pattern.as_str()), id));
        for (pattern, id) in patterns.chain(wanted.additional.map(|id| (None, id))) {
            let proof = self.unnamed_properties(reader.child(id), pattern, wanted, case);
            failure.add(proof.map_err(|cause| match (pattern, id) {
                (None, NOTHING) => Problem::ClosedModel.into(),
                _ => cause.within(pattern.map_or(Segment::Property("*"), Segment::Pattern)),
            }))?;
        }
        failure.finish()
    }

    /// Covers the properties that neither side names: those that match the reader's `pattern`, or without one,
    /// the reader's additional properties. Any two different patterns may overlap.
    fn unnamed_properties(
        &mut self,
        reader: Subschema<'a>,
        pattern: Option<&str>,
        wanted: &Properties,
        case: &Case<'a>,
    ) -> Proof<'a> {
        self.spend(case.cost())?;
        let mut proof = None;
        for (owner, known) in case.properties() {
            let sources = match pattern.and_then(|pattern| known.patterns.get(pattern)) {
                Some(&id) => vec![id],
                None => {
                    self.spend(known.patterns.keys().map(|other| text_cost(other)).sum())?;
                    let others = known
                        .patterns
                        .iter()
                        .filter(|&(other, _)| pattern.is_some() || !wanted.patterns.contains_key(other));
                    others.map(|(_, &id)| id).chain([known.additional.unwrap_or(ANY)]).collect()
                }
            };
            match sources.into_iter().try_for_each(|id| self.includes(reader, &[owner.child(id)])) {
                Ok(()) => return Ok(()),
                failed => proof = Some(failed),
            }
        }
        proof.unwrap_or_else(|| self.includes(reader, &[]))
    }

    pub(super) fn property_names(&mut self, reader: Subschema<'a>, case: &Case<'a>) -> bool {
        let mut writers = Vec::new();
        for &(owner, fact) in &case.facts {
            match fact {
                Rule::PropertyNames(id) => writers.push(owner.child(*id)),
                Rule::Properties(Properties { named, patterns, additional: Some(NOTHING) }) => {
                    let is_valid = |name: &String| {
                        validate(reader, &string(name), &mut self.budget) == Ok(Validity::Valid)
                    };
                    if patterns.is_empty() && named.keys().all(is_valid) {
                        return true;
                    }
                }
                _ => {}
            }
        }
        self.prove_with(reader, &Case::new(Kind::String), &writers, &[]).is_ok()
    }

    pub(super) fn items(&mut self, reader: Subschema<'a>, wanted: &Items, case: &Case<'a>) -> Proof<'a> {
        let listed = case.items().map(|(_, known)| known.prefix.len()).fold(wanted.prefix.len(), usize::max);
        let mut failure = Failure::default();
        // The last index stands for all later ones.
        for index in (0..=listed).take_while(|index| case.may_reach(index + 1)) {
            self.spend(case.cost())?;
            let writers = case.items().map(|(owner, known)| owner.child(known.at(index))).collect::<Vec<_>>();
            let proof = self.includes(reader.child(wanted.at(index)), &writers);
            failure
                .add(proof.map_err(|cause| cause.within(Segment::Item((index < listed).then_some(index)))))?;
        }
        failure.finish()
    }

    pub(super) fn contains(
        &mut self,
        reader: Subschema<'a>,
        min: usize,
        max: usize,
        case: &Case<'a>,
    ) -> bool {
        let mut has_enough = min == 0;
        let mut has_no_excess = max.checked_add(1).is_none_or(|excess| !case.may_reach(excess));
        for &(owner, fact) in &case.facts {
            if let Rule::Contains { schema, min: low, max: high } = *fact {
                let writer = owner.child(schema);
                has_enough = has_enough || (low >= min && self.includes(reader, &[writer]).is_ok());
                has_no_excess = has_no_excess || (high <= max && self.includes(writer, &[reader]).is_ok());
            }
        }
        has_enough && has_no_excess
    }
}
