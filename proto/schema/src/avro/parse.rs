//! Validates an Avro schema's JSON and builds its model.

use std::collections::{BTreeSet, HashMap, HashSet};

use super::decimal::{Content, Decimal};
use super::key::{outline_definition, used_types};
use super::model::{Body, Definition, Field, Model, Outline, Table, Type, is_complex, split_name};
use super::temporal::{Annotation, is_zoned_timestamp};
use crate::document::{self, Node, Value};
use crate::error::excerpt;
use crate::limits::MAX_TOTAL_BYTES;
use crate::{Dependency, SchemaError};

/// Maximum size of a name or namespace. It bounds the cost of one step of a comparison.
const MAX_NAME_BYTES: usize = 1024;
/// Maximum number of JSON values in all defaults. Each takes about 64 bytes in the model, but only two as text.
const MAX_DEFAULT_VALUES: usize = 100_000;

/// Returns the model, and the JSON tree of `text` with a name in place of each repeated definition.
pub(super) fn parse<'a>(
    text: &'a str,
    dependencies: &[Dependency<'a>],
) -> Result<(Model, Node), SchemaError> {
    let model = Model { root: Type::Null, definitions: Vec::new() };
    let mut parser = Parser {
        text,
        model,
        indexes: HashMap::new(),
        repeated: HashMap::new(),
        name_bytes: 0,
        default_values: 0,
    };
    // A schema that defines several types can be referenced once for each.
    let mut seen = HashSet::new();
    for dependency in dependencies.iter().filter(|dependency| seen.insert(dependency.text)) {
        parser.document(dependency.text).map_err(|error| error.in_reference(dependency.name))?;
    }
    let mut node = parser.document(text)?;
    replace_repeated(&mut node, &parser.repeated);
    Ok((parser.model, node))
}

struct Parser<'a> {
    text: &'a str,
    model: Model,
    /// The index of each definition, by full name.
    indexes: HashMap<String, usize>,
    /// A name for each repeated definition of the current document, by the definition's offset.
    repeated: HashMap<usize, String>,
    /// Total size of the stored full names. Each repeats its namespace, so the text's size does not bound it.
    name_bytes: usize,
    default_values: usize,
}

impl<'a> Parser<'a> {
    fn document(&mut self, text: &'a str) -> Result<Node, SchemaError> {
        self.text = text;
        self.repeated.clear();
        let node = document::parse_with_comments(text)?;
        self.model.root = self.ty(&node, "")?;
        Ok(node)
    }

    fn ty(&mut self, node: &Node, namespace: &str) -> Result<Type, SchemaError> {
        let kind = match &node.value {
            Value::String(name) => return self.resolve(node, name, namespace),
            Value::Array(branches) => return self.union(branches, namespace),
            Value::Object(_) => self.required(node, "type")?,
            Value::Null => return Err(self.error(node, "write the null type in quotes: \"null\"")),
            _ => return Err(self.expected(node, "a type name, an object or an array")),
        };
        Ok(match self.string(kind)? {
            "array" => Type::Array(Box::new(self.ty(self.required(node, "items")?, namespace)?)),
            "map" => Type::Map(Box::new(self.ty(self.required(node, "values")?, namespace)?)),
            "int" => Type::Int(Annotation::from_attributes(node, "int")),
            "long" => Type::Long(Annotation::from_attributes(node, "long")),
            "bytes" => Type::Bytes(Content::from_attributes(node)),
            name if is_complex(name) => self.define(node, name, namespace)?,
            name => self.resolve(kind, name, namespace)?,
        })
    }

    fn resolve(&self, node: &Node, name: &str, namespace: &str) -> Result<Type, SchemaError> {
        let named = || self.indexes.get(&full_name(name, namespace)).or_else(|| self.indexes.get(name));
        Type::primitive(name).or_else(|| named().copied().map(Type::Named)).ok_or_else(|| {
            let remedy = if is_complex(name) {
                format!("put the definition in an object of its own, as in {{\"type\": \"{name}\", ...}}")
            } else {
                "use a primitive type, define the type before its first use, or add a reference to it"
                    .to_owned()
            };
            self.error(node, format!("unknown type `{}`: {remedy}", excerpt(name)))
        })
    }

