//! Structural equality of subschemas (bisimulation). It lets an unchanged part pass, whatever keywords it uses.

use std::collections::HashSet;

use super::Prover;
use super::case::Fact;
use crate::json::model::{Rule, Subschema};

impl<'a> Prover<'a> {
    /// Searches breadth-first, because references can form chains of any length.
    pub(super) fn equal(&mut self, left: Subschema<'a>, right: Subschema<'a>) -> bool {
        if !self.budget.spend(1) {
            return false;
        }
        if let Some(&known) = self.equal.get(&(left.key(), right.key())) {
            return known;
        }
        // Each pair has the index of the pair that led to it.
        let mut pairs = vec![(left, right, usize::MAX)];
        let mut assumed = HashSet::new();
        let mut index = 0;
        while let Some(&(left, right, _)) = pairs.get(index) {
            let key = (left.key(), right.key());
            let mut is_equal = self.equal.get(&key).copied();
            if is_equal.is_none() && assumed.insert(key) {
                let children = self.child_pairs(left, right);
                is_equal = Some(children.is_some());
                pairs.extend(children.into_iter().flatten().map(|(left, right)| (left, right, index)));
            }
            if is_equal == Some(false) {
                while let Some(&(left, right, parent)) = pairs.get(index) {
                    self.equal.insert((left.key(), right.key()), false);
                    index = parent;
                }
                return false;
            }
            index += 1;
        }
        self.equal.extend(assumed.into_iter().map(|key| (key, true)));
        true
    }

    /// Returns the pairs on which equality depends, or `None` if the subschemas themselves differ.
    fn child_pairs(
        &mut self,
        left: Subschema<'a>,
        right: Subschema<'a>,
    ) -> Option<Vec<(Subschema<'a>, Subschema<'a>)>> {
        self.budget.spend(1).then_some(())?;
        match (alias(left), alias(right)) {
            (None, None) => {}
            (first, second) => return Some(vec![(first.unwrap_or(left), second.unwrap_or(right))]),
        }
        let children = |schema: Subschema<'a>| {
            schema.rules().iter().flat_map(Rule::children).map(move |id| schema.child(id))
        };
        let is_alike = left.rules().len() == right.rules().len()
            && self.budget.spend(left.cost() / 2)
            && left.rules().iter().zip(right.rules()).all(|(left, right)| same_shape(left, right));
        is_alike.then(|| children(left).zip(children(right)).collect())
    }

    pub(super) fn equal_rules(&mut self, left: Fact<'a>, right: Fact<'a>) -> bool {
        let (left, first) = left;
        let (right, second) = right;
        std::mem::discriminant(first) == std::mem::discriminant(second)
            && self.budget.spend(first.cost())
            && same_shape(first, second)
            && std::iter::zip(first.children(), second.children())
                .all(|(a, b)| self.equal(left.child(a), right.child(b)))
    }
}

/// Returns the target of a subschema that is only a reference.
fn alias(schema: Subschema<'_>) -> Option<Subschema<'_>> {
    let [Rule::AllOf(ids)] = schema.rules() else { return None };
    let &[id] = ids.as_slice() else { return None };
    Some(schema.child(id))
}

/// Compares two rules apart from their subschemas.
fn same_shape(left: &Rule, right: &Rule) -> bool {
    match (left, right) {
        (Rule::Properties(a), Rule::Properties(b)) => {
            a.named.keys().eq(b.named.keys())
                && a.patterns.keys().eq(b.patterns.keys())
                && a.additional.is_some() == b.additional.is_some()
        }
        (Rule::Items(a), Rule::Items(b)) => {
            a.prefix.len() == b.prefix.len() && a.rest.is_some() == b.rest.is_some()
        }
        (Rule::Contains { min, max, .. }, Rule::Contains { min: low, max: high, .. }) => {
            (min, max) == (low, high)
        }
        (Rule::AllOf(a), Rule::AllOf(b))
        | (Rule::AnyOf(a), Rule::AnyOf(b))
        | (Rule::OneOf(a), Rule::OneOf(b)) => a.len() == b.len(),
        (Rule::PropertyNames(_), Rule::PropertyNames(_))
        | (Rule::Not(_), Rule::Not(_))
        | (Rule::If { .. }, Rule::If { .. }) => true,
        (Rule::Unevaluated(a, _), Rule::Unevaluated(b, _)) => a == b,
        (Rule::DynamicReference, _) => false,
        _ => left == right,
    }
}
