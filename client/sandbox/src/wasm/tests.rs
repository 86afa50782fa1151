//! Runs small modules in a real child. `.ci/extended function-modules` runs modules from Rust and Go.

use crate::{Code, Error, Input, Outcome, Output, Spec, testing};
use bytes::Bytes;
use cairn_client::Header;

/// Runs `BODY` for each record, whose payload is at address 1024 and has `$length` bytes. `$seen` counts the instance's
/// records.
const TEMPLATE: &str = r#"(module
  (import "redpanda_transform" "check_abi_version_2" (func $check))
  (import "redpanda_transform" "read_batch_header"
    (func $header (param i32 i32 i32 i32 i32 i32 i32 i32 i32 i32) (result i32)))
  (import "redpanda_transform" "read_next_record" (func $read (param i32 i32 i32 i32 i32) (result i32)))
  (import "redpanda_transform" "write_record" (func $write (param i32 i32) (result i32)))
  (import "redpanda_transform" "write_record_with_options" (func $write_to (param i32 i32 i32 i32) (result i32)))
  (import "redpanda_schema_registry" "get_subject_schema_len" (func $schema (param i32 i32 i32 i32) (result i32)))
  (import "redpanda_schema_registry" "create_subject_schema" (func $register (param i32 i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "fd_write" (func $fd_write (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "fd_close" (func $fd_close (param i32) (result i32)))
  (import "wasi_snapshot_preview1" "environ_get" (func $environ (param i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "random_get" (func $random (param i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "poll_oneoff" (func $poll (param i32 i32 i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
  (memory (export "memory") 1)
  (data (i32.const 100) "\01\04us")
  (data (i32.const 110) "\01\04xx")
  (data (i32.const 120) "\80\00\00\00\07\00\00\00no\ndata")
  (data (i32.const 140) "\01\01\02\02\ff\01")
  (data (i32.const 216) "\01\00\00\00\00\00\00\00\ff\ff\ff\ff\ff\ff\ff\ff")
  (func $recurse (call $recurse))
  (func (export "_start") (local $length i32) (local $seen i32)
    (call $check)
    (loop $records
      (local.set $length (call $header (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0)
        (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0)))
      (drop (call $read (i32.const 0) (i32.const 8) (i32.const 16) (i32.const 1024) (local.get $length)))
      (local.set $seen (i32.add (local.get $seen) (i32.const 1)))
      BODY
      (br $records))))"#;

const COPY: &str = "(drop (call $write (i32.const 1024) (local.get $length)))";

fn spec_of(text: &str) -> Spec {
    testing::spec(Code::Wasm(wat::parse_str(text).unwrap().into()), &["eu", "us"])
}

fn spec(body: &str) -> Spec {
    spec_of(&TEMPLATE.replace("BODY", body))
}

/// Calls an import with constant arguments, and drops the result.
fn call(function: &str, arguments: &[i32]) -> String {
    let arguments: String = arguments.iter().map(|value| format!("(i32.const {value})")).collect();
    format!("(drop (call ${function} {arguments}))")
}

fn values(outcome: &Outcome) -> Vec<&[u8]> {
    outcome.as_ref().unwrap().iter().map(|output| output.value.as_deref().unwrap()).collect()
}

#[test]
fn key_value_and_headers_reach_the_chosen_topic() {
    let route = "(drop (call $write_to (i32.const 1024) (local.get $length) (i32.const 100) (i32.const 4)))";
    let headers = vec![
        Header { key: "trace".into(), value: Some("1".into()) },
        Header { key: "trace".into(), value: None },
    ];
    let full =
        Input { key: Some(Bytes::new()), value: Some(vec![0; 300].into()), headers, ..Input::default() };
    let (outcomes, _) =
        testing::run(spec(&format!("{COPY} {route}")), vec![full.clone(), Input::default()]).unwrap();

    let headers = vec![("trace".to_owned(), Some("1".into())), ("trace".to_owned(), None)];
    let copy =
        |topic| Output { topic, key: full.key.clone(), value: full.value.clone(), headers: headers.clone() };
    let tombstone = |topic| Output { topic, key: None, value: None, headers: Vec::new() };
    assert_eq!(outcomes, [Ok(vec![copy(0), copy(1)]), Ok(vec![tombstone(0), tombstone(1)])]);
}

#[test]
fn each_fault_fails_only_its_record() {
    let outside = "outside its memory";
    let faults = [
        ("(unreachable)".to_owned(), "the module aborted"),
        (call("fd_write", &[2, 120, 1, 0]) + "(call $exit (i32.const 3))", "exited with status 3: data"),
        ("(return)".to_owned(), "returned from `_start`"),
        ("(loop $again (br $again))".to_owned(), "fuel limit of 200000"),
        ("(call $recurse)".to_owned(), "call stack exhausted"),
        ("(drop (i32.load (i32.const 65536)))".to_owned(), "out of bounds memory access"),
        ("(drop (memory.grow (i32.const 1024))) (unreachable)".to_owned(), "memory limit of 67108864 bytes"),
        (call("poll", &[200, 300, 1, 0]), "time"),
        (call("write", &[65_535, 2]), outside),
        (call("write", &[-1, -1]), outside),
        (call("write", &[1024, 2]), "malformed record: a length exceeds"),
        (call("write", &[0, 4]), "malformed record"),
        (call("write", &[140, 6]), "UTF-8"),
        (call("write_to", &[0, 3, 110, 4]), "wrote to xx, which is not one of"),
        (call("write_to", &[0, 3, 101, 3]), "malformed write options"),
        (call("write_to", &[0, 3, -4, 4]), outside),
        (call("read", &[0, 8, 16, 1024, 100]), "past the end of its batch"),
        (call("fd_write", &[1, 216, 2, 0]), outside),
        (call("environ", &[0, 65_530]), outside),
        (call("random", &[1, 65_536]), outside),
        (call("poll", &[65_500, 0, 1, 0]), outside),
        (call("schema", &[0, -1, 1, 0]), "the limit is 2 MiB"),
        (call("register", &[102, 2, 102, 2, 0]), "malformed schema"),
    ];
    // The value's first byte selects the fault, which follows an output.
    let cases = faults.iter().enumerate().map(|(index, (code, _))| {
        format!("(if (i32.eq (i32.load8_u (i32.const 1026)) (i32.const {index})) (then {code}))")
    });
    let mut spec = spec(&format!("{COPY} {}", cases.collect::<String>()));
    spec.limits.fuel = 200_000;
    let faulty = |index| Input { value: Some(vec![index].into()), ..Input::default() };
    let inputs = (0..).take(faults.len()).flat_map(|index| [faulty(index), testing::input("good")]);

    let (outcomes, logs) = testing::run(spec, inputs.collect()).unwrap();
    assert_eq!(outcomes.len(), 2 * faults.len());
    for ((code, expected), outcomes) in faults.iter().zip(outcomes.chunks(2)) {
        assert!(
            outcomes[0].as_ref().is_err_and(|reason| reason.contains(expected)),
            "{code}: {:?}",
            outcomes[0]
        );
        assert_eq!(values(&outcomes[1]), [b"good"], "after {code}");
    }
    assert_eq!(logs[..2], ["no", "data"]);
}

#[test]
fn memory_leak_fails_no_record() {
    let leak = "(if (i32.lt_s (memory.grow (i32.const 1)) (i32.const 0)) (then (unreachable)))";
    let mut spec = spec(&format!("{leak} {COPY}"));
    spec.limits.memory_bytes = 1 << 20;
    let (outcomes, _) = testing::run(spec, vec![testing::input("kept"); 50]).unwrap();
    assert_eq!(outcomes.iter().flat_map(values).collect::<Vec<_>>(), [b"kept"; 50]);
}

#[test]
fn instance_keeps_its_state_and_gets_fuel_for_each_record() {
    // The value's bytes become the record count, plus one by SIMD, and the error code of a file call.
    let body = "(i32.store8 (i32.const 1026) (i32x4.extract_lane 0
            (i32x4.add (i32x4.splat (local.get $seen)) (v128.const i32x4 1 1 1 1))))
        (i32.store8 (i32.const 1027) (call $fd_close (i32.const 3)))";
    let mut spec = spec(&format!("{body} {COPY}"));
    spec.limits.fuel = 200;
    let (outcomes, _) = testing::run(spec, vec![testing::input("ab"); 100]).unwrap();
    let expected: Vec<_> = (2..102).map(|count| [count, 8]).collect();
    assert_eq!(outcomes.iter().flat_map(values).collect::<Vec<_>>(), expected);
}

#[test]
fn module_that_cannot_start_is_rejected() {
    let edited = |old: &str, new: &str| spec_of(&TEMPLATE.replace("BODY", "").replace(old, new));
    let raw = |bytes| testing::spec(Code::Wasm(Bytes::from_static(bytes)), &["eu"]);
    let cases = [
        (raw(b"(module)"), "not a WebAssembly module"),
        (raw(b"\0asm\x01\0\0\0\x01"), "the module is invalid"),
        (spec_of("(module)"), "must export `_start` and `memory`"),
        (spec_of(r#"(module (memory (export "memory") 1) (func (export "_start")))"#), "reads no records"),
        (edited("abi_version_2", "abi_version_3"), "check_abi_version_3, which Cairn does not provide"),
        (edited("$exit (param i32)", "$exit (param i64)"), "the module cannot run"),
        (edited(r#""memory") 1"#, r#""memory") 2000"#), "raise the memory limit"),
        (edited("(func $recurse", "(table 2000000 funcref) (func $recurse"), "the module cannot run"),
        (edited("(call $check)", "(call $exit (i32.const 1))"), "exited with status 1"),
        (edited("(call $check)", &call("write", &[0, 3])), "record"),
    ];
    for (spec, expected) in cases {
        let result = testing::run(spec, Vec::new());
        assert!(
            matches!(&result, Err(Error::Invalid(reason)) if reason.contains(expected)),
            "{expected}: {result:?}"
        );
    }
}
