//! Derives the [`Shape`] of a JSON Schema: the types of its top-level properties, through references and combinators.

use std::collections::BTreeSet;

use super::budget::Budget;
use super::model::{Id, Rule, Subschema};
use super::value::Kind as Type;
use crate::limits::MAX_STEPS;
use crate::shape::{Kind, Member, Shape};

pub(super) fn shape(root: Subschema<'_>) -> Shape {
    let mut budget = Budget::new(MAX_STEPS);
    let member = |name: &str| {
        let mut types = types(root, Some(name), &mut budget).filter(|_| !budget.is_exhausted())?;
        types.remove(&Type::Null);
        let kind = match Vec::from_iter(types).as_slice() {
            [] => return None,
            [Type::Boolean] => Kind::Boolean,
            [Type::Integer] => Kind::Long,
            [Type::Fraction] | [Type::Integer, Type::Fraction] => Kind::Double,
            _ => Kind::Json,
        };
        Some(Member { name: name.to_owned(), aliases: Vec::new(), kind })
    };
    Shape {
        root: Kind::Record(0),
        records: vec![property_names(root).into_iter().filter_map(member).collect()],
    }
}

fn property_names(root: Subschema<'_>) -> BTreeSet<&str> {
    let mut names = BTreeSet::new();
    let mut visited = BTreeSet::new();
    let mut pending = vec![root.id];
    while let Some(id) = pending.pop() {
        for rule in root.child(id).rules() {
            if let Rule::Properties(properties) = rule {
                names.extend(properties.named.keys().map(String::as_str));
            } else if rule.is_in_place() {
                pending.extend(rule.children().into_iter().filter(|child| visited.insert(*child)));
            }
        }
    }
    names
}

/// Returns the types that a subschema states for its value, or for one property of it. `None` means that it states none.
fn types(schema: Subschema<'_>, property: Option<&str>, budget: &mut Budget<'_>) -> Option<BTreeSet<Type>> {
    if !budget.spend(1 + schema.rules().len()) || !budget.enter() {
        return None;
    }
    let mut stated = Vec::new();
    for rule in schema.rules() {
        let mut child = |id: &Id| types(schema.child(*id), property, budget);
        match (rule, property) {
            (Rule::Type(types), None) => stated.push(types.iter().copied().collect()),
            (Rule::Enum(values), None) => {
                budget.spend(values.len());
                stated.push(values.values().copied().collect());
            }
            (Rule::Properties(properties), Some(name)) => {
                stated
                    .extend(properties.named.get(name).and_then(|id| types(schema.child(*id), None, budget)));
            }
            (Rule::AllOf(ids), _) => stated.extend(ids.iter().filter_map(child)),
            // An alternative that does not mention a property is usually a kind of record without it.
            (Rule::AnyOf(ids) | Rule::OneOf(ids), _) => {
                stated.extend(ids.iter().filter_map(child).reduce(|all, next| &all | &next));
            }
            (Rule::If { then, otherwise, .. }, _) => {
                stated.extend(child(then).zip(child(otherwise)).map(|(then, otherwise)| &then | &otherwise));
            }
            _ => {}
        }
    }
    budget.leave();
    stated.into_iter().reduce(|all, next| &all & &next)
}
