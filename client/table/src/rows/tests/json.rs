//! Columns from JSON without a schema.

use super::{Table, beside_misfit};
use crate::rows::Format;
use serde_json::json;

fn table(columns: &[&str]) -> Table {
    Table::new(Format::Json, columns)
}

#[test]
fn each_top_level_field_is_a_column_and_nested_values_are_text() {
    let mut table = table(&[]);
    let rows = table.commit(&[
        r#"{"id":1,"name":"a\n","unset":null}"#,
        r#" { "ok" : true, "tags": [1, 2.50], "name": 5, "big": 18446744073709551615 } "#,
        "{}",
    ]);
    let second = json!({"ok": true, "tags": "[1, 2.50]", "name": "5", "big": "18446744073709551615"});
    assert_eq!(rows, [json!({"id": 1.0, "name": "a\n"}), second, json!({})]);
    assert_eq!(
        table.columns(),
        ["id: double", "name: string", "ok: boolean", "tags: string", "big: decimal(38, 0)"]
    );
}

#[test]
fn whole_number_may_become_fractional_and_no_integer_is_rounded() {
    let mut table = table(&[]);
    let large = 9_007_199_254_740_993_i64;
    let values = [json!({"a": 2, "id": 1, "c": 0.5}), json!({"id": large, "c": large})];
    let rows = table.commit(&values.map(|value| value.to_string()));
    assert_eq!(rows[0], json!({"a": 2.0, "id": 1, "c": 0.5}));
    assert_eq!(beside_misfit(&rows[1], "field `c`"), json!({"id": large, "c__long": large}));
    let values = [json!({"a": 1.5}), json!({"a": large, "id": 0.5})];
    let rows = table.commit(&values.map(|value| value.to_string()));
    assert_eq!(rows[0], json!({"a": 1.5}));
    assert_eq!(
        beside_misfit(&rows[1], "the first of 2 values"),
        json!({"a__long": large, "id__double": 0.5})
    );
}

#[test]
fn only_a_declared_column_rounds_a_fraction() {
    let mut table = table(&["rounds:double"]);
    // The first commit has a tentative column, and the second a stored one.
    for _ in 0..2 {
        let rows = table.commit(&[
            r#"{"a":1.000000000000000001,"rounds":1.000000000000000001}"#,
            r#"{"a":19.99}"#,
            r#"{"a":12345678901234567.89}"#,
        ]);
        assert_eq!(
            beside_misfit(&rows[0], "field `a`: the column's type double would round"),
            json!({"rounds": 1.0})
        );
        assert_eq!(rows[1], json!({"a": 19.99}));
        assert_eq!(beside_misfit(&rows[2], "would round"), json!({}));
    }
    assert_eq!(table.columns(), ["rounds: double", "a: double"]);
}

#[test]
fn value_of_another_type_fills_a_companion_and_a_quoted_number_also_its_column() {
    let mut table = table(&[]);
    for _ in 0..2 {
        let rows = table.commit(&[
            r#"{"a":1,"ok":true}"#,
            r#"{"a":"12.50","ok":1}"#,
            r#"{"a":"007","ok":[]}"#,
            r#"{"a":false}"#,
            r#"{"a":"1.000000000000000001"}"#,
            r#"{"a":2,"a":"x"}"#,
        ]);
        assert_eq!(rows[1], json!({"a": 12.5, "a__string": "12.50", "ok__double": 1.0}));
        assert_eq!(rows[2], json!({"a__string": "007", "ok__string": "[]"}));
        assert_eq!(rows[3], json!({"a__boolean": false}));
        assert_eq!(beside_misfit(&rows[4], "would round"), json!({"a__string": "1.000000000000000001"}));
        assert_eq!(beside_misfit(&rows[5], "the same column"), json!({"a": 2.0}));
    }
    assert_eq!(table.columns().len(), 6);
}

