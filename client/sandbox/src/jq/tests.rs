//! Tests jq functions in real children, and the JSON parser against `serde_json`.

use super::{link, read, write};
use crate::{Code, Error, Input, Jq, Outcome, Output, testing};
use cairn_client::Header;
use cairn_jq::{parse, tree::Signature};
use jaq_core::load::{Arena, parse::Def};
use proptest::prelude::*;
use std::{collections::BTreeSet, time::Duration};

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
fn definition_of_release_0_1_1_keeps_its_precedence() {
    let expression =
        "[(.a |= .b? // 7).a, (.a = .b // 1 or false).a, .c * .a % 4, 12 / .a % 4, (.b // .a = 5).a]";
    let results = |numbers_as_strings| {
        let inputs = vec![testing::input(r#"{"a":7,"b":null,"c":4}"#)];
        let (mut outcomes, _) = run(Jq { numbers_as_strings, ..jq(expression) }, inputs).unwrap();
        outcomes.remove(0).unwrap().remove(0).value.unwrap()
    };
    assert_eq!(results(true), "[7,true,12,4,5]");
    assert_eq!(results(false), "[null,null,0,1,5]");
}

/// Checks lines of the form `EXPRESSION => RESULTS` on the input null, in one child. An error ends the results with `"error"`.
fn assert_results(cases: &str) {
    let cases: Vec<_> = cases.trim().lines().map(|line| line.trim().split_once(" => ").unwrap()).collect();
    let attempts: Vec<_> = cases.iter().map(|case| format!("[try ({}) catch \"error\"]", case.0)).collect();
    let indexes: Vec<_> = (0..cases.len()).map(|index| index.to_string()).collect();
    let inputs: Vec<_> = indexes.iter().map(String::as_str).collect();
    let branches = attempts
        .iter()
        .enumerate()
        .map(|(index, attempt)| format!("(select(. == {index}) | null | {attempt})"));
    for ((expression, expected), found) in
        cases.iter().zip(values(&branches.collect::<Vec<_>>().join(","), &inputs))
    {
        assert_eq!(found, format!("[{expected}]"), "{expression}");
    }
}

#[test]
fn conversions_yield_one_value_or_fail() {
    assert_results(
        r#"
        "", "2031-04-17", "1,250.00", "1 2", " 1", null | tonumber? // "no" => "no","no","no","no","no","no"
        "1250", "+.50", "12345678901234567890.10" | tonumber => 1250,0.50,12345678901234567890.10
        "", "true false", "true" | toboolean? // "no" => "no","no",true
        "", "1 2", "{1:2}", "[01,NaN,\"01\"]" | fromjson? // "no" => "no","no","no",[1,null,"01"]
        "YQ", "YQ==", "YWI", "Y" | @base64d => "a","a","ab","error"
        "%41", "%4" | @urid => "A","error"
        (9 | sqrt), 1e3, 1.50, 1 / 1e5, nan | tostring => "3","1E+3","1.50","1e-05","null"
        "#,
    );
}

#[test]
fn decimals_and_large_integers_compare_exactly_and_compute_as_numbers() {
    assert_results(
        r#"
        12.50 > 100, 12.50 == 12.5, 12.50 * 2, 0.1 + 0.2 == 0.30000000000000004 => false,true,25,true
        0.10000000000000000001 > 0.1, 9007199254740993.0 == 9007199254740992 => true,false
        [9007199254740993, 9007199254740992.5, 9007199254740993.00] | unique => [9007199254740992.5,9007199254740993]
        -12345678901234567890.10 | -., abs, ([.] | max) => 12345678901234567890.10,12345678901234567890.10,-12345678901234567890.10
        18446744073709551615 | . + 1, . % 10, floor => 18446744073709551616,5,18446744073709551615
        2.5 % 2, 2 * 7 % 4, 1 % 0.5 => 0,2,"error"
        "#,
    );
}

#[test]
fn syntax_and_order_of_evaluation_follow_jq() {
    assert_results(
        r#"
        .5, 1., "\ud83d\ude00", $__loc__.line => 0.5,1,"😀",1
        (.a = .b // 1), (.a = (.b // 1)) => {"a":null},{"a":1}
        (1, 2) + (10, 20) => 11,12,21,22
        "\(1, 2)\(3, 4)" => "13","23","14","24"
        {a: error, b: empty} => "error"
        reduce (1, 2) as $x (0; . + 1, . + 10), reduce 1 as $x (0; empty) => 20,null
        foreach (1, 2) as $x (0; . + 1, . + 10) => 1,10,11,20
        label $out | 1, break $out, 2 => 1
        [1], 2 | . as [$a] ?// $b | [$a, $b] => [1,null],[null,2]
        [4, 5, 6] | .[1.0], .[1.5], .[:length / 2], (null | .[1:]), {}[0] => 5,5,[4,5],null,"error"
        {a: {b: 1, c: 2, d: 3}} | (.a.b, .x.y) |= empty => {"a":{"c":2,"d":3}}
        {a: [1, {}]} | fromstream(tostream) => {"a":[1,{}]}
        [{c: "de"}] | JOIN({de: "EUR"}; .c), ("/eu/" | trimstr("/")) => [[{"c":"de"},"EUR"]],"eu"
        "#,
    );
}

#[test]
fn regular_expressions_follow_oniguruma() {
    assert_results(
        r#"
        "17" | scan("(-)?([0-9]+)"), capture("(?<sign>-)?") => [null,"17"],{"sign":null}
        "Straße ٣" | test(["STRASSE", "i"]), test("^\\w+ \\d$"), match("e").offset => true,true,5
        "a1 b22 c3" | [scan("(?<![ab\\d])\\d|(?<=a)\\d")], gsub("(?<d>\\d)\\k<d>"; .d) => ["1","3"],"a1 b2 c3"
        "a\nb\n" | test("b$"), test("a.b"; "s"), test("a.b"; "p"), test("(") => true,false,true,"error"
        "a" * 5000 | test("(a*)*b") => false
        "#,
    );
}

#[test]
fn dates_follow_the_c_library() {
    assert_results(
        r#"
        1700000000.5, 1700000000000, [2023, 13, 30] | todate => "2023-11-14T22:13:20Z","55840-11-08T22:13:20Z","2024-03-01T00:00:00Z"
        1609459200 | strftime("%c|%G-W%V|%-d") => "Fri Jan  1 00:00:00 2021|2020-W53|1"
        "3 feb 24 1:05 PM" | strptime("%d %b %y %I:%M %p") | ., mktime => [2024,1,3,13,5,0,6,33],1706965500
        "#,
    );
}

#[test]
fn try_cannot_hide_what_is_not_supported() {
    let failure = |expression| values(expression, &["\"a\""]).concat();
    assert!(failure(r#"test("\\Ka")?"#).contains("not supported"));
    assert!(failure(r#"test("\\xc3\\xa9")?"#).contains("not supported"));
    assert!(failure(r#"0 | strftime("%J")?"#).contains("not supported"));
    assert_eq!(failure("try halt_error catch 1"), "a");
}

#[test]
fn extensions_of_earlier_releases_keep_working() {
    assert_results(
        r#"
        1 < 2 == true, (.a?//3), (def @twice: . + .; @twice "\("a")"), {a: 1 as $x | $x} => true,3,"aa",{"a":1}
        ("&lt;" | @htmld), ("é" | tobytes | length, .[0]), ([[1]] | [leaf_paths]), (2 | pow10) => "<",2,195,[[0,0]],100
        (null | ltrimstr("a")), ([{k: 1, v: 2}] | from_entries), ("ab" | capture("(?P<x>a)")) => null,{"1":2},{"x":"a"}
        "1970-01-01T01:00:01.5+01:00" | fromdate, (1.5 | strftime("%S%.f")) => 1.5,"01.5"
        ("1969-12-31T23:59:59Z" | fromdate), ([{key: null, value: 1}] | from_entries) => -1,{"null":1}
        "é4000-1234" | (.[1:5] = "*"), (.[-1:] |= . + .), (.[1:] = 1) => "é*-1234","é4000-12344","error"
        "a1\té" | gsub("[\\u0000-\\u001f]"; ""), gsub("[\\x80-\\xff]"; ""), test("\\u{e9}") => "a1é","a1\t",true
        "#,
    );
}

fn all_definitions(arena: &Arena) -> Vec<Def<&str>> {
    let own = include_str!("builtins.jq")
        .split("\ndef ")
        .skip(1)
        .map(|text| parse::definition(text, arena).unwrap());
    let mut definitions: Vec<Def<&str>> =
        jaq_core::defs().chain(jaq_std::defs()).chain(jaq_json::defs()).collect();
    definitions.extend(own);
    definitions
}

#[test]
fn every_definition_of_jaq_and_of_cairn_compiles() {
    let arena = Arena::default();
    let definitions = all_definitions(&arena);
    let call = |definition: &Def<&str>| match definition.args.len() {
        0 => definition.name.to_owned(),
        count => format!("{}({})", definition.name, vec!["."; count].join(";")),
    };
    run(jq(&definitions.iter().map(call).collect::<Vec<_>>().join(",")), Vec::new()).unwrap();
}

#[test]
fn only_the_filters_that_an_expression_needs_are_compiled() {
    let arena = Arena::default();
    let mut body = parse::expression("select(.amount > 100)", parse::Precedence::Jq, &arena).unwrap();
    let linked = link::link(&mut body, &arena).unwrap();
    assert_eq!(linked.definitions.iter().map(|definition| definition.name).collect::<Vec<_>>(), ["select"]);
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
fn key_and_route_apply_to_each_result() {
    let code = Jq { key: Some(".k".into()), route: Some(".to[]".into()), ..jq(".[]") };
    let inputs = [r#"[{"k":"a","to":["us"]},{"to":[]},{"k":[1],"to":["eu"]}]"#, r#"[{"to":["eu",null]}]"#];
    let (outcomes, _) = run(code, inputs.map(testing::input).into()).unwrap();
    let summary = |outputs: Vec<Output>| {
        outputs.into_iter().map(|one| (one.topic, one.key.unwrap(), one.value.is_some())).collect()
    };
    assert_eq!(
        outcomes.into_iter().map(|outcome| outcome.map(summary)).collect::<Vec<Result<Vec<_>, _>>>(),
        [
            Ok(vec![(1, "a".into(), true), (0, "[1]".into(), true)]),
            Err("route expression: null is not one of the output topics (eu, us)".into()),
        ]
    );
}

#[test]
fn tombstone_reaches_every_output_unless_the_function_changes_keys() {
    let tombstones = || vec![Input { key: Some("t".into()), ..Input::default() }, Input::default()];
    let copies = |key: Option<&'static str>| -> Outcome {
        let copy = |topic| Output { topic, key: key.map(Into::into), value: None, headers: Vec::new() };
        Ok(vec![copy(0), copy(1)])
    };
    let routed = Jq { route: Some("empty".into()), ..jq("error") };
    assert_eq!(run(routed, tombstones()).unwrap().0, [copies(Some("t")), copies(None)]);
    let failed = || Err(crate::REKEYED_TOMBSTONE.into());
    for (key, expected) in [
        (".customer", failed()),
        (".id | tostring", failed()),
        (".id | ascii_downcase", failed()),
        ("$key, $key", failed()),
        ("$key", copies(Some("t"))),
        (".id // $key", copies(Some("t"))),
        (".customer // empty", Ok(Vec::new())),
    ] {
        let rekeyed = Jq { key: Some(key.into()), ..jq(".") };
        assert_eq!(run(rekeyed, tombstones()).unwrap().0, [expected, copies(None)], "{key}");
    }
}

#[test]
fn invalid_code_is_rejected_with_its_position() {
    for (code, message) in [
        (jq(".a |\n select(.b > )"), "invalid jq expression: expected term at line 2, column 14, before `)`"),
        (jq("selekt($x)"), "selekt/1 is not defined"),
        (jq("input"), "input/0 is not defined"),
        (jq(r#"import "data" as $data; ."#), "cannot load modules"),
        (Jq { key: Some("[".into()), ..jq(".") }, "invalid key expression: expected term at the end"),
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

#[test]
fn each_value_of_an_argument_has_its_result() {
    assert_results(
        r#"
        nth(5, 7; range(10)) => 5,7
        [nth(empty; 1)] => []
        nth(1, -1; 4, 5) => 5,"error"
        [4, 5] | path(nth(1, 0; .[])) => [1],[0]
        "#,
    );
}

#[test]
fn check_of_the_brokers_knows_the_same_builtins_and_variables() {
    let arena = Arena::default();
    let definitions = all_definitions(&arena).into_iter();
    let natives = super::builtins::natives().chain(jaq_core::funs()).chain(jaq_std::funs());
    let all =
        definitions.map(|one| (one.name, one.args.len())).chain(natives.map(|one| (one.0, one.1.len())));
    let public: BTreeSet<_> = all.filter(|(name, _)| !name.starts_with(['_', '!'])).collect();
    let listed: BTreeSet<_> = cairn_jq::builtins().collect();
    let differences: Vec<_> = public.symmetric_difference(&listed).collect();
    assert!(differences.is_empty(), "update {differences:?} in proto/jq/src/builtins.txt");
    let call =
        |(name, arity): Signature| format!("{name}({})", vec!["."; arity].join("; ")).replace("()", "");
    let calls: Vec<_> = listed.into_iter().map(call).collect();
    run(jq(&calls.join(", ")), Vec::new()).unwrap();
    assert_eq!(cairn_jq::VARIABLES[1..], super::VARIABLES.map(|(name, _)| name));
}

#[test]
fn check_of_the_brokers_agrees_with_the_compiler_on_scopes() {
    for expression in [
        "\u{feff}$ENV, $key, $__loc__, @csv \"\\(.)\"",
        "$keys",
        "@cvs \"a\"",
        "select(.; .)",
        "{$a}",
        ". as [$a, {b: $b, $c}] | {$a, $b, $c}",
        "(. as $a | $a), $a",
        "$a as $a | .",
        ". as {a: $a, ($a): $b} | .",
        ". as [$a] ?// {($a): $b} | $a, $b",
        "reduce .[] as $a (0; $a)",
        "reduce .[] as $a ($a; 0)",
        "reduce .[] as $a (0; 1; 2)",
        "foreach .[] as $a (0; $a; $a)",
        "foreach .[] as $a (0)",
        "label $a | break $a",
        "label $a | $a",
        ". as $a | break $a",
        "def f: f; def g: f; g",
        "def f: g; def g: 1; f",
        "(def f: 1; f), f",
        "def f(g; $a): g, a, $a; f(1; 2)",
        "def f(g): $g; 1",
        "def f(g): 1; g",
        "(def map(f): 1; 1), map(.)",
        "def @x: 1; @x \"a\"",
    ] {
        assert_eq!(
            cairn_jq::check(&jq(expression)).is_ok(),
            run(jq(expression), Vec::new()).is_ok(),
            "{expression}"
        );
    }
}

#[test]
fn highest_trees_that_pass_the_check_of_the_brokers_run() {
    let stages = parse::HEIGHT_MAX - 6;
    // The rewrite turns each slice into three levels, which is the most for any term.
    for expression in [".|".repeat(stages) + ".", ".".to_owned() + &"[..:..]".repeat(stages)] {
        for code in [jq(&expression), Jq { key: Some(expression.clone()), ..jq(".") }] {
            cairn_jq::check(&code).unwrap();
            let mut spec = testing::spec(Code::Jq(code), &["out"]);
            spec.limits.time = Duration::from_secs(30);
            let (outcomes, _) = testing::run(spec, vec![testing::input("null")]).unwrap();
            assert_eq!(outcomes[0].as_ref().map(Vec::len), Ok(1));
        }
    }
}
