//! Compatibility decisions and their reasons.

use super::*;
use crate::Level;

#[test]
fn changes_are_judged_in_each_direction() {
    let schema =
        |body| parse(&format!("message M {{ {body} }} message A {{}} message B {{}} enum E {{ X = 0; }}"));
    // The old fields, the new fields, and whether the change is backward and forward compatible.
    for (old, new, expected) in [
        ("optional M a = 1;", "optional M renamed = 1; optional bool b = 2;", [true, true]),
        ("optional int32 a = 1;", "optional E a = 1;", [true, true]),
        ("optional int64 a = 1;", "optional E a = 1;", [false, true]),
        ("optional int64 a = 1;", "optional int32 a = 1;", [false, true]),
        ("optional uint32 a = 1;", "optional int64 a = 1;", [true, false]),
        ("optional uint32 a = 1;", "optional uint64 a = 1;", [true, false]),
        ("optional int32 a = 1;", "optional uint32 a = 1;", [false, false]),
        ("optional int32 a = 1;", "optional uint64 a = 1;", [false, false]),
        ("optional int64 a = 1;", "optional uint64 a = 1;", [false, false]),
        ("optional bool a = 1;", "optional int32 a = 1;", [true, false]),
        ("optional sint32 a = 1;", "optional sint64 a = 1;", [true, false]),
        ("optional fixed32 a = 1;", "optional sfixed32 a = 1;", [false, false]),
        ("optional string a = 1;", "optional bytes a = 1;", [true, false]),
        ("optional A a = 1; optional A b = 2;", "optional A b = 1; optional A a = 2;", [false, false]),
        ("optional A cents = 1;", "optional A tax = 1; optional A cents = 2;", [false, false]),
        ("optional A a = 1;", "optional A old_a = 1; optional B a = 2;", [true, true]),
        ("optional A a = 1; optional B next = 2;", "optional B a = 2;", [true, true]),
        (
            "optional N a = 1; enum N { P = 0; Q = 1; }",
            "optional N a = 1; enum N { P = 0; Q = 2; }",
            [false, false],
        ),
        (
            "optional N a = 1; enum N { P = 0; Q = 1; }",
            "optional N a = 1; enum N { P = 0; R = 1; }",
            [true, true],
        ),
        ("optional int32 a = 1;", "optional sint32 a = 1;", [false, false]),
        ("optional A a = 1;", "optional B a = 1;", [false, false]),
        ("optional A a = 1;", "optional bytes a = 1;", [false, false]),
        ("optional group G = 1 {}", "optional G g = 1; message G {}", [false, false]),
        ("optional bool a = 1;", "repeated bool a = 1;", [true, false]),
        ("optional bool a = 1;", "required bool a = 1;", [false, true]),
        ("", "required bool a = 1;", [false, true]),
        ("", "message N {}", [true, false]),
        ("map<int32,A> a = 1;", "map<int64,A> renamed = 1;", [true, false]),
        ("map<int32,A> a = 1;", "map<int32,B> a = 1;", [false, false]),
        ("map<int32,A> a = 1;", "", [true, true]),
        ("optional A a = 1;", "oneof o { A a = 1; }", [true, true]),
        ("oneof o { A a = 1; }", "oneof p { A a = 1; B b = 2; }", [true, false]),
        ("oneof o { A a = 1; } optional B b = 2;", "oneof o { A a = 1; B b = 2; }", [false, true]),
    ] {
        let found =
            [Level::Backward, Level::Forward].map(|level| schema(new).check(&schema(old), level).is_empty());
        assert_eq!(found, expected, "{old} -> {new}");
    }
}

#[test]
fn proto3_optional_field_is_not_a_oneof() {
    assert_eq!(proto3("message M {}").check(&proto3("message M { optional bool a = 1; }"), Level::Full), []);
}

#[test]
fn package_change_is_one_reason() {
    let reasons = parse("package b; message M {}").check(&parse("message M {}"), Level::Backward);
    assert_eq!(
        reasons.iter().map(|reason| &reason.problem).collect::<Vec<_>>(),
        ["the package changed from no package to `b`"]
    );
}

#[test]
fn imported_message_can_move_to_another_package() {
    let schema = |package, kind| {
        let reference = format!("package {package}; message T {{ optional {kind} n = 1; }}");
        let text = format!("import 't'; message M {{ optional {package}.T t = 1; }}");
        with_references(&text, &[("t", reference)]).unwrap()
    };
    assert_eq!(schema("v2", "int32").check(&schema("v1", "int32"), Level::Full), []);
    assert_eq!(schema("v2", "bytes").check(&schema("v1", "int32"), Level::Backward)[0].path, "v2.T.n");
}

#[test]
fn change_in_a_reference_names_the_field_and_a_remedy() {
    let [old, new] = ["int32", "string"].map(|kind| {
        let reference = format!("message T {{ optional {kind} n = 3; }}");
        with_references("import 't'; message M { optional T t = 1; }", &[("t", reference)]).unwrap()
    });
    let expected = "`T.n`: field 3 changed from `int32` to `string`; \
                    keep `int32`, or give the field a new number and reserve 3";
    assert_eq!(
        new.check(&old, Level::Full).iter().map(ToString::to_string).collect::<Vec<_>>(),
        [expected; 2]
    );
}