#[test]
fn odd_field_leaves_the_other_columns_filled() {
    let wide: Vec<_> = (0..1000).map(|index| format!(r#""f{index}":1"#)).collect();
    for (field, reason) in [
        (r#""b":"text""#.to_owned(), "field `b`: the column's type boolean cannot hold this string"),
        (r#""b":"\udc00""#.to_owned(), "not valid Unicode"),
        (r#""at":1900000000"#.to_owned(), "looks like seconds"),
        (r#""x.y":2"#.to_owned(), "the same column"),
        (r#""x_y":null"#.to_owned(), "the same column"),
        (format!(r#""{}":1"#, "n".repeat(256)), "longer than 255"),
        (format!(r#""new":{}{}"#, "[".repeat(64), "]".repeat(64)), "64 levels"),
        (wide.join(","), "more than 1000 columns"),
    ] {
        let mut table = table(&["x_y:long", "b:boolean", "at:timestamptz", "z:long"]);
        let rows = table.commit(&[format!(r#"{{"x_y":1,{field},"z":3}}"#)]);
        assert_eq!(beside_misfit(&rows[0], reason), json!({"x_y": 1, "z": 3}));
        assert_eq!(table.columns().len(), 4);
    }
}

#[test]
fn value_that_is_no_object_keeps_its_bytes_and_changes_no_column() {
    let misfits = [
        (br#"{"new":1,"a":9007199254740993,"#.to_vec(), "invalid JSON"),
        (br#"{"a":0.5} x"#.to_vec(), "invalid JSON"),
        (b"{\"a\":\"\xff\"}".to_vec(), "invalid JSON"),
        (b"[1]".to_vec(), "not a JSON object"),
        (Vec::new(), "not a JSON object"),
        (b"\0\0\0\0\x01{}".to_vec(), "the format `registry`"),
        (format!(r#"{{"new":{}"#, "[".repeat(100_000)).into_bytes(), "invalid JSON"),
    ];
    for (value, reason) in misfits {
        let mut table = table(&[]);
        let rows = table.commit(&[br#"{"a":1,"b":true}"#.to_vec(), value, br#"{"a":2,"new":"x"}"#.to_vec()]);
        assert_eq!(beside_misfit(&rows[1], reason), json!({}));
        assert_eq!([&rows[0], &rows[2]], [&json!({"a": 1.0, "b": true}), &json!({"a": 2.0, "new": "x"})]);
        assert_eq!(table.columns(), ["a: double", "b: boolean", "new: string"]);
        assert_eq!(table.last_id, 13);
    }
}

#[test]
fn field_cannot_overwrite_a_fixed_column_or_a_column_of_another_case() {
    let mut table = table(&[]);
    let value = r#"{"_offset":9,"_error":"no","p":1,"P":2}"#;
    for _ in 0..2 {
        assert_eq!(table.commit(&[value]), [json!({"_offset_": 9.0, "_error_": "no", "p": 1.0, "P_": 2.0})]);
    }
}

#[test]
fn declared_types_apply() {
    let mut table = table(&[
        "a:double",
        "m:decimal(9,2)",
        "n:decimal(18,0)",
        "at:timestamptz",
        "d:date",
        "t:time",
        "f:float",
    ]);
    let rows = table.commit(&[
        r#"{"a":1,"m":"-1.5","n":-3,"at":"1970-01-01T00:00:01Z","d":"1970-01-03","t":"00:00:02","f":0.5}"#,
    ]);
    assert_eq!(
        rows,
        [json!({"a": 1.0, "m": "-150", "n": "-3", "at": 1_000_000, "d": 2, "t": 2_000_000, "f": 0.5})]
    );
}

#[test]
fn existing_column_accepts_milliseconds_near_1970_once_it_declares_that_unit() {
    let mut table = table(&["at:timestamptz"]);
    let value = [r#"{"at":5000,"b":true}"#];
    assert_eq!(beside_misfit(&table.commit(&value)[0], "timestamptz(ms)"), json!({"b": true}));
    table.options.columns = vec!["at:timestamptz(ms)".parse().unwrap()];
    assert_eq!(table.commit(&value), [json!({"at": 5_000_000, "b": true})]);
    assert_eq!(table.columns(), ["at: timestamptz", "b: boolean"]);
}
