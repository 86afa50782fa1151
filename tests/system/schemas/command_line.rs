//! `cairn schema`, and schemas in `produce`, `consume` and `apply`.

use anyhow::{Context as _, Result, ensure};
use cairn_tests::{
    command_line::CommandOutput,
    fixture::{Fixture, stop_cleanly},
    process::BrokerProcess,
};
use serde_json::{Value, json};

/// Runs shell commands against one broker, in the fixture's directory.
pub(super) struct Shell {
    pub(super) broker: BrokerProcess,
    fixture: Fixture,
}

impl Shell {
    pub(super) fn start() -> Result<Self> {
        let fixture = crate::fixture()?;
        Ok(Self { broker: fixture.broker().start()?, fixture })
    }

    pub(super) fn restart(self) -> Result<Self> {
        stop_cleanly(self.broker)?;
        Ok(Self { broker: self.fixture.broker().start()?, fixture: self.fixture })
    }

    pub(super) fn write(&self, name: &str, contents: impl AsRef<[u8]>) -> Result<()> {
        Ok(std::fs::write(self.fixture.path().join(name), contents)?)
    }

    fn run(&self, script: &str, code: i32) -> Result<CommandOutput> {
        let cairn = self.fixture.cairn(&self.broker).with_variable("FIXTURE", self.fixture.path());
        cairn
            .run_in_shell(&format!("set -e; cd \"$FIXTURE\"\n{script}"))?
            .expect_code(code)
            .context(script.to_owned())
    }

    pub(super) fn text(&self, script: &str) -> Result<String> {
        Ok(self.run(script, 0)?.text()?.to_owned())
    }

    pub(super) fn json(&self, arguments: &str) -> Result<Vec<Value>> {
        self.run(&format!("cairn --output json {arguments}"), 0)?.json_lines()
    }

    /// Runs a script that must exit with `code` and print `message` on either stream.
    pub(super) fn expect(&self, script: &str, code: i32, message: &str) -> Result<()> {
        let output = self.run(script, code)?;
        let printed = format!("{}{}", String::from_utf8_lossy(&output.output), output.errors);
        ensure!(printed.contains(message), "{script}: expected {message:?} in: {printed}");
        Ok(())
    }
}

