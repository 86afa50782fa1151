//! Syntax, identity, drafts and references.

use super::{accepts, quoted, schema};
use crate::json::uri::join;
use crate::{Dependency, Format, Level, Schema};

#[test]
fn identity_ignores_layout_and_normalizing_sorts_keys() {
    let saved = schema("{\r\n  'type': 'number',\r\n  'maximum': 1.50\r\n}\r\n");
    assert_eq!(saved.canonical(), r#"{"type":"number","maximum":1.50}"#);
    assert_eq!(saved.normalized(), r#"{"maximum":1.50,"type":"number"}"#);
}

#[test]
fn invalid_schema_is_rejected_with_its_line() {
    for (member, expected) in [
        ("'type':'record'", "`type` must be object, array"),
        ("'required':true", "`required` must be an array"),
        ("'minLength':-1", "`minLength` must be an integer"),
        ("'multipleOf':0", "`multipleOf` must be greater than 0"),
        ("'properties':{'a':'string'}", "expected a schema"),
        ("// a comment", "comments are not allowed"),
        ("'$ref':'#/$defs/a'", "does not exist"),
        ("'$ref':'customer.json'", "add a reference with that name"),
        ("'anyOf':[{'not':{'$ref':'#'}}]", "endless loop"),
    ] {
        let error =
            Schema::parse(Format::Json, &quoted(&format!("{{\r\n{member}}}")), &[]).unwrap_err().to_string();
        assert!(error.starts_with("line 2,") && error.contains(expected), "{error}");
    }
}

#[test]
fn references_resolve_by_pointer_anchor_and_id() {
    for text in [
        "{'$ref':'#/components/a~1b%20c/0','components':{'a/b c':[{'const':1}]}}",
        "{'$ref':'#one','$defs':{'a':{'$anchor':'one','const':1}}}",
        "{'$ref':'#one','definitions':{'a':{'$id':'#one','const':1}}}",
        "{'$ref':'#one','definitions':{'a':{'id':'#one','const':1},'b':{'id':{}}}}",
        "{'$ref':'s://h/a','definitions':{'a':{'id':'s://h/a#','const':1}}}",
        "{'$ref':'#/$defs/a','$defs':{'a':{'id':'s://h/a','$ref':'#/x','x':{}}},'x':{'const':1}}",
        "{'$dynamicRef':'#one','$defs':{'a':{'$dynamicAnchor':'one','const':1}}}",
        "{'$id':'s://h/a/b','$ref':'../c','$defs':{'a':{'$id':'/c','$ref':'#/x','x':{'const':1}}},'x':{}}",
    ] {
        assert!(accepts(&schema(text), "1") && !accepts(&schema(text), "2"), "{text}");
    }
}

#[test]
fn invalid_definition_is_an_error_only_if_the_schema_uses_it() {
    for (definition, expected) in [
        ("'a remark'", "expected a schema"),
        ("{'items':{'$ref':'#/$defs/removed'}}", "does not exist"),
        ("{'type':'record','not':{'$ref':'#/$defs/a'}}", "`type` must be"),
        ("{'$ref':'#/$defs/a'}", "endless loop"),
    ] {
        let text =
            |used| format!("{{'$ref':'#{used}','$defs':{{'a':{definition},'b':{{'$id':'#b','const':1}}}}}}");
        assert!(accepts(&schema(&text("b")), "1") && !accepts(&schema(&text("b")), "2"));
        let error = Schema::parse(Format::Json, &quoted(&text("/$defs/a")), &[]).unwrap_err();
        assert!(error.message.contains(expected), "{error}");
    }
}

#[test]
fn relative_uris_resolve_against_their_base() {
    assert_eq!(join("s://h", "a"), "s://h/a");
    assert_eq!(join("s://h/a/b", "../../c"), "s://h/c");
    assert_eq!(join("s://h/a", "//g/b"), "s://g/b");
    assert_eq!(join("a/b", "./c"), "a/c");
    assert_eq!(join("a/b", "urn:c"), "urn:c");
}

#[test]
fn dependency_takes_part_in_checks_and_errors() {
    let with = |text| {
        let main = quoted("{'$id':'s://h/order','properties':{'total':{'$ref':'./money.json'}}}");
        Schema::parse(Format::Json, &main, &[Dependency { name: "money.json", text: &quoted(text) }])
    };
    let reasons =
        with("{'type':'integer'}").unwrap().check(&with("{'type':'number'}").unwrap(), Level::Backward);
    assert_eq!(reasons[0].path, "total");
    assert!(with("{\n'$ref':'#/a'}").unwrap_err().to_string().starts_with("reference `money.json`: line 2"));
}

#[test]
fn keywords_next_to_a_reference_apply_from_draft_2019() {
    let with = |draft| {
        schema(&format!(
            "{{'$schema':'http://json-schema.org/{draft}/schema#','$ref':'#/a','a':{{}},'const':1}}"
        ))
    };
    assert!(accepts(&with("draft-07"), "2"));
    assert!(!accepts(&with("draft/2019-09"), "2"));
}