    fn union(&mut self, nodes: &[Node], namespace: &str) -> Result<Type, SchemaError> {
        let mut branches = Vec::with_capacity(nodes.len());
        let mut names = HashSet::new();
        for node in nodes {
            let branch = self.ty(node, namespace)?;
            if matches!(branch, Type::Union(_)) {
                return Err(self.error(node, "a union cannot directly contain another union"));
            }
            let name = self.model.name(&branch);
            if !names.insert(name.to_owned()) {
                return Err(self.error(node, format!("the union contains `{name}` twice")));
            }
            branches.push(branch);
        }
        Ok(Type::Union(branches.into()))
    }

    fn define(&mut self, node: &Node, kind: &str, enclosing: &str) -> Result<Type, SchemaError> {
        let name_node = self.required(node, "name")?;
        let declared = optional(node, "namespace").map_or(Ok(enclosing), |node| self.string(node))?;
        // Namespaces are not checked: connectors derive them from host and database names, which have hyphens.
        let (namespace, name) = split_name(self.string(name_node)?, declared);
        self.check_identifier(name_node, name)?;
        let full_name = self.store_name(name_node, name, namespace)?;
        let redefined = |parser: &Self| {
            let remedy = "refer to it by name, or rename this one";
            parser
                .error(name_node, format!("the type `{full_name}` is already defined differently: {remedy}"))
        };
        if Type::primitive(&full_name).is_some() {
            return Err(redefined(self));
        }
        if let Some(&index) = self.indexes.get(&full_name) {
            // Inside a namespace, a name without a dot means that namespace's type if there is one.
            let is_hidden = namespace.is_empty() && self.indexes.contains_key(&format!("{enclosing}.{name}"));
            self.repeated.insert(node.offset, if is_hidden { format!(".{name}") } else { full_name.clone() });
            let body = self.body(node, kind, namespace)?;
            let first = self.model.definition(index);
            let is_same = outline_definition(node, &body).structure == first.outline.structure
                && used_types(&body) == used_types(&first.body);
            return if is_same { Ok(Type::Named(index)) } else { Err(redefined(self)) };
        }
        let index = self.model.definitions.len();
        self.indexes.insert(full_name.clone(), index);
        let mut aliases = BTreeSet::new();
        for alias in self.aliases(node)? {
            aliases.insert(self.store_name(node, &alias, namespace)?);
        }
        // A record's fields can refer to the record, so its definition must exist first.
        self.model.definitions.push(Definition {
            full_name,
            aliases,
            body: Body::Record(Table::with_capacity(0)),
            outline: Outline::default(),
        });
        let body = self.body(node, kind, namespace)?;
        if let Some(definition) = self.model.definitions.get_mut(index) {
            definition.outline = outline_definition(node, &body);
            definition.body = body;
        }
        Ok(Type::Named(index))
    }

    fn body(&mut self, node: &Node, kind: &str, namespace: &str) -> Result<Body, SchemaError> {
        match kind {
            "enum" => self.enumeration(node),
            "fixed" => self.fixed(node),
            _ => self.record(node, namespace),
        }
    }

    fn record(&mut self, node: &Node, namespace: &str) -> Result<Body, SchemaError> {
        let nodes = self.array(self.required(node, "fields")?)?;
        let mut fields = Table::with_capacity(nodes.len());
        for node in nodes {
            let name_node = self.required(node, "name")?;
            let name = self.string(name_node)?;
            self.check_identifier(name_node, name)?;
            if let Some(order) = optional(node, "order")
                && !matches!(&*self.string(order)?.to_lowercase(), "ascending" | "descending" | "ignore")
            {
                return Err(self.expected(order, "\"ascending\", \"descending\" or \"ignore\""));
            }
            let type_node = self.required(node, "type")?;
            let field = Field {
                ty: self.ty(type_node, namespace)?,
                aliases: self.aliases(node)?,
                default: self.store_default(node)?,
                is_zoned_timestamp: is_zoned_timestamp(type_node),
            };
            if !fields.insert(name, field) {
                return Err(self.error(name_node, format!("the record has two fields named `{name}`")));
            }
        }
        Ok(Body::Record(fields))
    }

    fn enumeration(&self, node: &Node) -> Result<Body, SchemaError> {
        let nodes = self.array(self.required(node, "symbols")?)?;
        let mut symbols = Table::with_capacity(nodes.len());
        for node in nodes {
            let symbol = self.string(node)?;
            self.check_identifier(node, symbol)?;
            if !symbols.insert(symbol, ()) {
                return Err(self.error(node, format!("the enum has the symbol `{symbol}` twice")));
            }
        }
        match optional(node, "default") {
            Some(default) if symbols.get(self.string(default)?).is_none() => {
                Err(self.expected(default, "one of the enum's symbols as its default"))
            }
            default => Ok(Body::Enum { symbols, has_default: default.is_some() }),
        }
    }