#[test]
fn commands_of_the_manual_work_as_printed() -> Result<()> {
    let shell = Shell::start()?;
    let manual = include_str!("../../../docs/build/schemas.md");
    for block in manual.split("```").skip(1).step_by(2) {
        if let Some(script) = block.strip_prefix("sh\n") {
            shell.text(script)?;
        }
        for step in block.split("\n$ ").skip(1) {
            let (command, output) = step.split_once('\n').unwrap_or((step, ""));
            shell.expect(command, i32::from(output.starts_with("error:")), output)?;
        }
    }
    shell.expect("echo plain | cairn produce payments", 1, "confluent.value.schema.validation")?;
    shell.text(r#"echo '{"cents": 1}' | cairn produce payments --schema latest"#)?;
    shell.expect("cairn consume payments --decode schema -e", 0, r#"{"cents":1,"currency":"EUR"}"#)?;
    shell.expect("cairn schema show --id 1042", 0, "Refund")?;
    stop_cleanly(shell.broker)
}

#[test]
fn records_round_trip_in_each_format_with_references() -> Result<()> {
    let shell = Shell::start()?;
    let formats = [
        (
            "avsc",
            "Part",
            r#"{"type": "record", "name": "Part", "fields": [{"name": "z", "type": "long"}, {"name": "a", "type": "string"}]}"#,
            r#"{"type": "record", "name": "Whole", "fields": [{"name": "part", "type": "Part"}]}"#,
            "",
            r#"{"part":{"z":9007199254740993,"a":"é"}}"#,
        ),
        (
            "proto",
            "part.proto",
            r#"syntax = "proto3"; message Part { int64 z = 1; string a = 2; }"#,
            r#"syntax = "proto3"; import "part.proto"; message First {} message Whole { Part part = 1; } // comment"#,
            "--message Whole",
            r#"{"part":{"z":"9007199254740993","a":"é"}}"#,
        ),
        (
            "json",
            "part.json",
            r#"{"type": "object"}"#,
            r#"{"properties": {"part": {"$ref": "part.json"}}}"#,
            "",
            r#"{"part":{"z":9007199254740993,"a":"é"}}"#,
        ),
    ];
    for (kind, name, part, whole, option, record) in formats {
        shell.write(&format!("part.{kind}"), part.replace("; ", "; // comment\r"))?;
        shell.write(&format!("whole.{kind}"), format!("\u{feff}{whole}\r\n"))?;
        shell.write("input", format!("\u{feff}{record}\r\n\r\n \r\n"))?;
        let reference = format!("--reference {name}=part-{kind}");
        let script = format!(
            "cairn schema register part-{kind} part.{kind}
            cairn schema register {kind}-value whole.{kind} {reference}
            cairn schema show {kind}-value | cairn schema register {kind}-value - {reference}:1
            cairn produce {kind} input --create -p 0 --schema latest {option}
            cairn consume {kind} -e --decode schema --output json > dump
            cairn produce {kind} dump -p 0 --input json
            sed s/é/edited/ dump | cairn produce {kind} -p 0 --input json --schema {kind}-value:1"
        );
        shell.expect(&script, 0, "already registered as version 1")?;
        let printed = shell.text(&format!("cairn consume {kind} -e --decode schema"))?;
        ensure!(printed.lines().eq([record, record, &record.replace('é', "edited")]), "{printed}");
    }
    stop_cleanly(shell.broker)
}

#[test]
fn undecodable_records_are_printed_with_the_reason() -> Result<()> {
    let shell = Shell::start()?;
    shell.text(
        r#"echo '"string"' | cairn schema register t-key -
        printf '"k":"v"\n"k":NULL\n' | cairn produce t --create -p 0 -K : --null-value NULL --key-schema latest --schema id:1
        printf 'plain\n\0\0\0\0\7x\n\0\0\0\0\1\4x\n' | cairn produce t -p 0 --key text"#,
    )?;
    shell.expect("echo 7 | cairn produce t --schema id:1", 1, "line 1: cannot encode the value")?;
    shell.expect("cairn produce t --schema latest", 4, "cairn schema register t-value FILE")?;
    shell.expect("cairn produce t --schema 1", 2, "id:1")?;

    let printed = shell.run("cairn consume t -e --group g --decode schema -f '%k=%v;'", 0)?;
    ensure!(
        printed.text()? == "\"k\"=\"v\";\"k\"=;text=plain;text=\0\0\0\0\x07x;text=\0\0\0\0\x01\x04x;",
        "{printed:?}"
    );
    ensure!(printed.errors.matches("warning: cannot decode").count() == 3, "{}", printed.errors);
    let records = shell.json("consume t -e --decode value-schema")?;
    ensure!(records[0]["decoded_value"] == json!({"schema_id": 1, "json": "v"}), "{records:?}");
    ensure!(records[0].get("decoded_key").is_none() && records[1].get("decoded_value").is_none());
    let unknown = &records[3]["decoded_value"];
    ensure!(records[3]["value"] == "AAAAAAd4" && unknown["schema_id"] == 7 && unknown["error"].is_string());
    stop_cleanly(shell.broker)
}

#[test]
fn subject_is_configured_and_deleted() -> Result<()> {
    let shell = Shell::start()?;
    shell.expect(r#"printf '{\n"type":\n,}' | cairn schema register s - --type avro"#, 2, "line 3")?;
    shell.expect(r#"echo '"int"' | cairn schema check s -"#, 0, "no versions")?;
    shell.text(r#"echo '"int"' | cairn schema register s -"#)?;
    let register = r#"echo '"string"' | cairn schema register s -"#;
    shell.expect(register, 1, "version 1")?;
    shell.text("cairn schema config s --compatibility none --mode readonly")?;
    shell.expect(&format!("{register} --output json"), 1, r#""error_code":42205"#)?;
    shell.expect(&format!("cairn schema config s --mode readwrite; {register}"), 0, "version 2")?;
    let settings = shell.json("schema config s --reset")?;
    ensure!(settings[0]["inherited"] == json!(["compatibility", "normalize", "mode"]), "{settings:?}");

    shell.expect("cairn schema delete s --permanent", 1, "without --permanent")?;
    ensure!(shell.json("schema delete s --version latest")?[0]["versions"] == json!([2]));
    ensure!(shell.json("schema list s --deleted")?[1]["deleted"] == true);
    shell.expect("cairn schema delete s; cairn schema show --id 1", 0, "int")?;
    shell.expect("cairn schema delete s --permanent; cairn schema list --deleted", 0, "no subjects")?;
    shell.expect("cairn schema show s", 4, "cairn schema list")?;
    stop_cleanly(shell.broker)
}

#[test]
fn apply_checks_all_schemas_before_it_registers_them_in_order() -> Result<()> {
    let shell = Shell::start()?;
    let declare = |symbols: &[&str], level: &str, topic: &str| {
        shell.write("size.avsc", json!({"type": "enum", "name": "Size", "symbols": symbols}).to_string())?;
        let schemas = json!([
            {"subject": "a-value", "file": "a.avsc", "compatibility": level, "references": [{"name": "Size", "subject": "size"}]},
            {"subject": "size", "file": "size.avsc", "compatibility": "none"},
        ]);
        shell.write("cluster.json", json!({"topics": [{"name": topic}], "schemas": schemas}).to_string())
    };
    let apply = r#"cd /; cairn apply -f "$FIXTURE/cluster.json""#;
    shell.write("a.avsc", r#"{"type": "array", "items": "Size"}"#)?;
    declare(&["S", "L"], "backward", "a")?;
    shell.expect(&format!("{apply} --dry-run"), 0, "would make 3 changes")?;
    ensure!(shell.json("schema list")?.is_empty());
    shell.expect(apply, 0, "made 3 changes")?;
    shell.text(r#"echo '"int"' | cairn schema register undeclared -"#)?;
    shell.expect(&format!("{apply} --prune"), 0, "nothing to change")?;

    declare(&["S"], "backward", "b")?;
    shell.expect(apply, 1, "schema a-value: the new schema cannot read records of version 1")?;
    declare(&["S"], "forward", "b")?;
    shell.expect(apply, 0, "made 3 changes")?;
    let latest = shell.json("schema show a-value")?.remove(0);
    ensure!(latest["version"] == 2 && latest["references"][0]["version"] == 2, "{latest}");

    declare(&["S", "L"], "forward", "b")?;
    shell.expect(apply, 0, "schema a-value: the file has version 1, but the latest is 2")?;
    stop_cleanly(shell.broker)
}
