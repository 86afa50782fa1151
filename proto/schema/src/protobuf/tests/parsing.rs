//! Identity, printing, imports and error positions.

use super::*;

const CANONICAL: &str = r#"syntax = "proto2";
package shop;

import "confluent/meta.proto";
import public "google/type/money.proto";

option java_package = "café";

message Order {
  reserved 8 to 9;
  reserved "old";
  extensions 100 to max;

  required bytes id = 2 [default = "\000\377\"", json_name = "key"];
  optional float weight = 1 [default = -inf];
  map<string, Line> lines = 3 [(confluent.field_meta) = { params: { key: "a", value: "b" }, params: { key: "c", value: "d" }, tags: "x" }];

  message Line {
    optional .google.type.Money price = 1;
  }

  oneof delivery {
    group Parcel = 4 {
      optional State state = 1 [default = OPEN];
    }
  }
}

extend .shop.Order {
  repeated int32 marks = 100 [packed = true];
}

enum State {
  PAID = 2;
  OPEN = -1 [deprecated = true];
}

service Orders {
  rpc Watch(.shop.Order) returns (stream .shop.Order);
}
"#;

#[test]
fn layout_comments_and_descriptor_have_one_canonical_text() {
    let saved = format!("/* é /* */{}", CANONICAL.replace('\n', " // it's {\r\n"));
    for text in [CANONICAL, &saved, &saved.replace('\n', ""), &parse(CANONICAL).serialized().unwrap()] {
        assert_eq!(parse(text).canonical(), CANONICAL);
    }
}

#[test]
fn details_of_a_clients_descriptor_do_not_change_the_identity() {
    let text = "message M { optional M next_one = 1; }";
    let sent = edited(text, |file| {
        file.name = Some("a/b.proto".into());
        file.syntax = Some(String::new());
        let field = &mut file.message_type[0].field[0];
        field.json_name = None;
        field.type_name = Some("M".into());
    });
    assert_eq!(parse(&sent).serialized(), parse(text).serialized());
}

#[test]
fn printing_and_normalizing_keep_message_indexes() {
    let schema = parse(
        "message M { message A {} map<bool,A> z = 9; message B {} extend M { optional group G = 20 {} }
         map<bool,B> y = 1; message C {} extensions 20; }",
    );
    for text in [schema.canonical(), &schema.normalized(), &schema.serialized().unwrap()] {
        assert!(!text.contains("map_entry"));
        let file = descriptor(&parse(text));
        let names: Vec<_> = file.message_type[0].nested_type.iter().map(|nested| nested.name()).collect();
        assert_eq!(names, ["A", "ZEntry", "B", "G", "YEntry", "C"]);
    }
}

#[test]
fn explicit_map_entry_stays_only_if_a_message_follows_it() {
    let entry =
        "repeated AEntry a = 1; message AEntry { option map_entry = true; bool key = 1; bool value = 2; }";
    let last = proto3(&format!("message M {{ message N {{}} {entry} }}"));
    assert_eq!(last.canonical(), proto3("message M { message N {} map<bool,bool> a = 1; }").canonical());
    let first = proto3(&format!("message M {{ {entry} message N {{}} }}"));
    assert!(first.canonical().contains("message AEntry"));
}

#[test]
fn normalizing_sorts_fields() {
    let [a, b] =
        ["message M { bool b = 2; bool a = 1; }", "message M { bool a = 1; bool b = 2; }"].map(proto3);
    assert_ne!(a.canonical(), b.canonical());
    assert_eq!(a.normalized(), b.canonical());
}

#[test]
fn shadowed_names_are_printed_as_absolute_names() {
    let schema = proto3(
        "package io.confluent; message T {}
         message M { message T {} .io.confluent.T a = 1 [(.confluent.field_meta).doc = 'd']; }",
    );
    assert!(schema.canonical().contains(".io.confluent.T a = 1 [(.confluent.field_meta) = { doc: \"d\" }]"));
}

#[test]
fn option_name_resolves_although_an_inner_scope_has_its_first_part() {
    let with =
        |name| proto3(&format!("package a.confluent; message M {{ bool b = 1 [({name}).doc = 'd']; }}"));
    assert_eq!(with("confluent.field_meta").serialized(), with(".confluent.field_meta").serialized());
}

