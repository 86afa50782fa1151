//! Rewrites a valid Avro schema into the form that the registry stores.
//!
//! Unlike the specification's Parsing Canonical Form, this form keeps defaults, aliases, documentation and custom
//! attributes. Attributes are in the order that Apache Avro for Java prints, so the text usually equals what
//! another registry stored for the same schema. Changing this form gives registered schemas new ids.

use std::collections::HashSet;
use std::mem;

use super::model::{Type, is_complex, split_name};
use crate::document::{Member, Node, Value};

/// The position of custom attributes in an order of keys.
const CUSTOM: &str = "*";
const RECORD_KEYS: &[&str] = &["type", "name", "namespace", "doc", "fields", CUSTOM, "aliases"];
const ENUM_KEYS: &[&str] = &["type", "name", "namespace", "doc", "symbols", "default", CUSTOM, "aliases"];
const FIXED_KEYS: &[&str] = &["type", "name", "namespace", "doc", "size", CUSTOM, "aliases"];
const FIELD_KEYS: &[&str] = &["name", "type", "doc", "default", "order", "aliases", CUSTOM];

pub(super) fn rewrite(root: &mut Node, sorts_aliases: bool) {
    Rewriter { sorts_aliases }.ty(root, "");
    rewrite_floats(root);
}

/// Clients print a parsed schema again before they look it up, and Java prints `0.0001` as `1.0E-4`.
fn rewrite_floats(node: &mut Node) {
    match &mut node.value {
        Value::Number(text) if text.contains(['.', 'e', 'E']) => {
            if let Some(number) = text.parse::<f64>().ok().filter(|number| number.is_finite()) {
                *text = format!("{number:?}").into();
            }
        }
        Value::Array(items) => items.iter_mut().for_each(rewrite_floats),
        Value::Object(members) => members.iter_mut().for_each(|(_, node)| rewrite_floats(node)),
        _ => {}
    }
}

struct Rewriter {
    sorts_aliases: bool,
}

impl Rewriter {
    fn ty(&self, node: &mut Node, namespace: &str) {
        match &mut node.value {
            Value::String(name) => shorten(name, namespace),
            Value::Array(branches) => branches.iter_mut().for_each(|branch| self.ty(branch, namespace)),
            Value::Object(members) => node.value = self.object(Attributes::take(members), namespace),
            _ => {}
        }
    }

    fn object(&self, mut attributes: Attributes, namespace: &str) -> Value {
        let kind = attributes.text("type").unwrap_or_default();
        let child = match &*kind {
            "record" | "error" => return self.definition(attributes, RECORD_KEYS, namespace),
            "enum" => return self.definition(attributes, ENUM_KEYS, namespace),
            "fixed" => return self.definition(attributes, FIXED_KEYS, namespace),
            "array" => "items",
            "map" => "values",
            _ => "type",
        };
        if let Some(node) = attributes.get(child) {
            self.ty(node, namespace);
        }
        match &*attributes.0 {
            [(_, name)] => name.value.clone(),
            _ => attributes.finish(&["type", child, CUSTOM]),
        }
    }

    fn definition(&self, mut attributes: Attributes, keys: &[&str], enclosing: &str) -> Value {
        let name = attributes.text("name").unwrap_or_default();
        let declared = attributes.text("namespace");
        let (namespace, name) = split_name(&name, declared.as_deref().unwrap_or(enclosing));
        attributes.set("name", Some(name));
        attributes.set("namespace", (namespace != enclosing).then_some(namespace));
        if keys == RECORD_KEYS {
            attributes.items("fields").iter_mut().for_each(|field| self.field(field, namespace));
        }
        attributes.items("aliases").iter_mut().for_each(|alias| self.ty(alias, namespace));
        self.finish_named(attributes, keys)
    }

    fn field(&self, node: &mut Node, namespace: &str) {
        let Value::Object(members) = &mut node.value else { return };
        let mut attributes = Attributes::take(members);
        if let Some(ty) = attributes.get("type") {
            self.ty(ty, namespace);
        }
        let order = attributes.text("order").map(|order| order.to_lowercase());
        attributes.set("order", order.as_deref().filter(|&order| order != "ascending"));
        node.value = self.finish_named(attributes, FIELD_KEYS);
    }

    /// Handles the attributes that fields and named types have in common.
    fn finish_named(&self, mut attributes: Attributes, keys: &[&str]) -> Value {
        match attributes.items("aliases") {
            [] => attributes.set("aliases", None),
            aliases if self.sorts_aliases => aliases.sort_by(|a, b| a.as_str().cmp(&b.as_str())),
            _ => {}
        }
        if attributes.get("doc").is_some_and(|doc| matches!(doc.value, Value::Null)) {
            attributes.set("doc", None);
        }
        attributes.finish(keys)
    }
}

/// Removes a redundant namespace, unless the short name would mean a built-in type.
fn shorten(name: &mut Box<str>, enclosing: &str) {
    let (namespace, short) = split_name(name, enclosing);
    if namespace == enclosing && Type::primitive(short).is_none() && !is_complex(short) {
        *name = short.into();
    }
}

/// The members of an object, with unique keys.
struct Attributes(Vec<Member>);

impl Attributes {
    /// Keeps the last member with each key, which is the one that the parser used.
    fn take(members: &mut Box<[Member]>) -> Self {
        let mut keys = HashSet::new();
        let mut members = mem::take(members).into_vec();
        members.reverse();
        members.retain(|(key, _)| keys.insert(key.clone()));
        members.reverse();
        Self(members)
    }

    fn get(&mut self, key: &str) -> Option<&mut Node> {
        self.0.iter_mut().find(|(name, _)| **name == *key).map(|(_, node)| node)
    }

    fn text(&mut self, key: &str) -> Option<String> {
        self.get(key)?.as_str().map(str::to_owned)
    }

    fn items(&mut self, key: &str) -> &mut [Node] {
        match self.get(key) {
            Some(Node { value: Value::Array(items), .. }) => items,
            _ => &mut [],
        }
    }

    fn set(&mut self, key: &str, text: Option<&str>) {
        self.0.retain(|(name, _)| **name != *key);
        self.0.extend(text.map(|text| (key.into(), Node { offset: 0, value: Value::String(text.into()) })));
    }

    fn finish(mut self, order: &[&str]) -> Value {
        let position = |key: &str| order.iter().position(|&known| known == key);
        self.0.sort_by_key(|(key, _)| position(key).or_else(|| position(CUSTOM)));
        Value::Object(self.0.into())
    }
}
