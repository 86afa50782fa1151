//! Tests the ways in which a jq function deletes keys.

use super::{KEYLESS_DELETION, REKEYED_TOMBSTONE};
use crate::{Code, Input, Jq, Output, testing};
use cairn_client::Header;

fn jq(expression: &str) -> Jq {
    Jq { expression: expression.into(), ..Jq::default() }
}

fn keyed(value: &str) -> Input {
    Input { key: Some("k".into()), ..testing::input(value) }
}

fn run(code: Jq, keyed_outputs: &[usize], input: Input) -> Result<Vec<Output>, String> {
    let mut spec = testing::spec(Code::Jq(code), &["eu", "us"]);
    spec.keyed_outputs = keyed_outputs.to_vec();
    testing::run(spec, vec![input]).unwrap().0.remove(0)
}

/// Returns `TOPIC:KEY=VALUE` for each output, with `-` for a null key or value, or the reason of the failure.
fn summary(code: Jq, keyed_outputs: &[usize], input: Input) -> String {
    let text = |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or(b"-")).into_owned();
    let line = |output: &Output| {
        format!(
            "{}:{}={}",
            ["eu", "us"][output.topic],
            text(output.key.as_deref()),
            text(output.value.as_deref())
        )
    };
    match run(code, keyed_outputs, input) {
        Ok(outputs) => outputs.iter().map(line).collect::<Vec<_>>().join(" "),
        Err(reason) => reason,
    }
}

const DELETION: &str = r#"{"before": {"id": 7}, "after": null, "region": "us"}"#;

#[test]
fn null_result_is_a_tombstone_if_it_has_a_key() {
    assert_eq!(summary(jq(".after"), &[], keyed(DELETION)), "eu:k=- us:k=-");
    assert_eq!(summary(jq(".after"), &[], testing::input(DELETION)), "eu:-=null us:-=null");
    let routed = Jq { route: Some(".region".into()), ..jq(".after") };
    assert_eq!(summary(routed, &[], keyed(DELETION)), "eu:k=- us:k=-");
}

#[test]
fn null_result_deletes_a_new_key_only_if_the_input_provides_it() {
    for (key, expected) in [
        ("$value.before.id", "us:7=-"),
        ("$value.after.id", KEYLESS_DELETION),
        (".id | tostring", REKEYED_TOMBSTONE),
        (".id // $key", "eu:k=- us:k=-"),
        (".id // empty", ""),
    ] {
        let code = Jq { key: Some(key.into()), route: Some("$value.region".into()), ..jq(".after") };
        assert_eq!(summary(code, &[], keyed(DELETION)), expected, "{key}");
    }
}

#[test]
fn keyed_output_without_a_result_gets_a_tombstone() {
    let filter = || jq("select(. > 1)");
    assert_eq!(summary(filter(), &[1], keyed("1")), "us:k=-");
    assert_eq!(summary(filter(), &[1], keyed("2")), "eu:k=2 us:k=2");
    assert_eq!(summary(filter(), &[1], testing::input("1")), "");
    assert_eq!(summary(filter(), &[], keyed("1")), "");
    let routed = Jq { route: Some(".".into()), ..jq(".") };
    assert_eq!(summary(routed, &[0, 1], keyed(r#""us""#)), r#"us:k="us" eu:k=-"#);
}

#[test]
fn tombstone_of_a_filtered_or_routed_record_has_only_the_keys_schema_header() {
    let header = |name: &'static str| Header { key: name.into(), value: Some("x".into()) };
    for code in [jq("empty"), Jq { route: Some(r#""us""#.into()), ..jq("null") }] {
        let input = Input { headers: vec![header("__key_schema_id"), header("email")], ..keyed("1") };
        let outputs = run(code, &[0], input).unwrap();
        assert_eq!(outputs[0].headers, [("__key_schema_id".to_owned(), Some("x".into()))]);
    }
}
