//! The bodies of the fuzz targets. Each asserts its invariants, and returns whether its input was valid.

#![expect(clippy::expect_used, reason = "a fuzz target reports a defect by panicking")]

use std::sync::LazyLock;

use base64::prelude::{BASE64_STANDARD, Engine};

use crate::limits::MAX_JSON_BYTES;
use crate::{Dependency, Form, Format, Level, Lookup, Match, Numbers, Schema, wire};

/// Separates the parts of an input. UTF-8 never contains it.
const SEPARATOR: u8 = 0xff;
const DECODED_BYTES: usize = 1 << 16;

/// Takes a schema, a second schema as its reference and earlier version, and a record.
pub fn schema(data: &[u8]) -> bool {
    let mut parts = data.splitn(3, |&byte| byte == SEPARATOR);
    let [text, other, body] = [(); 3].map(|()| parts.next().unwrap_or_default());
    let text = String::from_utf8_lossy(text);
    let other = String::from_utf8_lossy(other);
    crate::pretty(&text);
    let mut valid = false;
    for format in Format::ALL {
        let reference = [Dependency { name: "other", text: &other }];
        let Some(new) = parse(format, &text, &[]).or_else(|| parse(format, &text, &reference)) else {
            continue;
        };
        if let Ok(old) = Schema::parse(format, &other, &[]) {
            // The other levels have a rule that depends on which schema is the newer one.
            let backward = new.check(&old, Level::BackwardTransitive);
            let forward = old.check(&new, Level::ForwardTransitive);
            assert_eq!(backward.is_empty(), forward.is_empty(), "{backward:?} {forward:?}");
        }
        convert(&new, body);
        valid = true;
    }
    valid
}

/// Takes a Protobuf file descriptor.
pub fn descriptor(data: &[u8]) -> bool {
    parse(Format::Protobuf, &BASE64_STANDARD.encode(data), &[]).is_some()
}

/// Takes a record of a sample schema, in binary or as JSON.
pub fn record(data: &[u8]) -> bool {
    SCHEMAS.iter().filter(|schema| convert(schema, data)).count() > 0
}

/// Returns valid inputs for [`schema`], [`descriptor`] and [`record`].
pub fn seeds() -> [Vec<Vec<u8>>; 3] {
    let mut schemas = Vec::new();
    let mut descriptors = Vec::new();
    let mut records = Vec::new();
    for (schema, (_, text, json)) in SCHEMAS.iter().zip(SAMPLES) {
        let body = schema.encode(1, json, None).expect("the sample is valid").split_off(wire::HEADER_BYTES);
        schemas.push([text.as_bytes(), text.as_bytes(), &body].join(&SEPARATOR));
        descriptors.extend(schema.serialized().and_then(|text| BASE64_STANDARD.decode(text).ok()));
        records.extend([body, json.into()]);
    }
    [schemas, descriptors, records]
}

