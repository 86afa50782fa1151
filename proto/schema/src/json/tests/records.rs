//! Encoding and decoding.

use super::{accepts, quoted, schema};

#[test]
fn round_trip_keeps_order_and_digits() {
    let any = schema("{}");
    let payload = any.encode(7, "{ \"b\": 18446744073709551617,\n\"a\": 1.10 }", None).unwrap();
    assert_eq!(payload, b"\0\0\0\0\x07{\"b\":18446744073709551617,\"a\":1.10}");
    assert_eq!(any.decode(&payload[5..], 100).unwrap().as_bytes(), &payload[5..]);
}

#[test]
fn decoding_checks_only_syntax_and_size() {
    let string = schema("{'type':'string'}");
    assert_eq!(string.decode(b"[ 1 ]", 3).unwrap(), "[1]");
    for body in [&b"[10]"[..], b"", b"1 2", b"\"\xff\""] {
        assert!(string.decode(body, 3).is_err());
    }
}

#[test]
fn encoding_error_names_the_field() {
    let lines = schema(
        "{'items':{'anyOf':[{'type':'null'},{'required':['n'],'additionalProperties':false,\
         'properties':{'n':{'type':'number','minimum':0.05}}}]}}",
    );
    for (value, expected) in [
        ("[null,{}]", "field `[1].n`: the property is required"),
        ("[{'n':'1'}]", "field `[0].n`: expected number, found string"),
        ("[{'n':'x','n':1}]", "field `[0].n`: the property occurs twice"),
        ("[{'n':0}]", "field `[0].n`: the value violates `minimum: 0.05`"),
        ("[{'n':1,'m':1}]", "field `[0].m`: the schema does not allow this property"),
    ] {
        assert_eq!(lines.encode(1, &quoted(value), None).unwrap_err().to_string(), expected);
    }
}

#[test]
fn unsupported_pattern_never_rejects_a_value() {
    for text in ["{'pattern':'(?=b)'}", "{'not':{'pattern':'(?=b)'}}"] {
        assert!(accepts(&schema(text), "'a'") && accepts(&schema(text), "'b'"));
    }
}

#[test]
fn pattern_keeps_its_groups_and_literal_parentheses() {
    let groups = schema(r"{'pattern':'^(a|b)+(?<name>[(])(?:\\()$'}");
    assert!(accepts(&groups, "'ab(('") && !accepts(&groups, "'ab:('"));
}
