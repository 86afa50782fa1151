//! Validates a value. Some rules cannot be evaluated, so the logic has three values.

use std::collections::BTreeSet;

use super::budget::{Budget, text_cost};
use super::model::{Id, NOTHING, Properties, Rule, Subschema};
use super::number::Number;
use super::value::{Kind, literal, members, string, type_names};
use crate::RecordError;
use crate::document::{Node, Value};
use crate::error::excerpt;

/// The result for a value that is not known to be invalid. A conjunction is the minimum of its parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Validity {
    Unknown,
    Valid,
}

use Validity::{Unknown, Valid};

type Outcome = Result<Validity, RecordError>;

pub(super) fn validate<'a>(schema: Subschema<'a>, node: &Node, budget: &mut Budget<'a>) -> Outcome {
    if schema.id == NOTHING {
        return Err(RecordError::new("the schema allows no value here"));
    }
    if !budget.enter() {
        return Ok(Unknown);
    }
    let cost = match &node.value {
        Value::String(text) | Value::Number(text) => text_cost(text),
        Value::Array(items) => 1 + items.len(),
        Value::Object(members) => 1 + members.iter().map(|(name, _)| text_cost(name)).sum::<usize>(),
        Value::Null | Value::Bool(_) => 1,
    };
    let outcome = if budget.spend(cost + schema.rules().len()) {
        let kind = Kind::of(node);
        all(schema.rules().iter().filter(|rule| rule.applies_to(kind)), |rule| {
            apply(schema, rule, node, budget)
        })
    } else {
        Ok(Unknown)
    };
    budget.leave();
    outcome
}

fn all<T>(parts: impl IntoIterator<Item = T>, mut test: impl FnMut(T) -> Outcome) -> Outcome {
    let mut validity = Valid;
    for part in parts {
        validity = validity.min(test(part)?);
    }
    Ok(validity)
}

fn decide(rule: &Rule, holds: Option<bool>) -> Outcome {
    match holds {
        Some(true) => Ok(Valid),
        Some(false) => Err(RecordError::new(format!("the value violates {rule}"))),
        None => Ok(Unknown),
    }
}

fn apply<'a>(schema: Subschema<'a>, rule: &'a Rule, node: &Node, budget: &mut Budget<'a>) -> Outcome {
    if budget.is_exhausted() {
        return Ok(Unknown);
    }
    let mut test = |id: Id, node: &Node| {
        budget.spend(1);
        validate(schema.child(id), node, budget)
    };
    match (rule, &node.value) {
        (Rule::Properties(properties), _) => validate_members(schema, properties, node, budget),
        (Rule::PropertyNames(id), Value::Object(members)) => all(members.iter(), |(name, _)| {
            test(*id, &string(name))
                .or(Err(RecordError::new("the name violates `propertyNames`").in_field(name)))
        }),
        (Rule::Items(schemas), Value::Array(items)) => all(items.iter().enumerate(), |(index, item)| {
            test(schemas.at(index), item).map_err(|error| error.in_item(index))
        }),
        (Rule::Contains { schema: id, min, max }, Value::Array(items)) => {
            count(rule, *min, *max, &mut items.iter().map(|item| test(*id, item)))
        }
        (Rule::AllOf(ids), _) => all(ids, |&id| test(id, node)),
        (Rule::AnyOf(ids), _) => count(rule, 1, usize::MAX, &mut ids.iter().map(|&id| test(id, node))),
        (Rule::OneOf(ids), _) => count(rule, 1, 1, &mut ids.iter().map(|&id| test(id, node))),
        (Rule::Not(id), _) => count(rule, 0, 0, &mut std::iter::once(test(*id, node))),
        (Rule::If { condition, then, otherwise }, _) => match test(*condition, node) {
            Ok(Valid) => test(*then, node),
            Ok(Unknown) => Ok(Unknown),
            Err(_) => test(*otherwise, node),
        },
        _ => assertion(rule, node, budget),
    }
}

/// Requires between `min` and `max` valid outcomes.
fn count(rule: &Rule, min: usize, max: usize, outcomes: &mut dyn Iterator<Item = Outcome>) -> Outcome {
    let mut certain = 0;
    let mut possible = 0;
    let mut nested = Vec::new();
    for outcome in outcomes {
        certain += usize::from(outcome == Ok(Valid));
        possible += usize::from(outcome.is_ok());
        if certain >= min && max == usize::MAX {
            return Ok(Valid);
        }
        if nested.len() < 2 {
            nested.extend(outcome.err().filter(|error| !error.path.is_empty()));
        }
    }
    match nested.as_slice() {
        // Only one alternative fits the value's type, as in an optional object, so its error is the useful one.
        [error] if possible < min && rule.is_in_place() => Err(error.clone()),
        _ if possible < min || certain > max => decide(rule, Some(false)),
        _ => Ok(if certain >= min && possible <= max { Valid } else { Unknown }),
    }
}

fn validate_members<'a>(
    schema: Subschema<'a>,
    properties: &'a Properties,
    node: &Node,
    budget: &mut Budget<'a>,
) -> Outcome {
    all(members(node), |(name, member)| {
        all(properties.select(name, budget), |(id, certain)| {
            match validate(schema.child(id), member, budget) {
                Err(_) if !certain => Ok(Unknown),
                Err(_) if id == NOTHING => {
                    Err(RecordError::new("the schema does not allow this property").in_field(name))
                }
                outcome => outcome.map_err(|error| error.in_field(name)),
            }
        })
    })
}

/// Applies a rule that has no subschemas.
fn assertion<'a>(rule: &'a Rule, node: &Node, budget: &mut Budget<'a>) -> Outcome {
    let mut charged_literal = |node| {
        let text = literal(node);
        budget.spend(text.len() / 4);
        text
    };
    let holds = match (rule, &node.value) {
        (Rule::Type(kinds), _) if !kinds.contains(&Kind::of(node)) => {
            return Err(RecordError::new(format!(
                "expected {}, found {}",
                type_names(kinds),
                Kind::of(node).name()
            )));
        }
        (Rule::Enum(values), _) if !values.contains_key(&charged_literal(node)) => {
            let shown = values.keys().take(8).map(|value| excerpt(value)).collect::<Vec<_>>();
            let more = if shown.len() < values.len() { ", ..." } else { "" };
            return Err(RecordError::new(format!("expected one of {}{more}", shown.join(", "))));
        }
        (Rule::Type(_) | Rule::Enum(_), _) => Some(true),
        (Rule::Required(names), _) => {
            let present = members(node);
            let missing = names.iter().find(|name| !present.contains_key(name.as_str()));
            return missing
                .map_or(Ok(Valid), |name| Err(RecordError::new("the property is required").in_field(name)));
        }
        (Rule::Bound(bound), Value::Number(text)) => Some(bound.admits(&Number::new(text))),
        (Rule::Bound(bound), Value::String(text)) => Some(bound.admits(&text.chars().count().into())),
        (Rule::Bound(bound), Value::Array(items)) => Some(bound.admits(&items.len().into())),
        (Rule::Bound(bound), _) => Some(bound.admits(&members(node).len().into())),
        (Rule::MultipleOf(divisor), Value::Number(text)) => Number::new(text).is_multiple_of(divisor),
        (Rule::Pattern(pattern), Value::String(text)) => budget.matches(pattern, text),
        (Rule::UniqueItems, Value::Array(items)) => {
            let mut seen = BTreeSet::new();
            Some(items.iter().all(|item| seen.insert(charged_literal(item))))
        }
        _ => None,
    };
    decide(rule, holds)
}