#[test]
fn undefined_options_and_missing_imports_stay_only_in_the_text() {
    let expected = r#"syntax = "proto3";

import public "rules.proto";
import "google/type/date.proto";

option newer = -1.5;

message M {
  .google.type.Date a = 1 [deprecated = true, (rule).text.(more) = "é"];

  oneof o {
    option (rule) = { [x.y]: { }, all: [1, -2, 16], text: "é \"\n" };
    bool b = 2;
  }
}

enum E {
  X = 0 [(.label) = WORD];
}
"#;
    let literal = r#"{ [x.y]: { }, all: [1, -2, 16], text: "é \"\n" }"#;
    let schema = parse(
        &expected.replace(literal, r#"{ all: 1; text: 'é ' '"\n' [x.y] <> all: [-2, 0x10] none: [] }"#),
    );
    assert_eq!(schema.canonical(), expected);
    let file = descriptor(&schema);
    assert_eq!(
        (file.dependency, file.public_dependency),
        (vec!["google/type/date.proto".to_owned()], vec![])
    );
    assert_rejected("option (rule) = { a: };", "the option `(rule)` is malformed");
    assert_rejected("option (confluent.file_meta).tag = 'PII';", "is not defined");
}

#[test]
fn descriptor_can_have_a_missing_import() {
    let text = "import public 'google/type/date.proto'; message M { optional google.type.Date a = 1; }";
    let schema = parse(&edited(text, |file| {
        file.dependency.insert(0, "rules.proto".into());
        file.public_dependency = vec![1];
    }));
    assert_eq!(schema.canonical(), parse(&format!("import 'rules.proto'; {text}")).canonical());
    assert_eq!(descriptor(&schema), descriptor(&parse(text)));
}

#[test]
fn repeated_import_and_sorted_enum_get_a_text_that_protoc_accepts() {
    let import = "import 'google/type/date.proto';";
    let accepted = proto3(&format!("{import} {import} enum E {{ A = -2; B = -1; C = 0; D = 1; }}"));
    let valid = proto3(&format!("{import} enum E {{ C = 0; A = -2; B = -1; D = 1; }}"));
    assert_eq!(accepted.canonical(), valid.canonical());
    assert_rejected("syntax = 'proto3'; enum E { A = -1; B = 1; }", "must be 0");
}

#[test]
fn errors_have_their_line() {
    assert_rejected("// é\r\nmessage M {\r\n  optional bool a 1;\r\n}", "line 3, column 19: expected '='");
    assert_rejected(
        "message M {\n  optional Nope a = 1;\n}",
        "line 2, column 12: name 'Nope' is not defined",
    );
    assert_rejected("message M {\n  optional bool a = 1;\n", "line 2, column 23");
    assert_rejected(
        "import 'other.proto';\nmessage M { optional Other a = 1; }",
        "line 2, column 22: name 'Other' is not defined; the import `other.proto` is not built in",
    );
    assert_rejected("\nedition = '2023';", "line 2, column 1: Protobuf editions");
    assert_rejected("syntax = “proto3”;", "line 1, column 10: unexpected character '“'");
    assert_rejected("hello", "neither Protobuf source text nor");
}

#[test]
fn references_resolve_through_public_imports() {
    let last = parse("message T {}").serialized().unwrap();
    let references = [("c", last.as_str()), ("b", "import public 'c';"), ("a", "import public 'b';")];
    let schema = with_references("import 'a'; message M { optional T t = 1; }", &references).unwrap();
    assert_eq!(schema.decode(&[0, 10, 0], 99).unwrap(), r#"{"t":{}}"#);
    let error = with_references("import 'a';", &[("b", "import 'a';"), ("a", "import 'b';")]).unwrap_err();
    assert_eq!(error, "reference `b`: line 1, column 1: the import `a` forms a cycle");
}

#[test]
fn standard_files_can_be_registered_and_referenced() {
    for name in ["google/protobuf/descriptor.proto", "google/protobuf/struct.proto"] {
        let file = crate::protobuf::builtin::standard(name).unwrap();
        let registered = parse(&BASE64_STANDARD.encode(file.encode_to_vec()));
        assert_eq!(descriptor(&registered).message_type.len(), file.messages().len());
        with_references(&format!("import '{name}';"), &[(name, registered.canonical())]).unwrap();
    }
}
