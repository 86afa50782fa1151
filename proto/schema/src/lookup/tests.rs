//! Which spellings find a stored schema. JSON in these tests uses single quotes.

use super::*;
use crate::{Dependency, Format};

fn parse(format: Format, text: &str, references: &[&str]) -> Schema {
    let texts = Vec::from_iter(references.iter().map(|text| text.replace('\'', "\"")));
    let references = Vec::from_iter(texts.iter().map(|text| Dependency { name: text, text }));
    Schema::parse(format, &text.replace('\'', "\""), &references).unwrap()
}

fn compare(format: Format, sent: &str, stored: &str, form: Form) -> Match {
    let stored = parse(format, parse(format, stored, &[]).canonical(), &[]);
    let lookup = Lookup::new(parse(format, sent, &[]), form);
    assert!(
        lookup.may_match(Digest::of(&stored, form)) || lookup.compare_released(&stored) == Match::Different,
        "the digest hides a match of {sent}"
    );
    lookup.compare(&stored)
}

#[test]
fn digest_rules_out_another_schema_in_every_form() {
    let record = |field| parse(Format::Avro, &avro_record(field), &[]);
    for form in [Form::Canonical, Form::Sorted, Form::Normalized] {
        let lookup = Lookup::new(record("'type':'int'"), form);
        let found =
            ["'type':'int'", "'type':'long'"].map(|field| lookup.may_match(Digest::of(&record(field), form)));
        assert_eq!(found, [true, false], "{form:?}");
    }
}

fn avro_record(field: &str) -> String {
    format!("{{'type':'record','name':'a.R','fields':[{{'name':'f',{field}}}]}}")
}

#[test]
fn avro_field_matches_only_if_java_parses_it_alike() {
    for (sent, stored, is_same) in [
        ("'type':{'type':'array','items':'int'}", "'type':{'type':'array','items':'int','name':'n'}", true),
        ("'type':'long'", "'type':{'type':'long','doc':'UTC','size':8}", true),
        (
            "'type':{'type':'int','a':{'x':1,'y':2},'b':0}",
            "'type':{'type':'int','b':-0,'a':{'y':2,'x':1}}",
            true,
        ),
        ("'type':'int','aliases':['a','b']", "'type':'int','aliases':['b','a','b'],'doc':5", true),
        ("'type':'double','default':1.5", "'type':'double','default':'1.50'", true),
        ("'type':'double','default':'Infinity'", "'type':'double','default':1e999", true),
        ("'type':['float','null'],'default':1.0", "'type':['float','null'],'default':1", true),
        ("'type':'double','default':0", "'type':'double','default':-0", true),
        ("'type':'int','default':1.0", "'type':'int','default':1", false),
        ("'type':['double','string'],'default':1", "'type':['double','string'],'default':'1'", false),
        ("'type':'null','default':null", "'type':'null'", false),
        ("'type':'int','doc':'a'", "'type':'int','doc':'b'", false),
        ("'type':'int','order':'ignore'", "'type':'int'", false),
        ("'type':'int','size':1", "'type':'int'", false),
        ("'type':{'type':'int','logicalType':'date'}", "'type':'int'", false),
        ("'type':['R','null']", "'type':['null','R']", false),
    ] {
        let found = compare(Format::Avro, &avro_record(sent), &avro_record(stored), Form::Canonical);
        assert_eq!(found, if is_same { Match::Equivalent } else { Match::Different }, "{sent}");
    }
}

#[test]
fn avro_schema_with_inlined_references_matches() {
    let fixed = |name, size| format!("{{'type':'fixed','name':'b.{name}','size':{size}}}");
    let references = [fixed("Unused", 1), fixed("G", 1), fixed("F", 1)];
    let references = references.each_ref().map(String::as_str);
    let stored = parse(Format::Avro, &avro_record("'type':['b.F','b.G']"), &references);
    let compare = |first, second| {
        let sent = parse(Format::Avro, &avro_record(&format!("'type':[{first},{second}]")), &[]);
        Lookup::new(sent, Form::Canonical).compare(&stored)
    };
    assert_eq!(compare(fixed("F", 1), fixed("G", 1)), Match::Equivalent);
    assert_eq!(compare(fixed("G", 1), fixed("F", 1)), Match::Different);
    assert_eq!(compare(fixed("F", 1), fixed("G", 2)), Match::Different);
}

#[test]
fn json_schema_matches_by_the_value_of_its_numbers() {
    let stored = "{'title':'a','maximum':1e3,'title':'b','minimum':0.00000010}";
    let compare = |sent, form| compare(Format::Json, sent, stored, form);
    assert_eq!(compare("{'title':'b','maximum':1E+3,'minimum':1.0E-7}", Form::Canonical), Match::Equivalent);
    assert_eq!(compare("{'title':'b','maximum':1E+4,'minimum':1.0E-7}", Form::Canonical), Match::Different);
    let reordered = "{'minimum':1E-7,'maximum':1000,'title':'b'}";
    assert_eq!(compare(reordered, Form::Canonical), Match::Different);
    assert_eq!(compare(reordered, Form::Normalized), Match::Equivalent);
}

const FORMS: [Form; 3] = [Form::Canonical, Form::Sorted, Form::Normalized];
const MAP: &str = "map<bool, bool> m = 9;";
const ENTRY: &str = "repeated .M.MEntry m = 9;
    message MEntry { option map_entry = true; optional bool key = 1; optional bool value = 2; }";

fn message(body: &str) -> String {
    format!("message M {{ {body} }}")
}

