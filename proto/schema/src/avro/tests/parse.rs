//! Parsing, references and the canonical form.

use super::*;
use crate::Dependency;
use crate::limits::{MAX_REFERENCES, MAX_SCHEMA_BYTES};

#[test]
fn equivalent_spellings_have_one_canonical_form() {
    let canonical = "{'type':'record','name':'R','namespace':'a','fields':[{'name':'s','type':'string','default':''},\
        {'name':'f','type':{'type':'fixed','name':'F','size':1}},{'name':'g','type':'F'}]}";
    let saved = "// An order.\r\n{'name': 'x', 'name': 'a.R', 'doc': null, 'fields': [ /* three */\r\n\
        {'default': '', 'type': {'type': 'string'}, 'name': 's', 'order': 'ascending', 'aliases': []},\r\n\
        {'name': 'f', 'type': {'size': 1, 'namespace': 'a', 'type': 'fixed', 'name': 'F'}},\r\n\
        {'name': 'g', 'type': 'a.F'}], 'type': 'record'}\r\n";
    for text in [canonical, saved] {
        assert_eq!(schema(text).canonical(), json(canonical));
    }
}

#[test]
fn canonical_form_has_one_spelling_of_each_float() {
    let with = |numbers| json(&format!("{{'type':'int','x':[{numbers},9007199254740993,1e999]}}"));
    assert_eq!(schema(&with("1.0E-4,2.00,1e+30")).canonical(), with("0.0001,2.0,1e30"));
}

#[test]
fn canonical_form_keeps_namespaces_that_matter() {
    let text = "{'type':'record','name':'int','namespace':'my-db','fields':[{'name':'a','type':['int','my-db.int']},\
        {'name':'b','type':{'type':'fixed','name':'F','namespace':'','size':1}}],'aliases':['.Old']}";
    assert_eq!(schema(text).canonical(), json(text));
}

#[test]
fn only_normalization_sorts_custom_attributes_and_aliases() {
    let text = "{'type':'fixed','name':'F','size':1,'z':{'y':1,'x':2},'a':1,'aliases':['B','A']}";
    let sorted = "{'type':'fixed','name':'F','size':1,'a':1,'z':{'x':2,'y':1},'aliases':['A','B']}";
    assert_eq!(schema(text).canonical(), json(text));
    assert_eq!(schema(text).normalized(), json(sorted));
}

#[test]
fn invalid_schema_is_rejected_with_its_line() {
    for (field, message) in [
        ("{'name':'a','type':'strng'}", "column 20: unknown type `strng`"),
        ("{'name':'a','type':'array','items':'int'}", "an object of its own"),
        ("{'name':'a','type':[null]}", "in quotes"),
        ("{'name':'a','type':['int',{'type':'int'}]}", "`int` twice"),
        ("{'name':'a','type':[[]]}", "another union"),
        ("{'name':'a-b','type':'int'}", "a name of letters"),
        ("{'name':'a'}", "the key 'type'"),
        ("{'name':'a','type':'int'},", "expected a value"),
        ("{'name':'a','type':'int'},{'name':'a','type':'int'}", "two fields named `a`"),
        ("{'name':'a','type':{'type':'fixed','name':'R','size':1}}", "`R` is already defined"),
        ("{'name':'a','type':{'type':'fixed','name':'F','size':-1}}", "a size in bytes"),
        ("{'name':'a','type':{'type':'enum','name':'E','symbols':['A','A']}}", "`A` twice"),
        ("{'name':'a','type':{'type':'enum','name':'E','symbols':['A'],'default':'B'}}", "as its default"),
    ] {
        let error =
            Schema::parse(Format::Avro, &json(&record("R", &format!("\r\n{field}"))), &[]).unwrap_err();
        assert_mentions(&error, "line 2, ");
        assert_mentions(&error, message);
    }
}

#[test]
fn references_resolve_and_are_not_inlined() {
    let inner = json(&record("a.Inner", "{'name':'n','type':'int'}"));
    let outer = json(&record("a.Outer", "{'name':'i','type':'Inner'}"));
    let inner = Dependency { name: "a.Inner", text: &inner };
    let outer = Dependency { name: "a.Outer", text: &outer };
    let dependencies = [inner, outer, inner, Dependency { name: "again", ..inner }];
    let parsed = Schema::parse(Format::Avro, "\"a.Outer\"", &dependencies).unwrap();
    assert_eq!(parsed.canonical(), "\"a.Outer\"");
    assert_eq!(parsed.decode(&[2], 100).unwrap(), json("{'i':{'n':1}}"));
    let error = Schema::parse(Format::Avro, "\"a.Outer\"", &[outer]).unwrap_err();
    assert_mentions(error, "reference `a.Outer`: line 1");
}

#[test]
fn type_can_have_a_second_definition_with_the_same_structure() {
    let unit = "{'type':'enum','name':'Unit','symbols':['BOX']}";
    let event = |name, unit: &str| json(&record(name, &format!("{{'name':'u','type':{unit}}}")));
    let first = event("a.In", unit);
    let with = |text: &str, second: &str| {
        let references = [Dependency { name: "1", text: &first }, Dependency { name: "2", text: second }];
        Schema::parse(Format::Avro, &json(text), &references)
    };
    let union = with("['a.In','a.Out']", &event("a.Out", &unit.replace('}', ",'doc':'d'}"))).unwrap();
    assert_eq!(union.decode(&[2, 0], 100).unwrap(), json("{'a.Out':{'u':'BOX'}}"));
    assert_mentions(with(&event("a.Out", unit), &first).unwrap().canonical(), "[{'name':'u','type':'Unit'}]");
    for other in [unit.replace("BOX", "BAG"), unit.replace('}', ",'custom':1}")] {
        assert_mentions(with("'a.Out'", &event("a.Out", &other)).unwrap_err(), "`a.Unit` is already defined");
    }
    let renamed = event("a.In", &unit.replace("Unit", "Size"));
    assert_mentions(with("'a.In'", &renamed).unwrap_err(), "`a.In` is already defined");
}

#[test]
fn oversized_input_is_rejected() {
    let error = |text: &str, count: usize| {
        let names: Vec<_> = (0..count).map(|index| index.to_string()).collect();
        let dependencies: Vec<_> = names.iter().map(|name| Dependency { name, text }).collect();
        Schema::parse(Format::Avro, text, &dependencies).unwrap_err()
    };
    assert_mentions(error(&"x".repeat(MAX_SCHEMA_BYTES + 1), 0), "the limit is 1048576");
    assert_mentions(error(&"x".repeat(MAX_SCHEMA_BYTES), 4), "bytes together");
    assert_mentions(error("\"int\"", MAX_REFERENCES + 1), "more than 100");
    assert_mentions(error(&json(&record(&"n".repeat(2000), "")), 0), "the name is longer");
    let namespace = "n".repeat(1000);
    let aliases = ["'a'"; 5000].join(",");
    let text = format!("{{'type':'fixed','name':'{namespace}.F','size':1,'aliases':[{aliases}]}}");
    assert_mentions(error(&json(&text), 0), "the full names exceed");
    let field = format!("{{'name':'a','type':'int','default':[{}0]}}", "0,".repeat(100_000));
    assert_mentions(error(&json(&record("R", &field)), 0), "the defaults exceed");
}
