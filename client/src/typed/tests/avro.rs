//! Tests Avro with serde types. The JSON codec of the command line is the reference for the bytes.

use super::{assert_fails, parse};
use cairn_schema::{Format, RecordError, Schema, wire::HEADER_BYTES};
use serde::{Deserialize, Serialize, de::DeserializeOwned, de::IgnoredAny};
use std::{collections::BTreeMap, ffi::CString, fmt::Debug};

const DECIMAL: &str = "{'type':'bytes','logicalType':'decimal','precision':30,'scale':2}";
const STATE: &str = "{'type':'enum','name':'State','symbols':['Open','Paid','Lost']}";
const PAYMENT: &str = "['null','int','long','string',
    {'type':'record','name':'shop.Card','fields':[{'name':'id','type':'int'}]},
    {'type':'record','name':'shop.Voucher','fields':[{'name':'id','type':'int'}]},
    {'type':'record','name':'shop.Cash','fields':[]}]";

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Holder<T> {
    x: T,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum State {
    Open,
    Paid,
    #[serde(other)]
    Unknown,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Card {
    id: i32,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Payment {
    Long(i64),
    String(String),
    Card(Card),
    Voucher {
        id: i32,
    },
    Cash,
    #[serde(other)]
    Unknown,
}

fn record(fields: &str) -> Schema {
    parse(Format::Avro, &format!("{{'type':'record','name':'R','fields':[{fields}]}}"))
}

fn holder(ty: &str) -> Schema {
    record(&format!("{{'name':'x','type':{ty}}}"))
}

fn write<T: Serialize>(ty: &str, x: T) -> Result<Vec<u8>, RecordError> {
    holder(ty).serialize(1, &Holder { x })
}

fn encode(schema: &Schema, json: &str) -> Vec<u8> {
    schema.encode(1, &json.replace('\'', "\""), None).unwrap()
}

fn read<T: DeserializeOwned>(ty: &str, json: &str) -> Result<T, RecordError> {
    let schema = holder(ty);
    let payload = encode(&schema, &format!("{{'x':{json}}}"));
    schema.deserialize(&payload[HEADER_BYTES..]).map(|holder: Holder<T>| holder.x)
}

/// Compares the debug output, which distinguishes the zeros and equates NaNs.
#[track_caller]
fn assert_round_trip<T: Serialize + DeserializeOwned + Debug>(ty: &str, value: T, json: &str) {
    assert_eq!(write(ty, &value).unwrap(), encode(&holder(ty), &format!("{{'x':{json}}}")));
    assert_eq!(format!("{:?}", read::<T>(ty, json).unwrap()), format!("{value:?}"));
}

#[test]
fn numbers_keep_their_exact_values() {
    assert_round_trip("'long'", i64::MIN, "-9223372036854775808");
    assert_round_trip("'long'", (1_u64 << 53) + 1, "9007199254740993");
    assert_round_trip("{'type':'long','logicalType':'timestamp-nanos'}", i64::MAX, "9223372036854775807");
    assert_round_trip("['null','double']", Some(f64::NAN), "'NaN'");
    assert_round_trip("'float'", f32::NEG_INFINITY, "'-Infinity'");
    assert_round_trip("'float'", 0.1_f32, "0.1");
    assert_round_trip("'double'", -0.0_f64, "-0.0");
    assert_round_trip("['float','double']", 0.5_f64, "{'double':0.5}");
    assert_round_trip("['double','long']", 5_i32, "{'long':5}");
}

#[test]
fn number_that_would_change_is_rejected() {
    assert_fails(write("'long'", u64::MAX), "field `x`: expected long, found 18446744073709551615");
    assert_fails(write("['null','int']", Some(1_i64 << 31)), "field `x`: expected int, found 2147483648");
    assert_fails(write("'float'", 0.1_f64), "field `x`: expected float, found the f64 0.1");
    assert_fails(write("'double'", i64::MAX), "field `x`: expected double");
    assert_fails(write("'double'", "NaN"), "field `x`: expected double");
    assert_fails(read::<u32>("'long'", "-1"), "field `x`: invalid value: integer `-1`");
    assert_fails(read::<f64>("'long'", "9007199254740993"), "field `x`: a float would round");
    assert_fails(read::<f32>("'double'", "0.1"), "field `x`: an f32 would round 0.1");
}

#[test]
fn bytes_are_not_text() {
    assert_round_trip("'bytes'", vec![0_u8, 0xff], r"'\u0000\u00ff'");
    assert_round_trip("['null','bytes']", Some(Vec::<u8>::new()), "''");
    assert_round_trip("['string','bytes']", CString::new([0xe9]).unwrap(), r"{'bytes':'\u00e9'}");
    assert_round_trip("{'type':'fixed','name':'F','size':2}", [1_u8, 0x80], r"'\u0001\u0080'");
    assert_fails(write("'bytes'", "é"), "field `x`: expected bytes");
    assert_fails(
        write("{'type':'fixed','name':'F','size':2}", [1_u8]),
        "field `x`: expected 2 bytes, found 1",
    );
    assert_fails(read::<[u8; 1]>("'bytes'", "'ab'"), "field `x`: invalid length 2");
    assert_fails(read::<String>("'bytes'", r"'\u00ff'"), "field `x`: invalid value");
}

#[test]
fn schema_of_plain_bytes_has_no_length() {
    let schema = parse(Format::Avro, "'bytes'");
    assert_eq!(schema.serialize(1, &[7_u8, 8]).unwrap(), [0, 0, 0, 0, 1, 7, 8]);
    assert_eq!(schema.deserialize::<Vec<u8>>(&[7, 8]).unwrap(), [7, 8]);
}

#[test]
fn decimals_are_strings_and_never_rounded() {
    let digits = "-1234567890123456789012345678.90";
    assert_round_trip(DECIMAL, digits.to_owned(), &format!("'{digits}'"));
    let fixed = "{'type':'fixed','name':'F','size':8,'logicalType':'decimal','precision':9,'scale':1}";
    assert_round_trip(fixed, "-0.5".to_owned(), "'-0.5'");
    let big = holder("{'type':'bytes','logicalType':'big-decimal'}");
    let payload = big.serialize(1, &Holder { x: "1.250" }).unwrap();
    assert_eq!(big.deserialize::<Holder<String>>(&payload[HEADER_BYTES..]).unwrap().x, "1.250");
    assert_fails(write(DECIMAL, "0.125"), "field `x`: 0.125 has too many decimal places");
    assert_fails(write(DECIMAL, 0.5), "field `x`: expected a decimal(30, 2) as a string");
    assert_fails(read::<Vec<u8>>(DECIMAL, "'1'"), "field `x`: a decimal(30, 2) is read as a string");
}

#[test]
fn variants_select_symbols_and_branches() {
    assert_round_trip(STATE, State::Paid, "'Paid'");
    assert_round_trip("'string'", State::Paid, "'Paid'");
    assert_round_trip(&format!("['string',{STATE}]"), State::Open, "{'State':'Open'}");
    assert_round_trip(PAYMENT, None::<Payment>, "null");
    assert_round_trip(PAYMENT, Some(Payment::Long(1)), "{'long':1}");
    assert_round_trip(PAYMENT, Payment::String("Cash".into()), "{'string':'Cash'}");
    assert_round_trip(PAYMENT, Payment::Card(Card { id: 1 }), "{'shop.Card':{'id':1}}");
    assert_round_trip(PAYMENT, Payment::Voucher { id: 1 }, "{'shop.Voucher':{'id':1}}");
    assert_round_trip(PAYMENT, Payment::Cash, "{'shop.Cash':{}}");
    assert_round_trip(PAYMENT, Card { id: 1 }, "{'shop.Card':{'id':1}}");
    assert_fails(write(STATE, State::Unknown), "field `x`: expected one of Open, Paid, Lost");
    assert_fails(write(PAYMENT, Holder { x: 1 }), "field `x`: the struct Holder selects no single branch");
}

#[test]
fn symbol_called_null_is_not_written_as_null() {
    #[derive(Debug, Serialize, Deserialize)]
    enum Kind {
        Null,
    }
    let ty = "['null',{'type':'enum','name':'ColumnKind','symbols':['Null']}]";
    assert_round_trip(ty, Some(Kind::Null), "'Null'");
}

#[test]
fn errors_name_the_nested_field() {
    let ty = "{'type':'map','values':{'type':'array','items':['null',
        {'type':'record','name':'Inner','fields':[{'name':'x','type':'int'}]}]}}";
    let nested = |x: i64| BTreeMap::from([("a".to_owned(), vec![None, Some(Holder { x })])]);
    assert_round_trip(ty, nested(1), "{'a':[null,{'x':1}]}");
    assert_fails(write(ty, nested(1 << 40)), "field `x.a[1].x`: expected int");
    assert_fails(
        read::<BTreeMap<String, Vec<Holder<u8>>>>(ty, "{'a':[{'x':-1}]}"),
        "field `x.a[0].x`: invalid value",
    );
    assert_fails(write(ty, BTreeMap::from([(1, [(); 0])])), "field `x`: expected a string as the key");
    assert_fails(write("'int'", None::<i32>), "field `x`: expected int, found null");
    assert_fails(holder("'int'").serialize(1, &Card { id: 1 }), "field `id`: the schema has no such field");
}

