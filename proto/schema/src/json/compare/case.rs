//! A set of the writer's values, described by the rules that all of them satisfy.

use std::collections::HashSet;

use crate::json::budget::Budget;
use crate::json::model::{ANY, Bound, Items, NOTHING, Properties, Rule, Side, Subschema};
use crate::json::value::Kind;

/// A rule, and the subschema that has it.
pub(super) type Fact<'a> = (Subschema<'a>, &'a Rule);

/// The values of one kind that match every member and no excluded subschema.
#[derive(Clone)]
pub(super) struct Case<'a> {
    pub(super) kind: Kind,
    /// Includes the targets of `allOf` and `$ref`.
    pub(super) members: Vec<Subschema<'a>>,
    pub(super) excluded: Vec<Subschema<'a>>,
    /// The members' rules that apply to the kind.
    pub(super) facts: Vec<Fact<'a>>,
    /// The `anyOf`, `oneOf` and `if` facts whose branch is not yet chosen.
    pub(super) alternatives: Vec<Fact<'a>>,
}

impl<'a> Case<'a> {
    pub(super) fn new(kind: Kind) -> Self {
        Self { kind, members: Vec::new(), excluded: Vec::new(), facts: Vec::new(), alternatives: Vec::new() }
    }

    /// Returns the steps that a scan or a copy costs.
    pub(super) fn cost(&self) -> usize {
        1 + (self.members.len() + self.facts.len()) / 4 + self.excluded.len() / 32
    }

    /// Narrows the case. Returns `None` if a member rejects the kind, or the budget is exhausted.
    pub(super) fn with(
        &self,
        members: &[Subschema<'a>],
        excluded: &[Subschema<'a>],
        budget: &mut Budget<'a>,
    ) -> Option<Self> {
        budget.spend(self.cost() + members.len() + excluded.len() / 32).then_some(())?;
        let mut case = self.clone();
        case.excluded.extend(excluded);
        let mut seen = self.members.iter().map(|member| member.key()).collect::<HashSet<_>>();
        let mut pending = members.to_vec();
        while let Some(member) = pending.pop() {
            if member.id == ANY || !seen.insert(member.key()) {
                continue;
            }
            budget.spend(member.rules().len()).then_some(())?;
            case.members.push(member);
            for rule in member.rules().iter().filter(|rule| rule.applies_to(self.kind)) {
                match rule {
                    Rule::Type(kinds) if !kinds.contains(&self.kind) => return None,
                    Rule::Type(_) => continue,
                    Rule::AllOf(ids) => {
                        budget.spend(ids.len());
                        pending.extend(ids.iter().map(|&id| member.child(id)));
                        continue;
                    }
                    Rule::Not(id) => case.excluded.push(member.child(*id)),
                    Rule::AnyOf(_) | Rule::OneOf(_) | Rule::If { .. } => {
                        case.alternatives.push((member, rule))
                    }
                    _ => {}
                }
                case.facts.push((member, rule));
            }
        }
        Some(case)
    }

    pub(super) fn rules(&self) -> impl Iterator<Item = &'a Rule> {
        self.facts.iter().map(|&(_, rule)| rule)
    }

    /// Returns a finite superset of the values, if one is known.
    pub(super) fn values(&self, budget: &mut Budget<'a>) -> Option<Vec<&'a str>> {
        let listed =
            self.rules().find_map(|rule| if let Rule::Enum(values) = rule { Some(values) } else { None });
        match (listed, self.kind) {
            (Some(values), _) => {
                budget.spend(values.len() / 4);
                Some(
                    values
                        .iter()
                        .filter(|&(_, &kind)| kind == self.kind)
                        .map(|(text, _)| text.as_str())
                        .collect(),
                )
            }
            (None, Kind::Null) => Some(vec!["null"]),
            (None, Kind::Boolean) => Some(vec!["false", "true"]),
            (None, _) => None,
        }
    }

    /// Returns the tightest known bound on the number, or on the value's size.
    pub(super) fn bound(&self, side: Side) -> Option<Bound> {
        let size = |count: usize| Bound { kind: self.kind, side, limit: count.into(), exclusive: false };
        let bounds = self.rules().filter_map(|rule| match (rule, side) {
            (Rule::Bound(bound), _) if bound.side == side => Some(bound.tightened(self.kind)),
            (Rule::Required(names), Side::Lower) => Some(size(names.len())),
            (Rule::Contains { min, .. }, Side::Lower) => Some(size(*min)),
            (Rule::Items(Items { prefix, rest: Some(NOTHING) }), Side::Upper) => Some(size(prefix.len())),
            (Rule::Properties(Properties { named, patterns, additional: Some(NOTHING) }), Side::Upper) => {
                patterns.is_empty().then(|| size(named.len()))
            }
            _ => None,
        });
        let zero = (side == Side::Lower && !self.kind.is_number()).then(|| size(0));
        bounds.chain(zero).reduce(|best, next| if best.implies(&next) { best } else { next })
    }

    /// Returns whether the value may have `size` or more items or properties.
    pub(super) fn may_reach(&self, size: usize) -> bool {
        self.bound(Side::Upper).is_none_or(|bound| bound.admits(&size.into()))
    }

    pub(super) fn required(&self) -> impl Iterator<Item = &'a String> {
        self.rules()
            .filter_map(|rule| if let Rule::Required(names) = rule { Some(names) } else { None })
            .flatten()
    }

    pub(super) fn properties(&self) -> impl Iterator<Item = (Subschema<'a>, &'a Properties)> {
        self.facts.iter().filter_map(|&(owner, rule)| match rule {
            Rule::Properties(properties) => Some((owner, properties)),
            _ => None,
        })
    }

    pub(super) fn items(&self) -> impl Iterator<Item = (Subschema<'a>, &'a Items)> {
        self.facts.iter().filter_map(|&(owner, rule)| match rule {
            Rule::Items(items) => Some((owner, items)),
            _ => None,
        })
    }

    /// Returns the subschemas that certainly apply to a property.
    pub(super) fn property(&self, name: &str, budget: &mut Budget<'a>) -> Vec<Subschema<'a>> {
        budget.spend(self.facts.len() / 4);
        let mut schemas = Vec::new();
        for (owner, properties) in self.properties() {
            let selected = properties.select(name, budget).into_iter();
            schemas.extend(selected.filter(|&(_, certain)| certain).map(|(id, _)| owner.child(id)));
        }
        schemas
    }
}
