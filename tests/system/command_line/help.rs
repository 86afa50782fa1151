//! Checks what `--help` shows, and runs its examples.

use super::{run, start_broker};
use anyhow::{Context as _, Result, ensure};
use cairn_tests::{command_line::CommandLine, fixture::stop_cleanly};
use std::path::Path;

#[test]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
fn examples_appear_in_their_commands_help_and_succeed() -> Result<()> {
    let (_fixture, mut broker, cairn) = start_broker()?;
    // In audit mode, the broker logs the requests that ACLs would deny.
    broker.expect_warning("no ACL allows");
    let cairn = cairn.with_variable("PASSWORD", "a-password-for-this-test");
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../client/cli/src/command_line/examples.txt");
    let examples = std::fs::read_to_string(file)?;
    ensure!(examples.lines().count() >= 30, "{examples}");
    for line in examples.lines() {
        let help = cairn.run_in_shell(&format!("{line} --help"))?.expect_code(0)?;
        // Help may align an example with spaces.
        let words = Vec::from_iter(help.text()?.split_whitespace()).join(" ");
        ensure!(words.contains(line), "{line} is not in {words}");
        cairn.run_in_shell(line)?.expect_code(0).with_context(|| line.to_owned())?;
    }
    stop_cleanly(broker)
}

#[test]
fn only_the_top_level_lists_the_global_options() -> Result<()> {
    let cairn = CommandLine::new(crate::programs::cairn(), "127.0.0.1:1");
    let top = run(&cairn, "--help")?.expect_code(0)?;
    for expected in ["Operate a cluster:\n  cluster ", "--ca-file", "--request-timeout"] {
        ensure!(top.text()?.contains(expected), "{}", top.text()?);
    }
    for arguments in ["topic list --help", "help topic list"] {
        let help = run(&cairn, arguments)?.expect_code(0)?;
        let text = help.text()?;
        ensure!(
            text.contains("--sizes") && !text.contains("--ca-file") && text.lines().count() < 20,
            "{text}"
        );
    }
    Ok(())
}