fn parse(format: Format, text: &str, references: &[Dependency<'_>]) -> Option<Schema> {
    let schema = Schema::parse(format, text, references).ok()?;
    let again = |text: &str| Schema::parse(format, text, references).expect("a served form parses");
    assert_eq!(again(schema.canonical()).canonical(), schema.canonical());
    let normalized = schema.normalized();
    assert_eq!(again(&normalized).normalized(), normalized);
    let lookup = Lookup::new(again(text), Form::Normalized);
    assert_eq!(lookup.compare(&again(&normalized)), Match::Equal);
    // Sorting changes nothing that a key keeps.
    assert_eq!(again(&normalized).key(Form::Sorted), schema.key(Form::Sorted));
    if let Some(serialized) = schema.serialized() {
        assert_eq!(again(&serialized).check(&schema, Level::Full), []);
    }
    Some(schema)
}

fn convert(schema: &Schema, data: &[u8]) -> bool {
    let encode = |json: &str, message| {
        schema.encode(1, json, message).map(|mut all| all.split_off(wire::HEADER_BYTES))
    };
    let encoded = encode(&String::from_utf8_lossy(data), None);
    let body = encoded.as_deref().unwrap_or(data);
    let Ok(json) = schema.decode(body, DECODED_BYTES) else { return false };
    let message = schema.message_name(body);
    // These forms must only not panic: a `big-decimal` need not be valid, and need not fit once its zeros are appended.
    if let Ok(bare) = schema.decode_with(body, DECODED_BYTES, Numbers::Bare) {
        drop(schema.encode_with(1, &bare, message.as_deref(), Numbers::Bare));
    }
    if let Ok((bare, origins)) = schema.decode_bare(body, DECODED_BYTES, Numbers::Bare) {
        drop(schema.encode_from(1, &bare, message.as_deref(), Numbers::Bare, Some(&origins)));
    }
    match encode(&json, message.as_deref()) {
        Ok(again) => assert_eq!(schema.decode(&again, MAX_JSON_BYTES), Ok(json)),
        // Decoding does not validate a document against its JSON Schema.
        Err(error) => assert_eq!(schema.format(), Format::Json, "{json}: {error}"),
    }
    true
}

static SCHEMAS: LazyLock<[Schema; 4]> = LazyLock::new(|| {
    SAMPLES.map(|(format, text, _)| Schema::parse(format, text, &[]).expect("the sample is valid"))
});

/// Schemas, each with a record.
const SAMPLES: [(Format, &str, &str); 4] = [
    (
        Format::Avro,
        r#"{"type":"record","name":"R","namespace":"n","aliases":["Q"],"fields":[
{"name":"a","type":["null","R","int","double","string","bytes"],"default":null},
{"name":"b","type":{"type":"array","items":{"type":"map","values":["float","boolean","long"]}}},
{"name":"c","type":{"type":"enum","name":"E","symbols":["X","Y"],"default":"X"}},
{"name":"d","type":{"type":"fixed","name":"F","size":2},"default":"ab"},
{"name":"e","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2},"default":"a"},
{"name":"f","type":{"type":"long","logicalType":"timestamp-millis"},"default":5}]}"#,
        r#"{"a":{"string":"text"},"b":[{"k":{"float":1.5}}],"c":"Y"}"#,
    ),
    (
        Format::Json,
        r##"{"type":"object","required":["a"],"additionalProperties":false,"properties":{
"a":{"type":["integer","null"],"minimum":1,"multipleOf":2},"b":{"items":{"$ref":"#"},"maxItems":3},
"c":{"oneOf":[{"enum":["x",1.5]},{"$ref":"#/$defs/d"}]}},"patternProperties":{"^x":{"not":{"const":1}}},
"$defs":{"d":{"allOf":[{"type":"string"},{"anyOf":[{"minLength":2},{"pattern":"y"}]}]}}}"##,
        r#"{"a":2,"b":[{"a":null}],"c":1.5}"#,
    ),
    (
        Format::Protobuf,
        r#"syntax="proto3"; package p; import "google/protobuf/any.proto";
import "google/protobuf/struct.proto"; import "google/protobuf/timestamp.proto";
import "google/protobuf/duration.proto"; import "google/protobuf/field_mask.proto";
message M { map<sint32,M> a=1; message N { fixed64 x=1; } oneof o { N b=2; bytes c=3; }
repeated float d=4; optional string e=5 [json_name="E"]; google.protobuf.Any f=6;
google.protobuf.Value g=7; google.protobuf.Timestamp h=8; google.protobuf.Duration i=9;
google.protobuf.FieldMask j=10; } service S { rpc R(M) returns (stream M); }"#,
        r#"{"a":{"-1":{"c":"AQ=="}},"b":{"x":"7"},"d":[1.5,"NaN"],"f":{"@type":"t/p.M","e":"text"},
"g":{"k":[1,null,true]},"h":"2030-01-31T12:00:00.5+01:00","i":"-1.5s","j":"aB,c.d"}"#,
    ),
    (
        Format::Protobuf,
        r#"/* proto2 */ import "missing"; option java_package="p"; option (u).v={a:[1,"x"] b<[c.d]:-1>};
message M { required int64 a=1 [default=-1];
repeated group G=2 { optional M m=1; } optional bytes b=3 [default="\001"]; repeated E e=4 [packed=true];
map<bool,double> f=5; reserved 6 to 8; reserved "z"; extensions 9 to max; }
enum E { option allow_alias=true; X=1; Y=1; reserved -2; } extend M { optional uint32 x=9; }"#,
        r#"{"a":1,"g":[{"m":{"a":"2"}}],"e":["X",3],"f":{"true":1e300},"[x]":4}"#,
    ),
];
