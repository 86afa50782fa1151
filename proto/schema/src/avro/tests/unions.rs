//! The bare form of unions.

use super::*;
use crate::{Numbers, wire};

/// Decodes `input` to the bare form, and encodes what `change` makes of it. Returns that form, and the result with its branches.
fn convert(
    schema: &Schema,
    input: &str,
    change: impl Fn(&str) -> String,
) -> (String, Result<String, String>) {
    let body = schema.encode(1, &json(input), None).unwrap().split_off(wire::HEADER_BYTES);
    let (bare, origins) = schema.decode_bare(&body, 9999, Numbers::Bare).unwrap();
    let encoded = schema.encode_from(1, &json(&change(&bare)), None, Numbers::Bare, Some(&origins));
    let output = encoded.map(|payload| schema.decode(&payload[wire::HEADER_BYTES..], 9999).unwrap());
    (bare, output.map_err(|error| error.to_string()))
}

#[test]
fn value_is_bare_and_keeps_its_branch() {
    let symbols = "{'type':'enum','name':'E','symbols':['A']}";
    let [created, deleted] =
        ["Created", "Deleted"].map(|name| record(name, "{'name':'id','type':['int','long']}"));
    for (branches, input, bare) in [
        ("'int','long'".to_owned(), "{'long':5}", "5"),
        ("'null','float','double'".to_owned(), "{'double':0.5}", "0.5"),
        ("'double','float'".to_owned(), "{'float':0.12345678}", "0.12345678"),
        ("'float','double'".to_owned(), "{'double':'NaN'}", "NaN"),
        (format!("'double',{}", decimal(5, 2)), "{'bytes':'1.50'}", "1.50"),
        ("'string','bytes'".to_owned(), r"{'bytes':'\u00ff\u000a'}", r"'\u00ff\u000a'"),
        (format!("'string',{symbols}"), "{'E':'A'}", "'A'"),
        ("'long',{'type':'map','values':'long'}".to_owned(), "{'map':{'long':5}}", "{'long':5}"),
        (format!("'string',{created}"), "{'Created':{'id':{'long':1}}}", "{'id':1}"),
        (format!("{created},{deleted}"), "{'Deleted':{'id':{'long':1}}}", "{'Deleted':{'id':1}}"),
    ] {
        let schema = schema(&format!("[{branches}]"));
        assert_eq!(convert(&schema, input, str::to_owned), (json(bare), Ok(json(input))));
    }
}

#[test]
fn moved_value_keeps_its_branch_and_a_new_one_prefers_that_of_its_field() {
    let union = "['int','long','float','double']";
    let schema =
        schema(&record("R", &format!("{{'name':'a','type':{union}}},{{'name':'b','type':{union}}}")));
    for (input, result, output) in [
        ("{'a':{'long':5},'b':{'int':5}}", "{'b':5,'a':5}", "{'a':{'long':5},'b':{'int':5}}"),
        ("{'a':{'long':1},'b':{'int':2}}", "{'a':2,'b':1}", "{'a':{'int':2},'b':{'long':1}}"),
        ("{'a':{'double':1},'b':{'long':2}}", "{'a':3,'b':4}", "{'a':{'double':3.0},'b':{'long':4}}"),
        (
            "{'a':{'float':1},'b':{'long':2}}",
            "{'a':16777217,'b':0.5}",
            "{'a':{'int':16777217},'b':{'float':0.5}}",
        ),
        ("{'a':{'long':1},'b':{'long':2}}", "{'a':{'int':1},'b':2}", "{'a':{'int':1},'b':{'long':2}}"),
    ] {
        assert_eq!(convert(&schema, input, |_| result.to_owned()).1, Ok(json(output)), "{input}");
    }
}

#[test]
fn value_that_was_in_two_branches_of_one_field_fails() {
    let schema = schema("{'type':'array','items':['int','long']}");
    let last = |input, result: &str| convert(&schema, input, |_| result.to_owned()).1;
    assert_eq!(last("[{'int':4},{'long':5}]", "[5]"), Ok(json("[{'long':5}]")));
    assert_mentions(last("[{'int':5},{'long':5}]", "[5]").unwrap_err(), "5 in both branches int and long");
}

#[test]
fn new_number_avoids_a_float_that_would_round_it() {
    let schema = schema("['float','double']");
    for (result, output) in [("0.1", "{'double':0.1}"), ("0.5", "{'float':0.5}"), ("0.3", "{'float':0.3}")] {
        assert_eq!(convert(&schema, "{'float':0.3}", |_| result.to_owned()).1, Ok(json(output)), "{result}");
    }
}

#[test]
fn object_names_a_branch_only_if_it_is_no_value_of_the_unions_map() {
    for (values, output) in [("long", "{'map':{'long':5}}"), ("string", "{'long':5}")] {
        let schema = schema(&format!("['long','string',{{'type':'map','values':'{values}'}}]"));
        assert_eq!(convert(&schema, "{'string':'x'}", |_| "{'long':5}".to_owned()).1, Ok(json(output)));
    }
}
