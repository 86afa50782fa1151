//! Derives each of the reader's rules from a case's facts.

use super::Prover;
use super::case::Case;
use super::reason::{Failure, Problem, Proof};
use crate::json::model::{ANY, Id, NOTHING, Rule, Subschema};
use crate::json::number::Number;
use crate::json::value::Kind;

impl<'a> Prover<'a> {
    /// Proves the reader's rules one by one. The caller divides the case if that fails.
    pub(super) fn implies(&mut self, reader: Subschema<'a>, case: &Case<'a>) -> Proof<'a> {
        self.nested(|this| {
            match reader.rules().first() {
                _ if reader.id == NOTHING => return Err(Problem::Forbidden.into()),
                Some(Rule::Type(kinds)) if !kinds.contains(&case.kind) => {
                    return Err(Problem::Type(case.kind).into());
                }
                _ => {}
            }
            if case.members.iter().any(|&member| this.equal(reader, member)) {
                return Ok(());
            }
            let mut failure = Failure::default();
            for rule in reader.rules().iter().filter(|rule| rule.applies_to(case.kind)) {
                this.spend(case.cost())?;
                // The meaning of an "unevaluated" keyword depends on its neighbours.
                let is_unchanged = !matches!(rule, Rule::Unevaluated(..))
                    && case.facts.iter().any(|&fact| this.equal_rules((reader, rule), fact));
                if !is_unchanged {
                    failure.add(this.implies_rule(reader, rule, case))?;
                }
            }
            failure.finish()
        })
    }

    fn implies_rule(&mut self, reader: Subschema<'a>, rule: &'a Rule, case: &Case<'a>) -> Proof<'a> {
        self.spend(rule.cost())?;
        let holds = match rule {
            Rule::Required(names) => return self.required(names, case),
            Rule::Properties(properties) => return self.properties(reader, properties, case),
            Rule::Items(items) => return self.items(reader, items, case),
            Rule::AllOf(ids) => {
                let mut failure = Failure::default();
                for &id in ids {
                    failure.add(self.implies(reader.child(id), case))?;
                }
                return failure.finish();
            }
            Rule::AnyOf(ids) => return self.choose(reader, rule, ids, case).map(drop),
            Rule::OneOf(ids) => return self.exactly_one(reader, rule, ids, case),
            Rule::If { condition, then, otherwise } => {
                return self.conditional([*condition, *then, *otherwise].map(|id| reader.child(id)), case);
            }
            Rule::Unevaluated(..) | Rule::DynamicReference => return Err(Problem::Undecidable(rule).into()),
            Rule::Type(kinds) => kinds.contains(&case.kind),
            Rule::Enum(accepted) => case
                .values(&mut self.budget)
                .is_some_and(|values| values.into_iter().all(|value| accepted.contains_key(value))),
            Rule::Bound(bound) => case.bound(bound.side).is_some_and(|known| known.implies(bound)),
            Rule::MultipleOf(divisor) => {
                let divides = |step: &Number| step.is_multiple_of(divisor) == Some(true);
                (case.kind == Kind::Integer && divides(&1.into()))
                    || case.rules().any(|fact| matches!(fact, Rule::MultipleOf(step) if divides(step)))
            }
            Rule::Pattern(_) | Rule::MetaSchema(_) => false,
            Rule::PropertyNames(id) => self.property_names(reader.child(*id), case),
            Rule::UniqueItems => !case.may_reach(2),
            Rule::Contains { schema, min, max } => self.contains(reader.child(*schema), *min, *max, case),
            Rule::Not(id) => self.is_disjoint(reader.child(*id), case),
        };
        if holds { Ok(()) } else { Err(Problem::constraint(rule, case).into()) }
    }

    /// Returns the index of a branch that accepts the whole case.
    fn choose(
        &mut self,
        reader: Subschema<'a>,
        rule: &'a Rule,
        ids: &[Id],
        case: &Case<'a>,
    ) -> Result<usize, Failure<'a>> {
        if let Some(&latest) = case.members.last()
            && let Some(index) = ids.iter().position(|&id| self.equal(reader.child(id), latest))
        {
            return Ok(index);
        }
        let mut candidates = Vec::new();
        for (index, &id) in ids.iter().enumerate() {
            self.spend(1)?;
            match self.implies(reader.child(id), case) {
                Ok(()) => return Ok(index),
                Err(failure) if failure.rejects_kind() => {}
                Err(failure) => candidates.push((reader.child(id), failure)),
            }
        }
        if candidates.is_empty() {
            return Err(Problem::Type(case.kind).into());
        }
        // The closest branch that shares values with the case is probably the one that the user changed.
        if candidates.len() > 1 && case.alternatives.is_empty() {
            candidates.retain(|&(branch, _)| !self.is_disjoint(branch, case));
        }
        let closest = candidates.into_iter().map(|(_, failure)| failure).min_by_key(Failure::count);
        Err(closest.unwrap_or_else(|| Problem::NoAlternative(rule).into()))
    }

    fn exactly_one(
        &mut self,
        reader: Subschema<'a>,
        rule: &'a Rule,
        ids: &[Id],
        case: &Case<'a>,
    ) -> Proof<'a> {
        let chosen = self.choose(reader, rule, ids, case)?;
        // The writer's `oneOf` excludes its other branches. They mostly keep their order, so each search
        // continues after the previous match.
        let mut next = 0;
        for (index, &id) in ids.iter().enumerate().filter(|&(index, _)| index != chosen) {
            self.spend(1)?;
            let branch = reader.child(id);
            let all = case.excluded.iter().enumerate();
            match all.clone().skip(next).chain(all.take(next)).find(|&(_, &other)| self.equal(branch, other))
            {
                Some((position, _)) => next = position + 1,
                None if self.is_disjoint(branch, case) => {}
                None => return Err(Problem::Overlap(chosen.min(index) + 1, chosen.max(index) + 1).into()),
            }
        }
        Ok(())
    }

    fn conditional(
        &mut self,
        [condition, then, otherwise]: [Subschema<'a>; 3],
        case: &Case<'a>,
    ) -> Proof<'a> {
        // Choosing the writer's matching branches here avoids a search through all its conditions.
        let mut if_true = vec![condition];
        let mut if_false = Vec::new();
        for &(owner, fact) in &case.facts {
            if let Rule::If { condition: known, then, otherwise } = fact
                && self.equal(condition, owner.child(*known))
            {
                if_true.push(owner.child(*then));
                if_false.push(owner.child(*otherwise));
            }
        }
        let case = Case { alternatives: Vec::new(), ..case.clone() };
        self.prove_with(then, &case, &if_true, &[])?;
        if otherwise.id == ANY { Ok(()) } else { self.prove_with(otherwise, &case, &if_false, &[condition]) }
    }
}