#[test]
fn missing_field_is_written_with_its_default() {
    let schema = record("{'name':'note','type':'string','default':'none'},{'name':'x','type':'int'}");
    assert_eq!(schema.serialize(1, &Holder { x: 1 }).unwrap(), encode(&schema, "{'note':'none','x':1}"));
    let schema = record("{'name':'note','type':'string'},{'name':'x','type':'int'}");
    assert_fails(schema.serialize(1, &Holder { x: 1 }), "field `note`: the field is missing");
}

#[test]
fn type_reads_older_and_newer_schemas() {
    #[derive(Debug, PartialEq, Deserialize)]
    struct Order {
        #[serde(alias = "count")]
        quantity: i64,
        #[serde(default)]
        tags: Vec<String>,
        note: Option<String>,
    }
    let schema = record(&format!("{{'name':'paid','type':{PAYMENT}}},{{'name':'count','type':'int'}}"));
    let payload = encode(&schema, "{'paid':{'shop.Card':{'id':1}},'count':3}");
    let body = &payload[HEADER_BYTES..];
    assert_eq!(schema.deserialize(body), Ok(Order { quantity: 3, tags: Vec::new(), note: None }));
    assert_fails(schema.deserialize::<Card>(body), "field `id`: the record's schema lacks the field");

    assert_eq!(read("'int'", "3"), Ok(Some(3.0_f64)));
    assert_eq!(read("'string'", "'é'"), Ok("é".as_bytes().to_vec()));
    assert_eq!(read("'long'", "3"), Ok(Payment::Long(3)));
    assert_eq!(read(STATE, "'Lost'"), Ok(State::Unknown));
    assert_eq!(read(PAYMENT, "{'int':1}"), Ok(Payment::Unknown));
}

#[test]
fn malformed_data_is_rejected_within_bounds() {
    let skip = |ty: &str, body: &[u8]| holder(ty).deserialize::<IgnoredAny>(body);
    assert_fails(skip("'string'", &[4, b'a']), "field `x`: the data ends");
    assert_fails(skip("'int'", &[2, 2]), "the value ends after 1 of 2 bytes");
    assert_fails(
        read::<(i32,)>("{'type':'array','items':'int'}", "[1,2]"),
        "field `x`: the value has more items",
    );
    let endless = skip("{'type':'array','items':'null'}", &[0xfe, 0xff, 0xff, 0xff, 0xff, 0x7f]);
    assert!(endless.unwrap_err().message.contains("too many values"));
    assert!(skip("['null','R']", &[2; 1000]).unwrap_err().message.contains("levels deep"));
    // A negative count is followed by the block's size.
    let blocks = holder("{'type':'array','items':'int'}").deserialize(&[1, 2, 6, 2, 8, 0]);
    assert_eq!(blocks, Ok(Holder { x: vec![3, 4] }));
}
