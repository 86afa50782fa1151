//! Reads the keywords of one subschema according to its draft, and checks their types.

use std::collections::BTreeSet;

use super::number::Number;
use super::value::{Members, members};
use crate::document::{Node, Value};

/// Enough for any `f64` without an exponent.
const MAX_NUMBER_BYTES: usize = 400;

/// An error in one document.
pub(super) struct Invalid {
    pub(super) offset: usize,
    pub(super) message: String,
}

impl Invalid {
    pub(super) fn new(node: &Node, message: impl Into<String>) -> Self {
        Self { offset: node.offset, message: message.into() }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Draft {
    V4,
    V6,
    V7,
    V2019,
    V2020,
    /// `$schema` is absent or unknown. Validators differ in their default, so every draft's keywords apply.
    Unspecified,
}

impl Draft {
    pub(super) fn from_uri(uri: &str) -> Option<Self> {
        match uri.trim_end_matches('#').split_once("://json-schema.org/")?.1 {
            "draft-04/schema" => Some(Self::V4),
            "draft-06/schema" => Some(Self::V6),
            "draft-07/schema" => Some(Self::V7),
            "draft/2019-09/schema" => Some(Self::V2019),
            "draft/2020-12/schema" => Some(Self::V2020),
            _ => None,
        }
    }

    fn has(self, keyword: &str) -> bool {
        match keyword {
            "id" => self == Self::V4,
            _ if self == Self::Unspecified => true,
            "$id" | "const" | "contains" | "propertyNames" => self >= Self::V6,
            "if" | "then" | "else" => self >= Self::V7,
            "dependencies" => self <= Self::V7,
            "$anchor" | "dependentRequired" | "dependentSchemas" | "minContains" | "maxContains" => {
                self >= Self::V2019
            }
            "unevaluatedItems" | "unevaluatedProperties" => self >= Self::V2019,
            "$recursiveRef" | "$recursiveAnchor" => self == Self::V2019,
            "$dynamicRef" | "$dynamicAnchor" | "prefixItems" => self == Self::V2020,
            _ => true,
        }
    }
}

/// Each accessor returns `None` or nothing for a keyword that is absent, or that the draft does not have.
pub(super) struct Keywords<'a> {
    members: Members<'a>,
    pub(super) draft: Draft,
}

impl<'a> Keywords<'a> {
    pub(super) fn new(node: &'a Node, inherited: Draft) -> Self {
        let declared = node.get("$schema").and_then(Node::as_str).and_then(Draft::from_uri);
        Self { members: members(node), draft: declared.unwrap_or(inherited) }
    }

    pub(super) fn get(&self, keyword: &str) -> Option<&'a Node> {
        self.members.get(keyword).copied().filter(|_| self.draft.has(keyword))
    }

    pub(super) fn typed<T>(
        &self,
        keyword: &str,
        expected: &str,
        convert: impl FnOnce(&'a Node) -> Option<T>,
    ) -> Result<Option<T>, Invalid> {
        let Some(node) = self.get(keyword) else { return Ok(None) };
        convert(node).map(Some).ok_or_else(|| Invalid::new(node, format!("`{keyword}` must be {expected}")))
    }

    pub(super) fn string(&self, keyword: &str) -> Result<Option<&'a str>, Invalid> {
        self.typed(keyword, "a string", Node::as_str)
    }

    pub(super) fn flag(&self, keyword: &str) -> Result<bool, Invalid> {
        Ok(self.typed(keyword, "true or false", boolean)?.unwrap_or(false))
    }

    pub(super) fn number(&self, keyword: &str) -> Result<Option<Number>, Invalid> {
        match self.get(keyword) {
            Some(node @ Node { value: Value::Number(text), .. }) if text.len() > MAX_NUMBER_BYTES => {
                Err(Invalid::new(node, format!("`{keyword}` has more than {MAX_NUMBER_BYTES} digits")))
            }
            _ => self.typed(keyword, "a number", number),
        }
    }

    /// Saturates, since no value can be as large as the maximum.
    pub(super) fn count(&self, keyword: &str) -> Result<Option<usize>, Invalid> {
        self.typed(keyword, "an integer of at least 0", |node| {
            let count = number(node).filter(|count| count.is_integer() && *count >= Number::default())?;
            Some(count.floor().and_then(|count| count.try_into().ok()).unwrap_or(usize::MAX))
        })
    }

    pub(super) fn object(&self, keyword: &str) -> Result<Members<'a>, Invalid> {
        let convert = |node: &'a Node| matches!(node.value, Value::Object(_)).then(|| members(node));
        Ok(self.typed(keyword, "an object", convert)?.unwrap_or_default())
    }
}

pub(super) fn boolean(node: &Node) -> Option<bool> {
    if let Value::Bool(flag) = node.value { Some(flag) } else { None }
}

fn number(node: &Node) -> Option<Number> {
    if let Value::Number(text) = &node.value { Some(Number::new(text)) } else { None }
}

pub(super) fn array(node: &Node) -> Option<&[Node]> {
    if let Value::Array(items) = &node.value { Some(items) } else { None }
}

pub(super) fn strings(node: &Node) -> Option<BTreeSet<String>> {
    array(node)?.iter().map(|item| item.as_str().map(str::to_owned)).collect()
}
