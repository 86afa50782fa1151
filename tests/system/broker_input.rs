//! The broker reads configuration as people write it, and starts in the directories that deployments give it.

use crate::fixture;
use anyhow::{Context as _, Result, ensure};
use cairn_tests::{
    fixture::{Fixture, stop_cleanly},
    process::BrokerCommand,
};
use rustix::thread::{CapabilitySet, CapabilitySets, set_capabilities, set_no_new_privs};
use std::{
    fs::{self, Permissions},
    io::Write as _,
    os::unix::fs::PermissionsExt as _,
    process::{Command, Stdio},
    time::Duration,
};

fn expect_exit(command: &BrokerCommand, code: i32, text: &str) -> Result<()> {
    let (status, output) = command.run_until_exit("127.0.0.1:0", Duration::from_secs(20))?;
    ensure!(status.code() == Some(code) && output.contains(text), "{status}, expected {text:?}:\n{output}");
    Ok(())
}

/// Pipes `file` to a broker that prints its configuration. Returns stdout on success, otherwise stderr.
fn print_piped_config(fixture: &Fixture, file: &[u8]) -> Result<String> {
    let mut child = Command::new(crate::programs::broker())
        .args(["--config", "/dev/stdin"])
        .env_clear()
        .envs([("HOME", "/home/operator"), ("CAIRN_PRINT_CONFIG", "1")])
        .current_dir(fixture.path())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    child.stdin.take().context("no stdin")?.write_all(file)?;
    let output = child.wait_with_output()?;
    Ok(String::from_utf8(if output.status.success() { output.stdout } else { output.stderr })?)
}

#[test]
fn piped_configuration_is_read_or_rejected_with_a_reason() -> Result<()> {
    let fixture = fixture()?;
    let utf16: Vec<u8> = "\u{feff}broker-id = 42\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (file, expected) in [
        (b"broker-id = 42\n".as_slice(), "\nbroker-id = 42\n"),
        (&utf16, "\nbroker-id = 42\n"),
        (b"\n# \xe9", "line 2 is not valid UTF-8"),
        (&vec![b'#'; (1 << 20) + 1], "larger than 1 MiB"),
    ] {
        let output = print_piped_config(&fixture, file)?;
        ensure!(output.contains(expected), "expected {expected:?}:\n{output}");
    }
    Ok(())
}

#[test]
fn tilde_is_the_home_directory_unless_a_directory_has_that_name() -> Result<()> {
    let fixture = fixture()?;
    let file = b"data-dir = '~/log'";
    let output = print_piped_config(&fixture, file)?;
    ensure!(output.contains("data-dir = \"/home/operator/log\""), "{output}");
    fs::create_dir(fixture.path().join("~"))?;
    let output = print_piped_config(&fixture, file)?;
    ensure!(output.contains("data-dir = \"~/log\""), "{output}");
    Ok(())
}

#[test]
fn fatal_error_is_printed_at_every_log_level() -> Result<()> {
    let fixture = fixture()?;
    fs::write(fixture.path().join("notes.txt"), "not broker data")?;
    let at_level = |level| fixture.broker_on(fixture.path()).argument("--log-level").argument(level);
    for level in ["warning", "off", "h2=debug"] {
        expect_exit(&at_level(level), 3, "notes.txt")?;
    }
    expect_exit(&at_level("verbose"), 2, "not a level")
}

#[test]
fn unrelated_variable_is_logged_and_ignored() -> Result<()> {
    let fixture = fixture()?;
    let command = fixture.broker().environment("CAIRN_VERSION", "0.1.0").argument("--print-config");
    expect_exit(&command, 0, "ignoring the environment variable CAIRN_VERSION")?;
    let command = fixture.broker().environment("CAIRN_VERSION", "0.1.0").expecting_warning("CAIRN_VERSION");
    stop_cleanly(command.start()?)
}

#[test]
fn wildcard_is_rejected_as_an_advertised_address() -> Result<()> {
    let fixture = fixture()?;
    for flag in ["--advertise-kafka", "--advertise-grpc", "--advertise-internal"] {
        for address in ["0.0.0.0:9092", "[::]:9092", "0.0.0.0"] {
            expect_exit(&fixture.broker().argument(flag).argument(address), 2, "a wildcard address")?;
        }
    }
    ensure!(!fixture.data().exists(), "a rejected configuration created the data directory");
    Ok(())
}

#[test]
fn missing_parents_are_created_unless_meant_for_a_shell() -> Result<()> {
    let fixture = fixture()?;
    let nested = fixture.path().join("var/lib/cairn");
    stop_cleanly(fixture.broker_on(&nested).start()?)?;
    ensure!(nested.join("cairn.meta").exists());
    expect_exit(&fixture.broker_on(fixture.path().join("new/$STATE/cairn")), 3, "does not expand")?;
    ensure!(!fixture.path().join("new").exists(), "a rejected path was partly created");
    Ok(())
}

#[test]
fn hidden_and_platform_entries_are_left_alone() -> Result<()> {
    let fixture = fixture()?;
    let strays = [".snapshot", "@eaDir", "lost+found"].map(|name| fixture.data().join(name));
    strays.iter().try_for_each(fs::create_dir_all)?;
    for _ in 0..2 {
        stop_cleanly(fixture.broker().start()?)?;
    }
    ensure!(strays.iter().all(|stray| stray.exists()));
    fixture.verify_clean()
}

/// Subjects this thread and its child processes to file permissions, even under root. Other threads keep their capabilities.
fn drop_capabilities() -> Result<()> {
    // Without this flag, a child of root regains every capability in `exec`.
    set_no_new_privs(true)?;
    let none = CapabilitySet::empty();
    Ok(set_capabilities(None, CapabilitySets { effective: none, permitted: none, inheritable: none })?)
}

#[test]
fn parent_needs_only_search_permission() -> Result<()> {
    let fixture = fixture()?;
    fs::create_dir(fixture.data())?;
    fs::set_permissions(fixture.path(), Permissions::from_mode(0o100))?;
    let broker = fixture.broker();
    let parent = fixture.path().to_owned();
    let unprivileged = std::thread::spawn(move || {
        drop_capabilities()?;
        let listing = Command::new("ls").arg(parent).output()?;
        ensure!(!listing.status.success(), "a child process can still read the parent");
        stop_cleanly(broker.start()?)
    });
    let outcome = unprivileged.join();
    fs::set_permissions(fixture.path(), Permissions::from_mode(0o700))?;
    outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
