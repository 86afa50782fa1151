//! Tests jq functions in real children, and the JSON parser against `serde_json`.

use super::{read, write};
use crate::{Code, Error, Input, Jq, Outcome, Output, testing};
use cairn_client::Header;
use proptest::prelude::*;

fn jq(expression: &str) -> Jq {
    Jq { expression: expression.into(), ..Jq::default() }
}

fn run(code: Jq, inputs: Vec<Input>) -> Result<(Vec<Outcome>, Vec<String>), Error> {
    let mut spec = testing::spec(Code::Jq(code), &["eu", "us"]);
    spec.env.insert("MODE".into(), "strict".into());
    testing::run(spec, inputs)
}

/// Returns the first output's value for each input, or the reason of its failure.
fn values(expression: &str, inputs: &[&str]) -> Vec<String> {
    let (outcomes, _) = run(jq(expression), inputs.iter().copied().map(testing::input).collect()).unwrap();
    let first = |outputs: Vec<Output>| String::from_utf8(outputs[0].value.clone().unwrap().into()).unwrap();
    outcomes.into_iter().map(|outcome| outcome.map_or_else(|reason| reason, first)).collect()
}

#[test]
fn numbers_keep_their_digits_and_outputs_are_valid_json() {
    let numbers = "[12345678901234567890123,0.10000000000000000001,1.50,1e1000,-0]";
    assert_eq!(values("map(.)", &[numbers]), [numbers]);
    assert_eq!(values(".", &["{ \"a\" : 1 }"]), ["{ \"a\" : 1 }"]);
    assert_eq!(
        values(
            r#"[nan, infinite, 4 / 2, "\(3 / 1.5)", 01.5, ("/w==" | @base64d), 9007199254740992 + .]"#,
            &["1"]
        ),
        ["[null,1.7976931348623157e+308,2,\"2\",1.5,\"\u{fffd}\",9007199254740993]"]
    );
    assert_eq!(
        values("{(.): 1}", &["1", "NaN", "{} # comment", "", "\u{feff}\"a\"\r"]),
        [
            "an object's key must be a string, not 1",
            "the value is not JSON: expected a value at byte 0",
            "the value is not JSON: expected the end at byte 3",
            "the value is not JSON: expected a value at byte 0",
            r#"{"a":1}"#,
        ]
    );
}

#[test]
fn assignments_and_deletions_follow_jq() {
    let expression = r#"[(.x.y[1] = 1), (.n[.k] += 2), del(.k), del(.a[0, -1], .no.such).a, (.a[] |= select(. > 2)).a, (.no[]?.x = 1 | has("no")), (try (1 / 0) catch .)]"#;
    let expected = r#"[{"k":"z","a":[1,2,3],"b":0,"x":{"y":[null,1]}},{"k":"z","a":[1,2,3],"b":0,"n":{"z":2}},{"a":[1,2,3],"b":0},[2],[3],false,"cannot divide by zero"]"#;
    assert_eq!(values(expression, &[r#"{"k":"z","a":[1,2,3],"b":0}"#]), [expected]);
}

#[test]
fn expression_sees_the_record_and_only_the_declared_environment() {
    let headers = vec![Header { key: "h".into(), value: Some("v".into()) }];
    let input = Input {
        partition: 1,
        offset: 2,
        timestamp_ms: 3,
        key: Some("k".into()),
        headers,
        ..testing::input("4")
    };
    let expression =
        "debug | [$key, $headers, $partition, $offset, $timestamp, $value, env, $ENV.MODE], halt, 5";
    let (outcomes, logs) = run(jq(expression), vec![input]).unwrap();
    let output = |topic| Output {
        topic,
        key: Some("k".into()),
        value: Some(r#"["k",{"h":"v"},1,2,3,4,{"MODE":"strict"},"strict"]"#.into()),
        headers: vec![("h".into(), Some("v".into()))],
    };
    assert_eq!((outcomes, logs), (vec![Ok(vec![output(0), output(1)])], vec![r#"["DEBUG:",4]"#.into()]));
}

#[test]
fn key_and_route_apply_to_each_result_and_tombstones_bypass_them() {
    let code = Jq { key: Some(".k".into()), route: Some(".to[]".into()), ..jq(".[]") };
    let inputs = [r#"[{"k":"a","to":["us"]},{"to":[]},{"k":[1],"to":["eu"]}]"#, r#"[{"to":["eu",null]}]"#];
    let tombstone = Input { key: Some("t".into()), ..Input::default() };
    let (outcomes, _) =
        run(code, inputs.map(testing::input).into_iter().chain([tombstone]).collect()).unwrap();
    let summary = |outputs: Vec<Output>| {
        outputs.into_iter().map(|one| (one.topic, one.key.unwrap(), one.value.is_some())).collect()
    };
    assert_eq!(
        outcomes.into_iter().map(|outcome| outcome.map(summary)).collect::<Vec<Result<Vec<_>, _>>>(),
        [
            Ok(vec![(1, "a".into(), true), (0, "[1]".into(), true)]),
            Err("route expression: null is not one of the output topics (eu, us)".into()),
            Ok(vec![(0, "t".into(), false), (1, "t".into(), false)]),
        ]
    );
}

#[test]
fn invalid_code_is_rejected_with_its_position() {
    for (code, message) in [
        (jq(".a |\n select(.b > )"), "invalid jq expression: expected term at line 2, column 14, before `)`"),
        (jq("selekt($x)"), "selekt/1 is not defined"),
        (jq("input"), "input/0 is not defined"),
        (jq(r#"import "data" as $data; ."#), "cannot load modules"),
        (
            Jq { key: Some("[".into()), ..jq(".") },
            "invalid key expression: expected closing bracket at the end",
        ),
        (Jq { schema: Some("7".into()), ..jq(".") }, "write id:7"),
    ] {
        let error = run(code, Vec::new()).unwrap_err();
        assert!(matches!(&error, Error::Invalid(text) if text.contains(message)), "{error}");
    }
}

#[test]
fn lone_surrogates_are_replaced_and_deep_nesting_is_rejected() {
    assert_eq!(read::json(&r#""\ud83d\ude00\ud83d\u0041""#.into()).unwrap().to_string(), "\"😀\u{fffd}A\"");
    assert!(read::json(&"[".repeat(100_000).into()).unwrap_err().contains("512 levels"));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3000))]

    #[test]
    fn parser_and_writer_agree_with_serde_json(
        start in prop::sample::select(&["", "[", "{\"a\":", "[\"", "[1"][..]),
        middle in prop::collection::vec(prop::sample::select(&[
            "[", "]", "{", "}", ",", ":", "\"", "\"b\"", "\\", "n", "u00e9", "é", "0", "1", "-", ".", "e", " ", "\n", "null",
        ][..]), 0..4),
        end in prop::sample::select(&["", "]", "}", "\"]", "1]"][..]),
    ) {
        let text = format!("{start}{}{end}", middle.concat());
        let ours = read::json(&text.clone().into()).ok().map(|value| {
            let mut out = Vec::new();
            write::json(&value, &mut out, usize::MAX).unwrap();
            serde_json::from_slice::<serde_json::Value>(&out).ok()
        });
        let is_valid = serde_json::from_str::<serde::de::IgnoredAny>(&text).is_ok();
        prop_assert_eq!(ours, is_valid.then(|| serde_json::from_str(&text).ok()), "{}", text);
    }
}
