//! Writes the SQL, in DuckDB's dialect, for a view of the latest row of each key.
//!
//! The text names no column of a record except Debezium's, because readers of a table's status may lack access to its topic. It
//! also stays valid when fields come and go. The view's own names have a dot, which no column has.

use super::fixed;
use crate::schema::{Primitive, Schema, Type};

/// Debezium's default value for an unchanged column that PostgreSQL has left out of its log.
const PLACEHOLDER: &str = "__debezium_unavailable_value";
/// The same bytes in JSON without a schema, without the padding.
const PLACEHOLDER_BASE64: &str = "X19kZWJleml1bV91bmF2YWlsYWJsZV92YWx1ZQ";
/// The only element of such an array of UUIDs.
const PLACEHOLDER_UUID: &str = "b68a35a7-17ad-35b3-af2a-ae46edb4545a";
/// The fields of Debezium's change event.
const EVENT_FIELDS: [&str; 8] = ["before", "after", "op", "source", "transaction", "ts_ms", "ts_us", "ts_ns"];
/// Marks a deletion in a flattened change event.
const DELETED: &str = "__deleted";

/// Where DuckDB finds a table.
#[derive(Clone, Copy, Debug)]
pub enum Source<'a> {
    /// The URL of its folder.
    Folder(&'a str),
    /// Its name `NAMESPACE.NAME` in a catalog, which the reader has attached as `lake`.
    Catalog(&'a str),
}

/// What a table's records are.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Content {
    Rows,
    /// Debezium's change events, whose `after` is a struct.
    Events,
    /// The same without a schema, so that `after` is JSON text.
    TextEvents,
}

