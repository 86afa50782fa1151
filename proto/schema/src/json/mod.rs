//! JSON Schema, from draft 4 to 2020-12. A record's body is a JSON text.

mod budget;
mod compare;
mod compile;
mod model;
mod number;
mod shape;
mod syntax;
#[cfg(test)]
mod tests;
mod uri;
mod validate;
mod value;

use self::budget::Budget;
use self::model::{Id, Rule, Subschema};
use self::number::Number;
use crate::compatibility::Check;
use crate::document::{self, Node, Value};
use crate::format::Language;
use crate::limits::MAX_STEPS;
use crate::output::Output;
use crate::shape::Shape;
use crate::{Dependency, Numbers, RecordError, SchemaError};

pub(crate) struct JsonSchema {
    source: Node,
    graph: Vec<Vec<Rule>>,
    root: Id,
}

impl JsonSchema {
    pub(crate) fn shape(&self) -> Shape {
        shape::shape(self.root())
    }

    fn root(&self) -> Subschema<'_> {
        Subschema { graph: &self.graph, id: self.root }
    }
}

impl Language for JsonSchema {
    fn parse(text: &str, dependencies: &[Dependency<'_>]) -> Result<Self, SchemaError> {
        let source = document::parse(text)?;
        let (graph, root) = compile::compile(&source, text, dependencies)?;
        Ok(Self { source, graph, root })
    }

    fn canonical(&self) -> String {
        self.source.to_string()
    }

    fn sorted(&self) -> String {
        let mut sorted = self.source.clone();
        sorted.sort_keys();
        sorted.to_string()
    }

    fn key(&self, sorts: bool) -> Option<String> {
        let mut key = self.source.clone();
        key.respell(&|text| Value::Number(Number::new(text).to_string().into()));
        if sorts {
            key.sort_keys();
        }
        Some(key.to_string())
    }

    fn check_reads(&self, writer: &Self, check: &mut Check) {
        compare::check_reads(self.root(), writer.root(), check);
    }

    /// Does not validate: many serializers do not either, and their records must stay readable.
    fn decode(&self, body: &[u8], out: &mut Output) -> Result<(), RecordError> {
        let text =
            str::from_utf8(body).map_err(|error| RecordError::new(format!("invalid JSON: {error}")))?;
        out.raw(&parse_record(text.trim_start_matches('\u{feff}'))?.to_string())
    }

    /// Rejects a value that is certainly invalid.
    fn encode(&self, json: &str, _: Option<&str>, _: Numbers, out: &mut Vec<u8>) -> Result<(), RecordError> {
        let value = parse_record(json)?;
        value::check_unique_names(&value)?;
        let mut budget = Budget::new((8 * json.len()).clamp(MAX_STEPS, 20 * MAX_STEPS));
        validate::validate(self.root(), &value, &mut budget)?;
        if budget.is_exhausted() {
            return Err(RecordError::new("the value and its schema are too complex to validate"));
        }
        out.extend_from_slice(value.to_string().as_bytes());
        Ok(())
    }
}

fn parse_record(text: &str) -> Result<Node, RecordError> {
    document::parse_record(text, Numbers::Quoted)
}