    fn fixed(&self, node: &Node) -> Result<Body, SchemaError> {
        let size_node = self.required(node, "size")?;
        let size = size_node.as_number::<i32>().and_then(|size| usize::try_from(size).ok());
        let size = size.ok_or_else(|| self.expected(size_node, "a size in bytes"))?;
        Ok(Body::Fixed { size, decimal: Decimal::from_attributes(node).filter(|_| size > 0) })
    }

    fn aliases(&self, node: &Node) -> Result<Vec<Box<str>>, SchemaError> {
        let Some(aliases) = optional(node, "aliases") else { return Ok(Vec::new()) };
        self.array(aliases)?.iter().map(|alias| self.string(alias).map(Box::from)).collect()
    }

    fn store_default(&mut self, field: &Node) -> Result<Option<Node>, SchemaError> {
        let default = field.get("default");
        self.default_values += default.map_or(0, count_values);
        if self.default_values > MAX_DEFAULT_VALUES {
            return Err(
                self.error(field, format!("the defaults exceed {MAX_DEFAULT_VALUES} values together"))
            );
        }
        Ok(default.cloned())
    }

    fn store_name(&mut self, node: &Node, name: &str, namespace: &str) -> Result<String, SchemaError> {
        let name = full_name(name, namespace);
        self.name_bytes += name.len();
        if self.name_bytes > MAX_TOTAL_BYTES {
            return Err(self.error(node, format!("the full names exceed {MAX_TOTAL_BYTES} bytes together")));
        }
        Ok(name)
    }

    /// Accepts letters of any script, as Apache Avro's Java parser does.
    fn check_identifier(&self, node: &Node, name: &str) -> Result<(), SchemaError> {
        let starts_well = name.starts_with(|c: char| c.is_alphabetic() || c == '_');
        if starts_well && name.chars().all(|c| c.is_alphanumeric() || c == '_') {
            return Ok(());
        }
        Err(self.expected(node, "a name of letters, digits and `_` that does not start with a digit"))
    }

    fn required<'n>(&self, node: &'n Node, key: &str) -> Result<&'n Node, SchemaError> {
        node.get(key).ok_or_else(|| self.error(node, format!("expected an object with the key \"{key}\"")))
    }

    fn string<'n>(&self, node: &'n Node) -> Result<&'n str, SchemaError> {
        match node.as_str() {
            Some(text) if text.len() <= MAX_NAME_BYTES => Ok(text),
            Some(_) => Err(self.error(node, format!("the name is longer than {MAX_NAME_BYTES} bytes"))),
            None => Err(self.expected(node, "a string")),
        }
    }

    fn array<'n>(&self, node: &'n Node) -> Result<&'n [Node], SchemaError> {
        match &node.value {
            Value::Array(items) => Ok(items),
            _ => Err(self.expected(node, "an array")),
        }
    }

    fn expected(&self, node: &Node, wanted: &str) -> SchemaError {
        self.error(node, format!("expected {wanted}, found {}", node.summary()))
    }

    fn error(&self, node: &Node, message: impl Into<String>) -> SchemaError {
        SchemaError::new(message).at_offset(self.text, node.offset)
    }
}

/// Most libraries other than Java's reject a second definition, so the stored text must not have one.
fn replace_repeated(node: &mut Node, names: &HashMap<usize, String>) {
    match (names.get(&node.offset), &mut node.value) {
        (Some(name), value) => *value = Value::String(name.as_str().into()),
        (None, Value::Array(items)) => items.iter_mut().for_each(|item| replace_repeated(item, names)),
        (None, Value::Object(members)) => {
            members.iter_mut().for_each(|(_, node)| replace_repeated(node, names))
        }
        _ => {}
    }
}

/// Treats `null` as absent, because some schema generators write it for an attribute that is not set.
fn optional<'n>(node: &'n Node, key: &str) -> Option<&'n Node> {
    node.get(key).filter(|node| !matches!(node.value, Value::Null))
}

fn count_values(node: &Node) -> usize {
    1 + match &node.value {
        Value::Array(items) => items.iter().map(count_values).sum(),
        Value::Object(members) => members.iter().map(|(_, node)| count_values(node)).sum(),
        _ => 0,
    }
}

fn full_name(name: &str, enclosing: &str) -> String {
    match split_name(name, enclosing) {
        ("", name) => name.to_owned(),
        (namespace, name) => format!("{namespace}.{name}"),
    }
}
