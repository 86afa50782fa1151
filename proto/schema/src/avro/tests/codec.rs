//! Decoding and encoding of records.

use super::*;
use crate::{Numbers, RecordError, wire};

fn encode(text: &str, value: &str) -> Result<Vec<u8>, RecordError> {
    let payload = schema(text).encode(258, &json(value), None)?;
    assert_eq!(payload[..5], [0, 0, 0, 1, 2]);
    Ok(wire::split(&payload).unwrap().1.to_vec())
}

fn decode(text: &str, body: &[u8]) -> Result<String, RecordError> {
    schema(text).decode(body, 10_000)
}

#[track_caller]
fn assert_both_ways(text: &str, value: &str, body: &[u8]) {
    assert_eq!(encode(text, value).unwrap(), body);
    assert_eq!(decode(text, body).unwrap(), json(value));
}

#[test]
fn each_type_converts_both_ways() {
    assert_both_ways("'boolean'", "true", &[1]);
    assert_both_ways("'int'", "-65", &[0x81, 1]);
    assert_both_ways("'long'", "-9223372036854775808", b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01");
    assert_both_ways("'float'", "0.1", &0.1f32.to_le_bytes());
    assert_both_ways("'float'", "'NaN'", &f32::NAN.to_le_bytes());
    assert_both_ways("'double'", "'-Infinity'", &f64::NEG_INFINITY.to_le_bytes());
    assert_both_ways("'string'", "'é'", b"\x04\xc3\xa9");
    assert_both_ways("['bytes']", r"'a\\\u009b'", b"\0\x06a\\\x9b");
    assert_both_ways("{'type':'fixed','name':'F','size':2}", "'ab'", b"ab");
    assert_both_ways("{'type':'enum','name':'E','symbols':['B','A']}", "'A'", &[2]);
    assert_both_ways("{'type':'array','items':'null'}", "[null,null]", &[4, 0]);
    assert_both_ways("{'type':'map','values':'int'}", "{'b':1,'a':2}", b"\x04\x02b\x02\x02a\x04\0");
    assert_both_ways(
        &record("R", "{'name':'z','type':'int'},{'name':'a','type':'int'}"),
        "{'z':1,'a':2}",
        &[2, 4],
    );
}

#[test]
fn integer_can_have_a_zero_fraction() {
    assert_eq!(encode("'long'", "10.00").unwrap(), [20]);
    assert_mentions(encode("'long'", "10.50").unwrap_err(), "a 64-bit integer");
}

#[test]
fn bytes_schema_has_no_length_prefix() {
    assert_both_ways("'bytes'", "'abc'", b"abc");
}

#[test]
fn array_can_have_several_blocks_and_block_sizes() {
    assert_eq!(decode("{'type':'array','items':'int'}", &[3, 4, 2, 4, 2, 6, 0]).unwrap(), "[1,2,3]");
}

#[test]
fn union_names_its_branch_unless_it_is_optional() {
    assert_both_ways("['null','int']", "1", &[2, 2]);
    assert_both_ways("['int','long','null']", "null", &[4]);
    assert_both_ways("['int','long','null']", "{'long':1}", &[2, 2]);
    assert_eq!(encode("['null','int']", "{'int':1}").unwrap(), [2, 2]);
    assert_eq!(encode("['int','long']", "4294967296").unwrap()[0], 2);
    // A map's key can look like the name of a branch.
    let maps = "['null',{'type':'map','values':{'type':'map','values':'int'}}]";
    assert_both_ways(maps, "{'map':{}}", b"\x02\x02\x06map\0\0");
}

#[test]
fn decimals_are_exact() {
    let money = decimal(5, 2);
    assert_both_ways(&money, "'0.00'", &[0]);
    assert_both_ways(&money, "'1.28'", &[0, 0x80]);
    assert_both_ways(&money, "'-1.28'", &[0x80]);
    assert_both_ways(&money, "'-2.56'", &[0xff, 0]);
    assert_both_ways(&decimal(39, 0), &format!("'{}'", i128::MIN), &i128::MIN.to_be_bytes());
    let fixed = money.replace("'bytes'", "'fixed','name':'F','size':3");
    assert_both_ways(&fixed, "'-0.01'", &[0xff; 3]);
    assert_eq!(encode(&money, "0.100").unwrap(), [10]);
    assert_mentions(encode(&money, "0.001").unwrap_err(), "too many decimal places");
    assert_mentions(encode(&money, "1000").unwrap_err(), "more than 5 digits");
    assert_mentions(decode(&decimal(1_000_000, 0), &[1; 100_000]).unwrap_err(), "more than 200 digits");
}

const BIG_DECIMAL: &str = "{'type':'bytes','logicalType':'big-decimal'}";

fn encode_bare(text: &str, value: &str) -> Result<Vec<u8>, RecordError> {
    Ok(schema(text).encode_with(1, &json(value), None, Numbers::Bare)?.split_off(wire::HEADER_BYTES))
}

fn decode_bare(text: &str, body: &[u8]) -> Result<String, RecordError> {
    schema(text).decode_with(body, 10_000, Numbers::Bare)
}

#[test]
fn bare_numbers_convert_both_ways_with_all_their_digits() {
    let money = decimal(5, 2);
    for (text, value, body) in [
        (money.clone(), "-1.28", &b"\x80"[..]),
        (money.replace("'bytes'", "'fixed','name':'F','size':2"), "0.10", b"\0\x0a"),
        (decimal(39, 9), "-170141183460469231731687303715.884105728", &i128::MIN.to_be_bytes()),
        (format!("['null',{money}]"), "0.10", b"\x02\x02\x0a"),
        (format!("['string',{money}]"), "{'bytes':0.10}", b"\x02\x02\x0a"),
        (format!("['null',{BIG_DECIMAL}]"), "12.50", b"\x02\x08\x04\x04\xe2\x04"),
        ("'float'".to_owned(), "NaN", &f32::NAN.to_le_bytes()),
        ("'double'".to_owned(), "-Infinity", &f64::NEG_INFINITY.to_le_bytes()),
        ("'string'".to_owned(), "'NaN'", b"\x06NaN"),
    ] {
        assert_eq!(encode_bare(&text, value).unwrap(), body, "{text}");
        assert_eq!(decode_bare(&text, body).unwrap(), json(value));
    }
    assert_mentions(encode("'double'", "NaN").unwrap_err(), "invalid JSON");
    assert_mentions(encode_bare(&money, "NaN").unwrap_err(), "expected a decimal");
}

#[test]
fn big_decimal_is_bytes_unless_numbers_are_bare() {
    assert_both_ways(BIG_DECIMAL, r"'\u0002\u0005\u0005'", b"\x02\x05\x05");
    assert_eq!(decode_bare(BIG_DECIMAL, b"\x02\x05\x05").unwrap(), "5000");
    assert_eq!(decode_bare(BIG_DECIMAL, b"\x02\0\x05").unwrap(), "0");
    assert_mentions(decode_bare(BIG_DECIMAL, b"\x02\x05\xff\xff\x7f").unwrap_err(), "exceeds 200");
    assert_mentions(decode_bare(BIG_DECIMAL, b"\x02\x05\0\0").unwrap_err(), "after its scale");
}

#[test]
fn bare_number_may_have_an_exponent_and_avoids_a_branch_that_would_round_it() {
    assert_eq!(encode_bare(&decimal(9, 6), "1e-5").unwrap(), [10]);
    assert_eq!(encode_bare("'long'", "1e1").unwrap(), [20]);
    assert_mentions(encode_bare(&decimal(38, 0), "1.2345678901234568e22").unwrap_err(), "an exact number");
    let branch = |value| encode_bare("['float','double','long']", value).unwrap()[0] / 2;
    assert_eq!(["1.5", "0.1234567", "0.30000000000000004", "9007199254740993"].map(branch), [0, 1, 1, 2]);
    assert_eq!(encode("['double','long']", "9007199254740993").unwrap()[0], 0);
}

#[test]
fn omitted_fields_take_their_defaults() {
    let money = decimal(5, 2);
    let fields = format!(
        "{{'name':'a','type':['int','null'],'default':null}},{{'name':'b','type':{money},'default':'1'}}"
    );
    assert_eq!(encode(&record("R", &fields), "{}").unwrap(), b"\x02\x021");
}

#[test]
fn errors_name_the_field() {
    let line = record("Line", "{'name':'count','type':['null','int']}");
    let order = record("Order", &format!("{{'name':'lines','type':{{'type':'array','items':{line}}}}}"));
    for (value, message) in [
        ("{'count':2147483648}", "`lines[1].count`: expected a 32-bit integer, found 2147483648"),
        ("{'count':'1'}", "`lines[1].count`: expected one of [null, int], found '1'"),
        ("{}", "`lines[1].count`: the field is missing"),
        ("{'count':1,'count':2}", "`lines[1].count`: the field occurs twice"),
        ("{'amount':1}", "`lines[1].amount`: the schema has no such field; its fields are [count]"),
    ] {
        assert_mentions(
            encode(&order, &format!("{{'lines':[{{'count':1}},{value}]}}")).unwrap_err(),
            message,
        );
    }
    assert_mentions(decode(&order, &[4, 0, 6]).unwrap_err(), "`lines[1].count`: the union has no index 3");
}

#[test]
fn malformed_data_is_rejected() {
    for (text, body, message) in [
        ("'int'", &b"\x02\x02"[..], "ends after 1 of 2 bytes"),
        ("'int'", b"\x80\x80\x80\x80\x10", "not a valid int"),
        ("'long'", &[0xff; 11], "more than 64 bits"),
        ("'boolean'", b"\x02", "not a valid boolean"),
        ("'string'", b"\x01", "not a valid length"),
        ("'string'", b"\xfe\xff\xff\xff\x0f", "the data ends"),
        ("'string'", b"\x02\xff", "invalid string"),
    ] {
        assert_mentions(decode(text, body).unwrap_err(), message);
    }
}

#[test]
fn recursion_stops_at_the_depth_limit() {
    let list = record("R", "{'name':'next','type':['null','R']}");
    let deepest = "{'next':".repeat(64) + "null" + &"}".repeat(64);
    assert_both_ways(&list, &deepest, &[&[2; 63][..], &[0]].concat());
    assert_mentions(decode(&list, &[2; 100_000]).unwrap_err(), "64 levels");
    let endless = record("R", "{'name':'r','type':'R','default':{}}");
    assert_mentions(decode(&endless, &[]).unwrap_err(), "64 levels");
    assert_mentions(encode(&endless, "{}").unwrap_err(), "64 levels");
}

#[test]
fn small_input_cannot_cause_unbounded_work() {
    let nulls = decode("{'type':'array','items':'null'}", b"\xfe\xff\xff\xff\xff\xff\x7f");
    assert_mentions(nulls.unwrap_err(), "larger than 10000 bytes");
    assert_mentions(decode(&doubling_records(50), &[100]).unwrap_err(), "larger than 10000 bytes");
    assert_mentions(encode(&doubling_records(50), "{'R50':{}}").unwrap_err(), "too complex");
    let wide = decimal(5, 0).replace("'bytes'", "'fixed','name':'F','size':2000000000");
    assert_mentions(encode(&wide, "1").unwrap_err(), "too large");
    let twin = record("B", "{'name':'x','type':['A','B']}");
    let twins = record("A", &format!("{{'name':'x','type':['A',{twin}]}}"));
    assert_mentions(
        encode(&twins, &("{'x':".repeat(30) + "1" + &"}".repeat(30))).unwrap_err(),
        "too complex",
    );
}
