//! The compiled form of a schema: a graph of subschemas without annotations or differences between drafts.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::budget::{Budget, text_cost};
use super::number::Number;
use super::value::Kind;

/// An index into a [`Graph`].
pub(super) type Id = usize;
/// The subschema that accepts every value.
pub(super) const ANY: Id = 0;
/// The subschema that accepts no value.
pub(super) const NOTHING: Id = 1;

/// Each subschema is the conjunction of its rules. Every cycle passes through a property or an item.
pub(super) type Graph = [Vec<Rule>];

/// A subschema together with its graph.
#[derive(Clone, Copy)]
pub(super) struct Subschema<'a> {
    pub(super) graph: &'a Graph,
    pub(super) id: Id,
}

/// Identifies a subschema among all graphs.
pub(super) type Key = (*const Vec<Rule>, Id);

impl<'a> Subschema<'a> {
    pub(super) fn rules(self) -> &'a [Rule] {
        self.graph.get(self.id).map_or(&[], Vec::as_slice)
    }

    pub(super) fn child(self, id: Id) -> Self {
        Self { id, ..self }
    }

    pub(super) fn key(self) -> Key {
        (self.graph.as_ptr(), self.id)
    }

    pub(super) fn cost(self) -> usize {
        1 + self.rules().iter().map(Rule::cost).sum::<usize>()
    }
}

/// One keyword, or several that depend on each other.
#[derive(PartialEq)]
pub(super) enum Rule {
    Type(Vec<Kind>),
    /// `enum` or `const`, by [`literal`](super::value::literal).
    Enum(BTreeMap<String, Kind>),
    Bound(Bound),
    MultipleOf(Number),
    Pattern(String),
    Required(BTreeSet<String>),
    Properties(Properties),
    PropertyNames(Id),
    Items(Items),
    UniqueItems,
    Contains {
        schema: Id,
        min: usize,
        max: usize,
    },
    /// Also represents `$ref`.
    AllOf(Vec<Id>),
    AnyOf(Vec<Id>),
    OneOf(Vec<Id>),
    Not(Id),
    /// Also represents a property's dependencies.
    If {
        condition: Id,
        then: Id,
        otherwise: Id,
    },
    /// `unevaluatedProperties` or `unevaluatedItems`, where it depends on other subschemas. Never evaluated.
    Unevaluated(Kind, Id),
    /// A reference to a draft's meta-schema. Never evaluated.
    MetaSchema(String),
    /// A dynamic reference with several possible targets. Never evaluated.
    DynamicReference,
}

impl Rule {
    /// Returns `false` if the rule ignores values of this kind.
    pub(super) fn applies_to(&self, kind: Kind) -> bool {
        match self {
            Self::Bound(bound) if bound.kind.is_number() => kind.is_number(),
            Self::Bound(Bound { kind: own, .. }) | Self::Unevaluated(own, _) => kind == *own,
            Self::MultipleOf(_) => kind.is_number(),
            Self::Pattern(_) => kind == Kind::String,
            Self::Required(_) | Self::Properties(_) | Self::PropertyNames(_) => kind == Kind::Object,
            Self::Items(_) | Self::UniqueItems | Self::Contains { .. } => kind == Kind::Array,
            _ => true,
        }
    }

    /// Returns whether the rule's subschemas apply to the value itself, not to its parts.
    pub(super) fn is_in_place(&self) -> bool {
        matches!(self, Self::AllOf(_) | Self::AnyOf(_) | Self::OneOf(_) | Self::Not(_) | Self::If { .. })
    }

    pub(super) fn children(&self) -> Vec<Id> {
        match self {
            Self::Properties(Properties { named, patterns, additional }) => {
                named.values().chain(patterns.values()).chain(additional).copied().collect()
            }
            Self::Items(Items { prefix, rest }) => prefix.iter().chain(rest).copied().collect(),
            Self::AllOf(ids) | Self::AnyOf(ids) | Self::OneOf(ids) => ids.clone(),
            Self::PropertyNames(id) | Self::Contains { schema: id, .. } | Self::Not(id) => vec![*id],
            Self::Unevaluated(_, id) => vec![*id],
            Self::If { condition, then, otherwise } => vec![*condition, *then, *otherwise],
            _ => Vec::new(),
        }
    }

    /// Returns the steps that reading the whole rule costs.
    pub(super) fn cost(&self) -> usize {
        1 + match self {
            Self::Enum(values) => values.keys().map(|value| text_cost(value)).sum(),
            Self::Required(names) => names.iter().map(|name| text_cost(name)).sum(),
            Self::Properties(all) => {
                all.named.keys().chain(all.patterns.keys()).map(|key| text_cost(key)).sum()
            }
            Self::Pattern(text) | Self::MetaSchema(text) => text_cost(text),
            Self::Items(items) => items.prefix.len(),
            Self::AllOf(ids) | Self::AnyOf(ids) | Self::OneOf(ids) => ids.len(),
            _ => 0,
        }
    }
}