#[test]
fn protobuf_matches_in_the_order_that_java_prints() {
    let a = "optional bool a = 1;";
    let b = "optional bool b = 2;";
    let oneof = "oneof o { bool c = 3; bool d = 4; }";
    let extend = |target, number| format!("extend {target} {{ optional bool x{number} = {number}; }}");
    let extensible = "message A { extensions 1 to 9; } message B { extensions 1 to 9; }";
    let a1 = extend("A", 1);
    let b2 = extend("B", 2);
    let a3 = extend("A", 3);
    // The request, the stored schema, and whether they match without and with normalization.
    for (sent, stored, expected) in [
        (message(&format!("{a} {oneof}")), message(&format!("{oneof} {a}")), [true, true]),
        (message(&format!("{MAP} message N {{}}")), message(&format!("message N {{}} {MAP}")), [true, true]),
        (
            message(&format!("{a} optional group G = 5 {{}}")),
            message(&format!("optional group G = 5 {{}} {a}")),
            [true, true],
        ),
        (format!("{extensible} {a1} {a3} {b2}"), format!("{extensible} {a1} {b2} {a3}"), [true, true]),
        ("import 'b'; import public 'a';".into(), "import public 'a'; import 'b';".into(), [true, true]),
        (message(&format!("{a} {b}")), message(&format!("{b} {a}")), [false, true]),
        ("enum E { X = 0; Y = 1; }".into(), "enum E { Y = 1; X = 0; }".into(), [false, true]),
        ("option (a) = 1; option (b) = 1;".into(), "option (b) = 1; option (a) = 1;".into(), [false, true]),
        ("option (a) = 1;".into(), "option (a) = 2;".into(), [false, false]),
        ("message A {} message B {}".into(), "message B {} message A {}".into(), [false, false]),
        (message(MAP), message("map<bool, bytes> m = 9;"), [false, false]),
    ] {
        let matches = |form| compare(Format::Protobuf, &sent, &stored, form) >= Match::Equivalent;
        assert_eq!([Form::Canonical, Form::Normalized].map(matches), expected, "{sent}");
    }
}

#[test]
fn explicit_map_entry_matches_where_the_client_counts_like_the_stored_text() {
    use Match::{Different, Equal, Shifted};
    let [inline, explicit] = [MAP, ENTRY].map(|map| message(&format!("{map} message N {{}}")));
    let compare = |sent, stored| FORMS.map(|form| compare(Format::Protobuf, sent, stored, form));
    assert_eq!(compare(&explicit, &inline), [Different, Shifted, Equal]);
    assert_eq!(compare(&explicit, &explicit), [Equal, Equal, Shifted]);
    assert_eq!(compare(&inline, &explicit), [Different; 3]);
}

#[test]
fn descriptor_matches_only_a_schema_with_its_message_indexes() {
    let sent = parse(Format::Protobuf, &message(&format!("{MAP} message N {{}}")), &[]).serialized().unwrap();
    let compare = |body: String| FORMS.map(|form| compare(Format::Protobuf, &sent, &message(&body), form));
    assert_eq!(compare(format!("message N {{}} {MAP}")), [Match::Different; 3]);
    assert_eq!(
        compare(format!("{ENTRY} message N {{}}")),
        [Match::Equal, Match::Equivalent, Match::Different]
    );
    assert_eq!(compare(format!("{MAP} message N {{}}")), [Match::Shifted, Match::Equal, Match::Equal]);
}

#[test]
fn descriptor_is_stored_with_the_map_entries_that_a_message_follows() {
    let protobuf = |body: String| parse(Format::Protobuf, &message(&body), &[]);
    let send = |schema: &Schema| {
        Lookup::new(parse(Format::Protobuf, &schema.serialized().unwrap(), &[]), Form::Canonical)
    };
    let inline = protobuf(format!("{MAP} message N {{}}"));
    assert_eq!(send(&inline).text(), protobuf(format!("{ENTRY} message N {{}}")).canonical());
    assert_eq!(send(&inline).compare_released(&inline), Match::Equal);
    let last = protobuf(format!("message N {{}} {MAP}"));
    assert_eq!(send(&last).text(), last.canonical());
}

#[test]
fn single_parameter_is_stored_twice_and_finds_the_text_that_has_it_once() {
    let entry = r#"params: { key: "scale", value: "2" }"#;
    let once = format!("option (confluent.file_meta) = {{ {entry} }};");
    let lookup = Lookup::new(parse(Format::Protobuf, &once, &[]), Form::Canonical);
    assert_eq!(lookup.text().matches(entry).count(), 2);
    for stored in [once.as_str(), lookup.text()] {
        assert_eq!(lookup.compare(&parse(Format::Protobuf, stored, &[])), Match::Equal);
    }
}

#[test]
fn normalized_text_has_the_indexes_that_java_writes() {
    for entry in [ENTRY.to_owned(), ENTRY.replace("MEntry", "mEntry")] {
        for nested in [&["A"][..], &["A", "B"]] {
            let messages = String::from_iter(nested.iter().map(|name| format!("message {name} {{}}")));
            let text = parse(Format::Protobuf, &message(&format!("{entry} {messages}")), &[]).normalized();
            assert!(text.contains(MAP) && !text.contains("map_entry"), "{text}");
            let stored = parse(Format::Protobuf, &text, &[]);
            for (name, index) in nested.iter().zip(0..) {
                assert_eq!(stored.message_name(&[4, 0, 2 * index]), Some(format!("M.{name}")));
            }
        }
    }
}

#[test]
fn normalizing_keeps_an_entry_that_another_field_names() {
    let text = message(&format!("{ENTRY} message N {{ optional MEntry one = 1; }}"));
    let schema = parse(Format::Protobuf, &text.replace("MEntry", "Pair"), &[]);
    assert_eq!(schema.normalized(), schema.canonical());
}
