//! Deploying and managing functions with `cairn function` and `cairn apply`.

mod apply;
mod lifecycle;
mod storage;

use anyhow::{Context as _, Result, ensure};
use cairn_tests::{command_line::CommandLine, waiting::eventually};
use serde_json::Value;
use std::{
    path::Path,
    process::{Child, Stdio},
};

const MANUAL: &str = include_str!("../../docs/build/functions.md");

/// Returns the shell blocks of the manual that contain `text`, as a script that stops at the first failure.
pub(crate) fn manual_script(text: &str) -> String {
    let blocks = MANUAL
        .split("```")
        .filter_map(|block| block.strip_prefix("sh\n").or_else(|| block.strip_prefix("shell\n")));
    blocks.filter(|block| block.contains(text)).fold("set -e\n".to_owned(), |script, block| script + block)
}

/// Runs a shell line that must succeed, and returns its standard output and standard error.
pub(crate) fn run(cairn: &CommandLine, line: &str) -> Result<String> {
    let output = cairn.run_in_shell(line)?.expect_code(0).context(line.to_owned())?;
    Ok(format!("{}{}", output.text()?, output.errors))
}

/// Runs a shell line that must exit with `code` and print `message`.
pub(crate) fn expect(cairn: &CommandLine, line: &str, code: i32, message: &str) -> Result<()> {
    let output = cairn.run_in_shell(line)?.expect_code(code).context(line.to_owned())?;
    let printed = format!("{}{}", output.text()?, output.errors);
    ensure!(printed.contains(message), "{line}: {printed}");
    Ok(())
}

fn json(cairn: &CommandLine, arguments: &str) -> Result<Vec<Value>> {
    let output = cairn.run_in_shell(&format!("cairn --output json {arguments}"))?;
    output.expect_code(0).context(arguments.to_owned())?.json_lines()
}

/// Waits until the output of a shell line contains `text`.
pub(crate) async fn wait_for(cairn: &CommandLine, line: &str, text: &str) -> Result<()> {
    eventually(text, async || expect(cairn, line, 0, text).map(Some)).await
}

/// A command that runs until it is dropped.
pub(crate) struct Background(pub(crate) Child);

impl Background {
    pub(crate) fn start(cairn: &CommandLine, arguments: &str) -> Result<Self> {
        Ok(Self(cairn.command(arguments.split(' ')).stderr(Stdio::null()).spawn()?))
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Writes a module that copies each record. A custom section of `padding` bytes sets its size and digest.
pub(crate) fn write_module(path: &Path, padding: usize) -> Result<()> {
    let pointers = " i32".repeat(10);
    let zeros = "(i32.const 0)".repeat(10);
    let text = format!(
        r#"(module
        (import "redpanda_transform" "check_abi_version_2" (func $check))
        (import "redpanda_transform" "read_batch_header" (func $header (param{pointers}) (result i32)))
        (import "redpanda_transform" "read_next_record" (func $read (param i32 i32 i32 i32 i32) (result i32)))
        (import "redpanda_transform" "write_record" (func $write (param i32 i32) (result i32)))
        (memory (export "memory") 1)
        (func (export "_start")
          (call $check)
          (loop $records
            (drop (call $write (i32.const 1024)
              (call $read (i32.const 0) (i32.const 8) (i32.const 16) (i32.const 1024) (call $header {zeros}))))
            (br $records))))"#
    );
    let mut module = wat::parse_str(text)?;
    // The section's id, its size in four groups of seven bits, and zeros, of which the first is an empty name.
    module.push(0);
    for (shift, more) in [(0, 0x80), (7, 0x80), (14, 0x80), (21, 0)] {
        module.push(u8::try_from((padding >> shift) & 0x7f)? | more);
    }
    module.resize(module.len() + padding, 0);
    Ok(std::fs::write(path, module)?)
}
