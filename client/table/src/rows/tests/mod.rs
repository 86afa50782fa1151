//! Tests of the writer, which read its files with Parquet's own reader.

mod connect;
mod evolution;
mod files;
mod json;
mod random;
mod registry;

use super::{
    Finished, Format, Options, Writer,
    fuzz::{append, read, record},
};
use crate::schema::{Schema, Type};
use cairn_client::ConsumedRecord;
use cairn_schema::Format as Language;
use parquet::record::{Field as Cell, Row};
use serde_json::{Map, Value, json};
use std::sync::Arc;

/// A table and a registry, in which a schema's id is its position.
#[derive(Default)]
struct Table {
    options: Options,
    schema: Schema,
    last_id: i32,
    registry: Vec<Arc<cairn_schema::Schema>>,
}

impl Table {
    fn new(format: Format, columns: &[&str]) -> Self {
        let columns = columns.iter().map(|column| column.parse().unwrap()).collect();
        Self { options: Options { format, columns }, ..Self::default() }
    }

    fn writer(&self) -> Writer {
        Writer::new(&self.options, &self.schema, self.last_id).unwrap()
    }

    fn register(&mut self, language: Language, text: &str) -> i32 {
        self.registry.push(Arc::new(cairn_schema::Schema::parse(language, text, &[]).unwrap()));
        i32::try_from(self.registry.len() - 1).unwrap()
    }

    fn encode(&self, id: i32, value: &Value) -> Vec<u8> {
        self.registry[usize::try_from(id).unwrap()].encode(id, &value.to_string(), None).unwrap()
    }

    fn commit_records(&mut self, records: &[ConsumedRecord]) -> Finished {
        let mut writer = self.writer();
        for record in records {
            let _ = append(&mut writer, record, &self.registry);
        }
        assert_eq!(writer.rows(), records.len() as u64);
        let finished = writer.finish().unwrap();
        self.schema = finished.schema.clone();
        self.last_id = finished.last_column_id;
        finished
    }

    /// Returns each row's own columns that are not null, and its `_error`.
    fn commit<V: AsRef<[u8]>>(&mut self, values: &[V]) -> Vec<Value> {
        let records: Vec<_> =
            (0..).zip(values).map(|(offset, value)| record(offset, value.as_ref())).collect();
        let rows = rows(&self.commit_records(&records));
        assert_eq!(rows.len(), values.len());
        rows.into_iter().zip(values).map(|(row, value)| own_columns(row, value.as_ref())).collect()
    }

    /// Returns the columns after the fixed ones, such as `a: list<long>`.
    fn columns(&self) -> Vec<String> {
        self.schema.fields[7..]
            .iter()
            .map(|field| format!("{}: {}", field.name, describe(&field.ty)))
            .collect()
    }
}

fn own_columns(mut row: Map<String, Value>, value: &[u8]) -> Value {
    for name in ["_topic_partition", "_offset", "_headers"] {
        row.remove(name).unwrap();
    }
    assert_eq!(row.remove("_value"), row.get("_error").map(|_| json!(hex(value))));
    Value::Object(row)
}

/// Returns the columns of a row whose `_error` contains `part`.
#[track_caller]
fn beside_misfit(row: &Value, part: &str) -> Value {
    assert_misfit(row, part);
    let mut row = row.clone();
    row.as_object_mut().unwrap().remove("_error");
    row
}

fn describe(ty: &Type) -> String {
    match ty {
        Type::Primitive(primitive) => primitive.to_string(),
        Type::List(element) => format!("list<{}>", describe(&element.ty)),
        Type::Map(entry) => format!("map<{}>", describe(&entry[1].ty)),
        Type::Struct(fields) => {
            let members: Vec<_> =
                fields.iter().map(|field| format!("{}: {}", field.name, describe(&field.ty))).collect();
            format!("struct<{}>", members.join(", "))
        }
    }
}

/// Returns the rows of all files, without the top-level nulls.
fn rows(finished: &Finished) -> Vec<Map<String, Value>> {
    let present =
        |row: Row| object(&row).into_iter().filter(|(_, value)| !value.is_null()).collect::<Map<_, _>>();
    finished.files.iter().flat_map(read).map(present).collect()
}

fn object(row: &Row) -> Map<String, Value> {
    row.get_column_iter().map(|(name, cell)| (name.clone(), to_json(cell))).collect()
}

/// Bytes are hexadecimal, a decimal is the text of its unscaled value, and dates and times are their stored integers.
fn to_json(cell: &Cell) -> Value {
    match cell {
        Cell::Null => Value::Null,
        Cell::Bool(value) => json!(value),
        Cell::Int(value) | Cell::Date(value) => json!(value),
        Cell::Long(value) | Cell::TimeMicros(value) | Cell::TimestampMicros(value) => json!(value),
        Cell::Float(value) => json!(f64::from(*value)),
        Cell::Double(value) if value.is_finite() => json!(value),
        Cell::Double(value) => json!(value.to_string()),
        Cell::Str(value) => json!(value),
        Cell::Bytes(value) => json!(hex(value.data())),
        Cell::Decimal(value) => {
            let sign: i128 = if value.data()[0] >= 0x80 { -1 } else { 0 };
            json!(value.data().iter().fold(sign, |sum, byte| (sum << 8) | i128::from(*byte)).to_string())
        }
        Cell::Group(row) => Value::Object(object(row)),
        Cell::ListInternal(list) => Value::Array(list.elements().iter().map(to_json).collect()),
        Cell::MapInternal(map) => {
            let entries = map.entries().iter();
            Value::Object(
                entries
                    .map(|(key, value)| (to_json(key).as_str().unwrap().to_owned(), to_json(value)))
                    .collect(),
            )
        }
        other => panic!("the writer has no such type: {other:?}"),
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes
        .iter()
        .flat_map(|byte| [byte >> 4, byte & 15])
        .map(|digit| char::from_digit(digit.into(), 16).unwrap())
        .collect()
}

#[track_caller]
fn assert_misfit(row: &Value, part: &str) {
    assert!(row["_error"].as_str().is_some_and(|error| error.contains(part)), "{row}");
}
