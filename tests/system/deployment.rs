//! What supervisors and orchestrators rely on: the broker id from the host name, the health check, readiness
//! notification, configuration from the environment, and SIGTERM during startup.

mod containers;
mod development;

use crate::fixture;
use anyhow::{Context as _, Result, ensure};
use cairn_broker::config::KEYS;
use cairn_tests::{
    command_line::{CommandOutput, finish},
    fixture::{SHUTDOWN_TIMEOUT, stop_cleanly},
    waiting::eventually,
};
use rustix::process::Signal;
use std::{
    net::TcpListener,
    os::{
        linux::net::SocketAddrExt as _,
        unix::net::{SocketAddr, UnixDatagram},
    },
    process::{Command, Stdio},
    time::Duration,
};

const TIMEOUT: Duration = Duration::from_secs(30);

/// Runs a command that has only these environment variables.
fn run(command: &mut Command, environment: &[(&str, &str)]) -> Result<CommandOutput> {
    command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    command.envs(environment.iter().copied());
    let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    finish(child, b"", TIMEOUT)
}

fn health_check(probe: &str, environment: &[(&str, &str)]) -> Result<CommandOutput> {
    run(Command::new(crate::programs::broker()).args(["--health-check", probe]), environment)
}

fn receive(socket: &UnixDatagram) -> Result<String> {
    let mut message = [0; 1024];
    socket.set_read_timeout(Some(TIMEOUT))?;
    let length = socket.recv(&mut message).context("no notification")?;
    Ok(String::from_utf8_lossy(&message[..length]).into_owned())
}

#[test]
fn broker_id_follows_the_host_name() -> Result<()> {
    let host_name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let output = run(
        Command::new(crate::programs::broker()).arg("--print-config"),
        &[("CAIRN_BROKER_ID", "hostname")],
    )?;
    // The test cannot choose the host name without privileges. `.ci/extended helm` does.
    if output.errors.is_empty() {
        let id =
            output.text()?.lines().find_map(|line| line.strip_prefix("broker-id = ")).context("no id")?;
        ensure!(host_name.split('.').next().is_some_and(|label| label.ends_with(id)), "{id} on {host_name}");
    } else {
        let error = output.expect_code(2)?.errors;
        ensure!(error.contains(&format!("the host name {host_name:?} does not end in")), "{error}");
    }
    Ok(())
}

#[test]
fn every_key_can_be_set_in_the_environment() -> Result<()> {
    let variables: Vec<_> = KEYS.iter().map(|key| (key.variable(), key.default)).collect();
    let environment: Vec<_> = variables.iter().map(|(name, value)| (name.as_str(), *value)).collect();
    let output =
        run(Command::new(crate::programs::broker()).arg("--print-config"), &environment)?.expect_code(0)?;
    for (name, _) in environment {
        ensure!(output.text()?.contains(&format!("from environment variable {name}.")), "{name} is ignored");
    }
    Ok(())
}

#[test]
fn health_check_follows_the_broker_with_and_without_tls() -> Result<()> {
    let fixture = fixture()?;
    let security = fixture.path().join("security");
    let mut init = Command::new(crate::programs::cairn());
    run(init.args(["security", "init", "--hosts", "broker.example"]).arg(&security), &[])?.expect_code(0)?;
    for folder in [String::new(), security.join("broker-1").display().to_string()] {
        let broker = fixture.small_broker().environment("CAIRN_SECURITY_DIR", &folder).start()?;
        let wildcard = broker.http_address().replace("127.0.0.1", "0.0.0.0");
        let environment = [("CAIRN_LISTEN_HTTP", wildcard.as_str()), ("CAIRN_SECURITY_DIR", &folder)];
        ensure!(health_check("ready", &environment)?.expect_code(0)?.text()? == "ready\n");
        stop_cleanly(broker)?;
        let error = health_check("live", &environment)?.expect_code(1)?.errors;
        ensure!(error.contains("no response from"), "{error}");
    }
    let error = health_check("ready", &[("CAIRN_LISTEN_HTTP", "off")])?.expect_code(1)?.errors;
    ensure!(error.contains("set listen-http"), "{error}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_without_a_quorum_is_live_but_not_ready() -> Result<()> {
    let fixture = fixture()?;
    let path = fixture.path().join("notify");
    let manager = UnixDatagram::bind(&path)?;
    let silent = [TcpListener::bind("127.0.0.1:0")?, TcpListener::bind("127.0.0.1:0")?];
    let http = cairn_tests::ports::reserved_address()?;
    let internal = cairn_tests::ports::reserved_address()?;
    let quorum = format!("1@{internal},2@{},3@{}", silent[0].local_addr()?, silent[1].local_addr()?);
    let broker = fixture
        .small_broker()
        .http_address(&http)
        .internal_address(internal)
        .environment("CAIRN_QUORUM", &quorum)
        .environment("CAIRN_LOG_LEVEL", "off")
        .environment("NOTIFY_SOCKET", &path.display().to_string())
        .expecting_warning("stopped before the broker was ready")
        .launch_at("127.0.0.1:0")?;
    let environment = [("CAIRN_LISTEN_HTTP", http.as_str())];
    let is_live = async || Ok(health_check("live", &environment)?.expect_code(0).ok());
    eventually("the broker is live", is_live).await?;
    let error = health_check("ready", &environment)?.expect_code(1)?.errors;
    ensure!(error.contains("503: not ready: starting"), "{error}");
    ensure!(broker.stop(Signal::TERM, SHUTDOWN_TIMEOUT)?.code() == Some(1));
    ensure!(receive(&manager)?.starts_with("STATUS=starting"));
    manager.set_nonblocking(true)?;
    ensure!(receive(&manager).is_err(), "the broker sent a second notification");
    Ok(())
}

#[test]
fn sigterm_during_startup_loses_nothing_and_the_manager_is_notified() -> Result<()> {
    let fixture = fixture()?;
    let broker = fixture.small_broker().start()?;
    fixture.cairn(&broker).run(["topic", "create", "kept"])?.expect_code(0)?;
    fixture.cairn(&broker).run_with_input(["produce", "kept"], b"a\nb\n")?.expect_code(0)?;
    let startup = broker.ready_after();
    // Killing the broker gives the next startups a journal to recover.
    drop(broker);
    for eighths in 0..8 {
        let command = fixture.small_broker().environment("CAIRN_LOG_LEVEL", "off");
        let broker = command.expecting_warning("stopped before").launch_at("127.0.0.1:0")?;
        std::thread::sleep(startup.min(Duration::from_millis(400)) * eighths / 8);
        broker.stop(Signal::TERM, SHUTDOWN_TIMEOUT)?;
    }

    let name = format!("cairn-test-{}", uuid::Uuid::new_v4());
    let manager = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name)?)?;
    let command = fixture.small_broker().environment("CAIRN_LOG_LEVEL", "off");
    let broker = command.environment("NOTIFY_SOCKET", &format!("@{name}")).start()?;
    while !receive(&manager)?.starts_with("READY=1\n") {}
    let consumed = fixture.cairn(&broker).run(["consume", "kept", "--from", "beginning", "--exit-at-end"])?;
    ensure!(consumed.expect_code(0)?.text()? == "a\nb\n");
    stop_cleanly(broker)?;
    ensure!(receive(&manager)?.starts_with("STOPPING=1\n"));
    fixture.verify_clean()
}