/// Names the rule in a message.
impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keyword = match self {
            Self::Bound(bound) => return bound.fmt(f),
            Self::MultipleOf(divisor) => return write!(f, "`multipleOf: {divisor}`"),
            Self::Pattern(pattern) => return write!(f, "`pattern: {}`", crate::error::excerpt(pattern)),
            Self::Type(_) => "type",
            Self::Enum(values) if values.len() == 1 => "const",
            Self::Enum(_) => "enum",
            Self::Required(_) => "required",
            Self::Properties(_) => "properties",
            Self::PropertyNames(_) => "propertyNames",
            Self::Items(_) => "items",
            Self::UniqueItems => "uniqueItems",
            Self::Contains { .. } => "contains",
            Self::AllOf(_) => "allOf",
            Self::AnyOf(_) => "anyOf",
            Self::OneOf(_) => "oneOf",
            Self::Not(_) => "not",
            Self::If { .. } => "if",
            Self::Unevaluated(Kind::Array, _) => "unevaluatedItems",
            Self::Unevaluated(..) => "unevaluatedProperties",
            Self::MetaSchema(_) => "$ref",
            Self::DynamicReference => "$dynamicRef",
        };
        write!(f, "`{keyword}`")
    }
}

#[derive(Default, PartialEq)]
pub(super) struct Properties {
    pub(super) named: BTreeMap<String, Id>,
    pub(super) patterns: BTreeMap<String, Id>,
    pub(super) additional: Option<Id>,
}

impl Properties {
    /// Returns the subschemas that may apply to a property, each with whether it certainly does.
    pub(super) fn select<'a>(&'a self, name: &str, budget: &mut Budget<'a>) -> Vec<(Id, bool)> {
        if !budget.spend(text_cost(name)) {
            return vec![(NOTHING, false)];
        }
        let mut selected = Vec::from_iter(self.named.get(name).map(|&id| (id, true)));
        for (pattern, &id) in &self.patterns {
            match budget.matches(pattern, name) {
                Some(false) => {}
                result => selected.push((id, result.is_some())),
            }
        }
        if let Some(id) = self.additional.filter(|_| selected.iter().all(|&(_, certain)| !certain)) {
            selected.push((id, selected.is_empty()));
        }
        selected
    }
}

#[derive(Default, PartialEq)]
pub(super) struct Items {
    pub(super) prefix: Vec<Id>,
    pub(super) rest: Option<Id>,
}

impl Items {
    pub(super) fn at(&self, index: usize) -> Id {
        self.prefix.get(index).copied().or(self.rest).unwrap_or(ANY)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Lower,
    Upper,
}

/// The keywords that bound the size of a value.
pub(super) const SIZE_KEYWORDS: [(&str, Kind, Side); 6] = [
    ("minLength", Kind::String, Side::Lower),
    ("maxLength", Kind::String, Side::Upper),
    ("minItems", Kind::Array, Side::Lower),
    ("maxItems", Kind::Array, Side::Upper),
    ("minProperties", Kind::Object, Side::Lower),
    ("maxProperties", Kind::Object, Side::Upper),
];

/// A limit on a number, or on the size of a value of another kind.
#[derive(Clone, PartialEq)]
pub(super) struct Bound {
    pub(super) kind: Kind,
    pub(super) side: Side,
    pub(super) limit: Number,
    pub(super) exclusive: bool,
}

impl Bound {
    pub(super) fn admits(&self, number: &Number) -> bool {
        match number.cmp(&self.limit) {
            std::cmp::Ordering::Less => self.side == Side::Upper,
            std::cmp::Ordering::Equal => !self.exclusive,
            std::cmp::Ordering::Greater => self.side == Side::Lower,
        }
    }

    /// Compares two bounds of the same side.
    pub(super) fn implies(&self, other: &Self) -> bool {
        other.admits(&self.limit) || (self.exclusive && self.limit == other.limit)
    }

    /// Returns the tightest bound that admits the same values of `kind`.
    pub(super) fn tightened(&self, kind: Kind) -> Self {
        match (kind, self.limit.floor()) {
            (Kind::Integer, Some(floor)) => {
                let step = if self.side == Side::Lower { 1 } else { -1 };
                let [near, far] = [floor, floor + step].map(|integer| Number::new(&integer.to_string()));
                Self { limit: if self.admits(&near) { near } else { far }, exclusive: false, ..*self }
            }
            (Kind::Fraction, _) if self.limit.is_integer() => Self { exclusive: true, ..self.clone() },
            _ => self.clone(),
        }
    }
}

impl fmt::Display for Bound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let size = SIZE_KEYWORDS.into_iter().find(|&(_, kind, side)| (kind, side) == (self.kind, self.side));
        let keyword = match (size, self.side, self.exclusive) {
            (Some((keyword, ..)), ..) => keyword,
            (None, Side::Lower, false) => "minimum",
            (None, Side::Lower, true) => "exclusiveMinimum",
            (None, Side::Upper, false) => "maximum",
            (None, Side::Upper, true) => "exclusiveMaximum",
        };
        write!(f, "`{keyword}: {}`", self.limit)
    }
}