/// Returns the statement that creates the view `NAME_current`, or `None` if another engine has dropped `_key`.
///
/// `reuses_offsets` is whether the topic was recreated or truncated, so that a later row can have a lower offset.
#[must_use]
pub fn current_view(name: &str, source: Source<'_>, schema: &Schema, reuses_offsets: bool) -> Option<String> {
    schema.field(fixed::KEY)?;
    let decoded = schema.fields.iter().find(|field| Some(field.id) == schema.lineage.decoded_key);
    let decoded = decoded.map(|field| field.name.as_str());
    let fixed = fixed::COLUMNS.into_iter().map(|(name, _)| name).filter(|name| schema.field(name).is_some());
    let fixed: Vec<_> = fixed.chain(decoded).collect();
    let content = content(schema, &fixed);

    // Rows from before the column of decoded keys, or from while their schema was unreadable, have only the bytes.
    let key = decoded.map(identifier).map_or_else(
        || fixed::KEY.to_owned(),
        |decoded| {
            format!("coalesce({decoded}, max({decoded}) OVER (PARTITION BY _key), 'bytes ' || hex(_key))")
        },
    );
    // A tombstone has null in every other column.
    let metadata = list(fixed.iter().filter(|name| **name != "_value"));
    let mut deleted = format!("list_count([UNPACK(COLUMNS(* EXCLUDE ({metadata}))::VARCHAR)]) = 0");
    if content != Content::Rows {
        deleted = format!("{deleted} OR op = 'd'\n    OR {}", is_truncated(schema));
    } else if schema.field(DELETED).is_some() {
        deleted += " OR __deleted::VARCHAR = 'true'";
    }
    let columns = match content {
        Content::Rows if schema.field(DELETED).is_some() => {
            r#"* EXCLUDE (__deleted, "row.deleted", "row.time", "row.key", "row.number")"#.to_owned()
        }
        Content::Rows => r#"* EXCLUDE ("row.deleted", "row.time", "row.key", "row.number")"#.to_owned(),
        Content::Events => format!(r#""after".*, {}"#, list(fixed.iter())),
        Content::TextEvents => format!(r#""after", {}"#, list(fixed.iter())),
    };
    let view = identifier(&format!("{name}_current"));
    let scan = scan(source);
    let time = time(content != Content::Rows && schema.field("source").is_some(), reuses_offsets);
    let latest = latest(content);
    Some(format!(
        r#"CREATE OR REPLACE VIEW {view} AS
WITH records AS (FROM {scan}),
keyed AS (
  SELECT *, {key} AS "row.key",
    {deleted} AS "row.deleted"
  FROM records r WHERE _key IS NOT NULL),
timed AS (
  SELECT *, {time} AS "row.time"
  FROM keyed WINDOW earlier AS (PARTITION BY "row.key", _topic_partition ORDER BY _offset)),
numbered AS (
  SELECT *, row_number() OVER (PARTITION BY "row.key" ORDER BY "row.time" NULLS FIRST, _topic_partition, _offset) AS "row.number" FROM timed),
live AS (
  SELECT {columns}, "row.key", "row.number" FROM numbered
  QUALIFY "row.number" > max(if("row.deleted", "row.number", 0)) OVER (PARTITION BY "row.key")){latest};"#
    ))
}

fn content(schema: &Schema, fixed: &[&str]) -> Content {
    let ty = |name: &str| schema.field(name).map(|field| &field.ty);
    let is_known = |name: &str| fixed.contains(&name) || EVENT_FIELDS.contains(&name);
    // A function may have added fields to the events, or removed their source.
    let is_event = ty("op") == Some(&Primitive::String.into())
        && (ty("source").is_some() || schema.fields.iter().all(|field| is_known(&field.name)));
    match ty("after").filter(|_| is_event) {
        Some(Type::Struct(_)) => Content::Events,
        Some(Type::Primitive(Primitive::String)) => Content::TextEvents,
        _ => Content::Rows,
    }
}

fn scan(source: Source<'_>) -> String {
    match source {
        Source::Folder(url) => {
            format!("iceberg_scan('{}')", url.strip_prefix("file://").unwrap_or(url).replace('\'', "''"))
        }
        Source::Catalog(table) => {
            let (namespace, name) = table.rsplit_once('.').unwrap_or_default();
            format!("lake.{}.{}", identifier(namespace), identifier(name))
        }
    }
}

/// Returns the time that orders a key's rows. The greatest timestamp so far keeps a partition's order if a producer's clock goes back.
/// A change event keeps an older timestamp if the database's clock agrees, because a redrive writes old events after newer ones.
fn time(has_source: bool, reuses_offsets: bool) -> String {
    let in_order = "max(_timestamp) OVER earlier";
    if has_source {
        let changed = "try_cast(try_cast(source AS JSON) ->> 'ts_ms' AS BIGINT)";
        return format!("if({changed} =\n    max({changed}) OVER earlier, {in_order}, _timestamp)");
    }
    if reuses_offsets { "_timestamp" } else { in_order }.to_owned()
}

/// Returns the condition that a truncation follows the record `r`. A truncate event has no key and is in only one partition, so
/// PostgreSQL's log position decides where both have one.
fn is_truncated(schema: &Schema) -> String {
    let mut order =
        "if(t._topic_partition = r._topic_partition, t._offset > r._offset, t._timestamp > r._timestamp)"
            .to_owned();
    if schema.field("source").is_some() {
        let member = |row: &str, name: &str| format!("(try_cast({row}.source AS JSON) ->> '{name}')");
        let lsn = |row: &str| format!("try_cast({} AS HUGEINT)", member(row, "lsn"));
        order = format!(
            "coalesce({} = {}, true)\n      AND coalesce(nullif(sign({} - {}), 0) > 0,\n        {order})",
            member("t", "table"),
            member("r", "table"),
            lsn("t"),
            lsn("r"),
        );
    }
    format!("EXISTS (FROM records t WHERE t.op = 't' AND {order})")
}

/// Returns the rest of the query, which takes each column from the key's last row that has no placeholder in it. If every row has
/// one, the placeholder remains, because null would be a wrong value.
fn latest(content: Content) -> String {
    let pick = |value: &str| {
        let bytes: Vec<_> = PLACEHOLDER.bytes().map(|byte| byte.to_string()).collect();
        // Without its punctuation, an array or a map has the placeholder once or twice, or one number for each of its bytes.
        format!(
            r#"arg_max_null({value}, if(regexp_replace({value}::VARCHAR, '\.0+|[]["{{}}:=\\ ]', '', 'g') IN (
    '{PLACEHOLDER}', repeat('{PLACEHOLDER}', 2), '{PLACEHOLDER_BASE64}', '{PLACEHOLDER_UUID}',
    '{}'), 0, "row.number"))"#,
            bytes.join(",")
        )
    };
    if content != Content::TextEvents {
        let columns = pick(r#"COLUMNS(* EXCLUDE ("row.key", "row.number"))"#);
        return format!("\nSELECT {columns}\nFROM live GROUP BY \"row.key\"");
    }
    // An object without a placeholder keeps its text, because DuckDB rounds the long numbers that it parses.
    let member = pick("m.value");
    format!(
        r#",
members AS (
  SELECT "row.key", m.key, max("row.number") AS "row.number", arg_max(m.value, "row.number") AS last,
    {member} AS value
  FROM live, json_each(try_cast("after" AS JSON)) m GROUP BY "row.key", m.key),
objects AS (
  SELECT "row.key", "row.number", json_group_object(key, value) AS "row.after"
  FROM members GROUP BY ALL HAVING bool_or(value <> last))
SELECT * EXCLUDE ("row.key", "row.number", "row.after") REPLACE (coalesce("row.after"::VARCHAR, "after") AS "after")
FROM live LEFT JOIN objects USING ("row.key", "row.number")
QUALIFY "row.number" = max("row.number") OVER (PARTITION BY "row.key")"#
    )
}

fn list<'a>(names: impl Iterator<Item = &'a &'a str>) -> String {
    names.map(|name| identifier(name)).collect::<Vec<_>>().join(", ")
}

fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}
