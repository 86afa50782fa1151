//! Inputs that would exhaust the stack, memory or time, or make a library panic. Test threads have 2 MiB of stack.

use prost_types::{DescriptorProto, FileOptions};

use super::*;

const OPTION: &str = "import 'google/protobuf/descriptor.proto'; message R { optional R r = 1; }
    extend google.protobuf.FileOptions { optional R o = 1000; }";

#[test]
fn deep_schemas_parse_up_to_the_limit() {
    let messages = |depth| "message M {".repeat(depth) + &"}".repeat(depth);
    parse(&parse(&messages(31)).serialized().unwrap());
    assert_rejected(&messages(32), "line 1");
    assert_rejected(&messages(50_000), "more than 64 levels");
    let option =
        |depth| format!("{OPTION} option (o) = {{ {} {} }};", "r <".repeat(depth), ">".repeat(depth));
    parse(&option(19));
    assert_rejected(&option(20), "more than 20 levels");
    assert_rejected(&format!("{OPTION} option (o){} = {{}};", ".r".repeat(200)), "more than 16 parts");
}

#[test]
fn deep_options_in_a_descriptor_are_rejected() {
    let wrap = |number, inner: Vec<u8>| {
        let mut outer = Vec::new();
        prost::encoding::bytes::encode(number, &inner, &mut outer);
        outer
    };
    for (depth, expected) in [(98, "more than 20 levels"), (1000, "decode")] {
        let options = wrap(8, wrap(1000, (0..depth).fold(Vec::new(), |inner, _| wrap(1, inner))));
        let file = [descriptor(&parse(OPTION)).encode_to_vec(), options].concat();
        assert_rejected(&BASE64_STANDARD.encode(file), expected);
    }
}

#[test]
fn long_comments_and_strings_parse() {
    let long = "é ".repeat(20_000);
    assert!(
        parse(&format!("// {long}\n/* {long} */ option go_package = '{long}';")).canonical().contains(&long)
    );
}

#[test]
fn schemas_that_would_expand_are_rejected() {
    assert_rejected(&"message M {}".repeat(30_001), "30000 declarations");
    assert_rejected(&BASE64_STANDARD.encode([0x22, 0].repeat(30_001)), "30000 declarations");
    assert_rejected(&format!("package {}a;", "a . ".repeat(300)), "longer than 512");
    assert_rejected(&format!("option a = {{ {} }};", "1e308 ".repeat(30_000)), "30000 declarations");
    let default = "x".repeat(1025);
    assert_rejected(&format!("message M {{ optional string s = 1 [default = '{default}']; }}"), "1024 bytes");
    assert_rejected("message M { reserved 1 to 9, 9; }", "overlap");
    assert_rejected("message M { extensions 1, 2, 3, 4, 5 to 6 [a = 1]; }", "too many ranges");
}

#[test]
fn import_chains_are_bounded() {
    let chain = |modifier| {
        let mut files: Vec<_> =
            (0..99).map(|n| (format!("f{n}"), format!("import {modifier} 'f{}';", n + 1))).collect();
        files.push((
            "f99".into(),
            format!("{OPTION} option (o) = {{ {} {} }};", "r {".repeat(19), "}".repeat(19)),
        ));
        with_references("import 'f0';", &files)
    };
    chain("").unwrap();
    assert!(chain("public").unwrap_err().contains("public imports are nested too deeply"));
}

#[test]
fn declarations_that_the_library_cannot_handle_do_not_reach_it() {
    assert_rejected(
        "message E { option map_entry = true; } message M { repeated E e = 1; }",
        "map entry `E`",
    );
    assert_rejected(
        &format!("{OPTION} extend google.protobuf.FileOptions {{ optional bool p = 1000; }}"),
        "two extensions",
    );
    let redefined = "package google.protobuf; option a = 1; message FileOptions { optional int32 a = 1; }";
    assert!(!parse(redefined).canonical().contains("option a"));
    assert!(with_references("import 'a';", &[("a", redefined)]).unwrap_err().contains("descriptor.proto"));
}

#[test]
fn descriptors_without_a_text_form_are_rejected() {
    let text = "message M { optional bytes b = 1; optional group G = 2 {} }";
    let rejects = |edit: fn(&mut DescriptorProto), expected| {
        assert_rejected(&edited(text, |file| edit(&mut file.message_type[0])), expected);
    };
    rejects(|message| message.field[0].name = Some("a = 5; optional bool c".into()), "not a valid name");
    rejects(|message| message.field[0].default_value = Some("\\777".into()), "not escaped");
    rejects(|message| message.field[1].type_name = Some(".M".into()), "more than 64 levels");
    let options = FileOptions { uninterpreted_option: vec![Default::default()], ..Default::default() };
    assert_rejected(&edited(text, |file| file.options = Some(options)), "uninterpreted");
}

#[test]
fn deep_records_convert_up_to_the_limit() {
    let schema =
        proto3("import 'google/protobuf/any.proto'; message M { google.protobuf.Any a = 1; M m = 2; }");
    let json = format!("{{{}{}", r#""a":{"@type":"/M","#.repeat(62), r#""m":{"#) + &"}".repeat(64);
    let body = schema.encode(1, &json, None).unwrap().split_off(5);
    assert_eq!(schema.decode(&body, 9999).unwrap(), json);
    let mut deeper = vec![0];
    prost::encoding::bytes::encode(2, &body[1..].to_vec(), &mut deeper);
    assert!(schema.decode(&deeper, 9999).unwrap_err().message.contains("more than 64 levels"));
    let groups = [vec![0], vec![0x1b; 100_000]].concat();
    assert!(schema.decode(&groups, 9999).unwrap_err().message.contains("truncated"));
}

#[test]
fn huge_records_are_rejected() {
    let schema = proto3("message M { repeated M m = 1; }");
    let error = |count| schema.decode(&[vec![0], [10, 0].repeat(count)].concat(), 999).unwrap_err().message;
    assert!(error(500).contains("larger than 999 bytes"));
    assert!(error(1_000_001).contains("too many fields"));
}
