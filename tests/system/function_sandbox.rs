//! `cairn function test`, and through it the sandbox process of the real `cairn` program.

use crate::fixture;
use anyhow::{Result, ensure};
use cairn_tests::{command_line::CommandLine, process_status::cpu_ticks, waiting::eventually};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use serde_json::json;
use std::{
    fs,
    io::{BufRead as _, BufReader, Write as _},
    os::unix::process::CommandExt as _,
    process::Child,
};

/// No test here may need a broker at this address.
const NO_BROKER: &str = "127.0.0.1:1";

#[test]
fn failed_records_are_reported_by_line_and_the_others_continue() -> Result<()> {
    let cairn = CommandLine::new(crate::programs::cairn(), NO_BROKER).with_variable("SECRET", "hidden");
    let expression = r#"if . == 3 then "x" * 200000000 elif . == 4 then ("x" * 20000000 | length) else debug | [., env] end"#;
    let input = "\u{feff}1\r\n\r\nnot json\n3\n4\n";
    let arguments = ["function", "test", "--jq", expression, "--env", "A=b"];
    let output = cairn.run_with_input(arguments, input.as_bytes())?.expect_code(1)?;
    assert_eq!(output.text()?, "[1,{\"A\":\"b\"}]\n20000000\n");
    for expected in [
        "[\"DEBUG:\",1]",
        "line 3 failed: the value is not JSON",
        "line 4 failed: the function exceeded the memory",
        "2 of 4",
    ] {
        ensure!(output.errors.contains(expected), "{}", output.errors);
    }

    let arguments =
        "--output json function test --input json --jq . --key $headers.h --route .to --to eu,us".split(' ');
    let input = json!({"value": r#"{"to":"us"}"#, "headers": [{"key": "h", "value": "k"}]});
    let output = cairn.run_with_input(arguments, input.to_string().as_bytes())?.expect_code(0)?.json()?;
    let expected = json!({
        "line": 1, "topic": "us", "encoding": "text", "key": "k", "value": input["value"], "headers": input["headers"],
    });
    assert_eq!(output, expected);
    let errors = cairn.run(["function", "test", "--jq", ".a +"])?.expect_code(2)?.errors;
    ensure!(errors.contains("invalid jq expression: expected term at the end"), "{errors}");
    Ok(())
}

/// Returns the process id of the one sandbox of `parent`.
fn sandbox_of(parent: &Child) -> Result<u32> {
    let mut children = String::new();
    for task in fs::read_dir(format!("/proc/{}/task", parent.id()))? {
        children += &fs::read_to_string(task?.path().join("children"))?;
    }
    Ok(children.trim().parse()?)
}

fn pid(id: u32) -> Pid {
    Pid::from_raw(id.try_into().unwrap()).unwrap()
}

/// Kills a command if the test fails.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[tokio::test]
async fn sandbox_restarts_after_its_program_is_replaced_and_ends_with_its_parent() -> Result<()> {
    // A hard link avoids a large copy, which another test's fork could also hold open for writing.
    let directory = tempfile::tempdir_in(std::path::Path::new(crate::programs::cairn()).parent().unwrap())?;
    let program = directory.path().join("cairn");
    fs::hard_link(crate::programs::cairn(), &program)?;
    let arguments =
        ["function", "test", "--record-timeout", "1m", "--jq", "if . == 0 then last(repeat(1)) end"];
    let cairn = CommandLine::new(&program, NO_BROKER).with_variable("SECRET", "hidden");
    let mut parent = Running(cairn.command(arguments).process_group(0).spawn()?);
    let mut input = parent.0.stdin.take().unwrap();
    let mut output = BufReader::new(parent.0.stdout.take().unwrap()).lines();
    writeln!(input, "1")?;
    assert_eq!(output.next().unwrap()?, "1");

    fs::remove_file(&program)?;
    fs::write(&program, "not a program")?;
    kill_process(pid(sandbox_of(&parent.0)?), Signal::KILL)?;
    writeln!(input, "2")?;
    assert_eq!(output.next().unwrap()?, "2");
    let sandbox = sandbox_of(&parent.0)?;
    assert!(!fs::read_to_string(format!("/proc/{sandbox}/environ"))?.contains("SECRET"));
    assert_eq!(rustix::process::getpgid(Some(pid(sandbox)))?, pid(sandbox));

    let idle = cpu_ticks(sandbox)?;
    writeln!(input, "0")?;
    eventually("the sandbox loops", async || Ok((cpu_ticks(sandbox)? > idle + 5).then_some(()))).await?;
    kill_process_group(pid(parent.0.id()), Signal::KILL)?;
    eventually("the sandbox exits", async || {
        let status = fs::read_to_string(format!("/proc/{sandbox}/stat"));
        Ok(status.ok().is_none_or(|status| status.contains(") Z ")).then_some(()))
    })
    .await
}

#[test]
fn jq_reads_and_writes_all_three_schema_formats() -> Result<()> {
    let fixture = fixture()?;
    let broker = fixture.broker().start()?;
    for (name, text) in [
        ("a.avsc", r#"{"type":"record","name":"A","fields":[{"name":"n","type":"long"}]}"#),
        ("b.json", r#"{"type":"object","properties":{"n":{"type":"integer"}}}"#),
        (
            "union.avsc",
            r#"{"type":"record","name":"U","fields":[{"name":"id","type":"int"},{"name":"n","type":["int","long","double"]}]}"#,
        ),
        ("wide.proto", r#"syntax = "proto3"; message Wide { int64 n = 1; }"#),
        ("item.proto", r#"syntax = "proto3"; message Item { int32 n = 1; }"#),
        (
            "c.proto",
            r#"syntax = "proto3"; import "item.proto"; message First {} message C { int32 n = 1; Item item = 2; }"#,
        ),
    ] {
        fs::write(fixture.path().join(name), text)?;
    }
    let cairn = fixture.cairn(&broker).with_variable("FIXTURE", fixture.path());
    let run = |script: &str, code| {
        cairn.run_in_shell(&format!("set -e; cd \"$FIXTURE\"\n{script}"))?.expect_code(code)
    };
    run(
        r#"cairn schema register a-value a.avsc; cairn schema register b-value b.json; cairn schema register item item.proto
        cairn schema register c-value c.proto --reference item.proto=item:1
        echo '{"n":1}' | cairn --output json function test --jq . --to a,b --schema latest >records
        echo '{"n":1}' | cairn --output json function test --jq '.item.n = 7' --schema c-value:1 --message C >>records"#,
        0,
    )?;
    let encoded =
        run("cairn --output json function test --input json --jq '.n += 1' --schema input <records", 0)?;
    let values: Vec<_> = encoded.json_lines()?.iter().map(|record| record["value"].clone()).collect();
    assert_eq!(
        values,
        ["\0\0\0\0\x01\x04", "\0\0\0\0\x02{\"n\":2}", "\0\0\0\0\x04\x02\x02\x08\x02\x12\x02\x08\x07"]
    );
    let decoded = run("cairn function test --input json --jq . --registry <records", 0)?;
    assert_eq!(decoded.text()?, "{\"n\":1}\n{\"n\":1}\n{\"n\":1,\"item\":{\"n\":7}}\n");

    run(
        r#"cairn schema register wide-value wide.proto
        printf '%s\n' 5 9007199254740993 | cairn --output json function test --jq '{n: .}' --schema wide-value >wide"#,
        0,
    )?;
    let filter = "cairn function test --input json --registry --jq 'select(.n > 100) | .n' <wide";
    assert_eq!(run(filter, 0)?.text()?, "9007199254740993\n");
    assert_eq!(run(&format!("{filter} --numbers strings"), 0)?.text()?, "\"5\"\n\"9007199254740993\"\n");

    run(
        r#"cairn schema register union-value union.avsc
        printf '%s\n' '{"long":5}' '{"long":250}' '{"double":100.5}' |
            cairn --output json function test --jq '{id: 0, n: .}' --schema union-value >unions"#,
        0,
    )?;
    let filtered = run(
        "cairn --output json function test --input json --jq 'select(.n > 100) | .id = 1' --schema input <unions |
            cairn function test --input json --registry --jq .n --unions wrapped",
        0,
    )?;
    assert_eq!(filtered.text()?, "{\"long\":250}\n{\"double\":100.5}\n");

    for (script, code, expected) in [
        ("cairn function test --input json --jq . <records", 1, "add --registry"),
        (
            r"printf '\0\0\0\0\77x\n{}' | cairn function test --jq . --registry",
            1,
            "cannot decode the value with schema 63",
        ),
        (r#"echo '{"n":"x"}' | cairn function test --jq . --schema a-value"#, 1, "with schema 1: field `n`"),
        (
            "cairn function test --jq . --schema latest </dev/null",
            2,
            "cannot load the schema for topic 'output'",
        ),
    ] {
        let errors = run(script, code)?.errors;
        ensure!(errors.contains(expected), "{script}: {errors}");
    }
    Ok(())
}
