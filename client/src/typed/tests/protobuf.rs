//! Tests Protobuf with prost messages.

use super::{assert_fails, parse};
use crate::typed::{Parsed, TypedError, deserializer::decode_message, serializer::encode_message};
use cairn_schema::{Format, wire::HEADER_BYTES};

#[derive(Clone, PartialEq, prost::Message)]
struct Refund {
    #[prost(uint64, tag = "1")]
    cents: u64,
    #[prost(string, tag = "2")]
    note: String,
}

impl prost::Name for Refund {
    const NAME: &str = "Event.Refund";
    const PACKAGE: &str = "shop";
}

fn schema(package: &str, fields: &str) -> Parsed {
    let text = format!(
        "syntax = 'proto3'; package {package}; message Ping {{}} message Event {{ message Refund {{ {fields} }} }}"
    );
    Parsed { id: 7, schema: parse(Format::Protobuf, &text) }
}

#[test]
fn nested_message_has_its_indexes() {
    let parsed = schema("shop", "uint64 cents = 1;");
    let refund = Refund { cents: 1, note: String::new() };
    let payload = encode_message(&parsed, &refund).unwrap();
    assert_eq!(payload, [0, 0, 0, 0, 7, 4, 2, 0, 8, 1]);
    assert_eq!(decode_message(&parsed.schema, &payload[HEADER_BYTES..]), Ok(refund));
}

#[test]
fn message_that_differs_from_the_schema_is_rejected() {
    let refund = Refund { cents: 1, note: "late".into() };
    let write = |package, fields| encode_message(&schema(package, fields), &refund);
    assert_fails(
        write("shop", "uint64 cents = 1;"),
        "the schema's shop.Event.Refund has no field with the number 2",
    );
    assert_fails(write("shop", "uint64 cents = 1; double note = 2;"), "field `note`: ");
    assert_fails(write("bank", ""), "the schema has no message `shop.Event.Refund`");
    assert_fails(write("old.shop", ""), "the schema has `old.shop.Event.Refund`");
}

#[test]
fn record_of_another_message_type_is_reported() {
    let result = decode_message::<Refund>(&schema("shop", "").schema, &[0]);
    assert!(
        matches!(&result, Err(TypedError::OtherMessage { found, .. }) if found == "shop.Ping"),
        "{result:?}"
    );
}
