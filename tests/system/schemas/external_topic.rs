//! A topic `_schemas` that a client created, on purpose or by accident.

use super::command_line::Shell;
use anyhow::{Result, ensure};
use cairn_tests::fixture::stop_cleanly;

#[test]
fn errors_and_declarations_lead_from_an_unused_topic_to_a_writable_registry() -> Result<()> {
    let shell = Shell::start()?;
    shell.write("with.toml", "[[topics]]\nname = \"_schemas\"\n")?;
    shell.write("without.toml", "[[topics]]\nname = \"t\"\n")?;
    shell.text("cairn apply -f with.toml; cairn apply -f with.toml; cairn apply -f without.toml --prune")?;
    ensure!(!shell.text("cairn export")?.contains("_schemas"));

    let register = r#"echo '"long"' | cairn schema register t-value -"#;
    shell.expect(register, 1, "a client created the topic _schemas")?;
    shell.expect(&format!("cairn schema adopt; {register}"), 0, "registered version 1")?;
    shell.expect("cairn apply -f with.toml", 1, "remove it from the file")?;
    stop_cleanly(shell.broker)
}
