//! What the image, the Compose files, the Swarm stack and the Helm chart need from the programs.

use super::run;
use crate::fixture;
use anyhow::{Context as _, Result, ensure};
use cairn_tests::{command_line::CommandLine, fixture::stop_cleanly, http::Http, waiting::eventually};
use rustix::process::Signal;
use serde_json::Value;
use std::{fs, process::Command};
use tokio::io::{AsyncBufReadExt as _, BufReader};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_broker_starts_with_the_addresses_that_it_receives() -> Result<()> {
    let fixture = fixture()?;
    let command = fixture.small_broker().argument("--wait-for-advertised").expecting_warning("a wildcard");
    let start_with = async |address: &str| {
        let broker = command.launch_at("127.0.0.1:0")?;
        let is_waiting = async || Ok(broker.output().contains("waiting for the advertised").then_some(()));
        eventually("the broker waits", is_waiting).await?;
        let mut sender = Command::new(crate::programs::broker());
        sender.args(["--set-advertised", "--advertise-kafka", address, "--data-dir"]).arg(fixture.data());
        anyhow::Ok((broker, run(&mut sender, &[])?))
    };
    let (_, rejected) = start_with("0.0.0.0:1").await?;
    ensure!(rejected.expect_code(1)?.errors.contains("a wildcard address"));

    let (broker, accepted) = start_with("localhost:1").await?;
    let banner = accepted.expect_code(0)?.json()?;
    ensure!((banner["fields"]["build"] == "development") == cfg!(debug_assertions), "{banner}");
    let http = Http::new(banner["fields"]["http"].as_str().context("an HTTP address")?, None);
    let brokers = http.ok("GET brokers", "").await?.to_string();
    ensure!(brokers.contains(r#""localhost:1""#), "{brokers}");
    stop_cleanly(broker)
}

#[test]
fn new_data_directory_may_hold_the_audit_log() -> Result<()> {
    let fixture = fixture()?;
    fs::create_dir(fixture.data())?;
    let command = fixture.small_broker().argument("--audit-log").argument(fixture.data().join("audit.log"));
    stop_cleanly(command.start()?)?;
    fixture.verify_clean()
}

#[test]
fn decommission_if_exists_accepts_only_an_absent_broker() -> Result<()> {
    let fixture = fixture()?;
    let broker = fixture.small_broker().start()?;
    for (id, code) in [("4", 0), ("1", 1)] {
        fixture.cairn(&broker).run(["cluster", "decommission", id, "--if-exists"])?.expect_code(code)?;
    }
    let hook = fixture.cairn(&broker).with_variable("CAIRN_DECOMMISSION_IF_EXISTS", "true");
    hook.run(["cluster", "decommission", "4"])?.expect_code(0).map(drop)
}

#[test]
fn shared_security_folder_comes_with_a_profile_for_all_brokers() -> Result<()> {
    let fixture = fixture()?;
    let folder = fixture.path().join("security");
    let cairn = CommandLine::new(crate::programs::cairn(), "127.0.0.1:1");
    cairn
        .run(["security", "init", &folder.to_string_lossy(), "--shared", "--hosts", "a,b+spare"])?
        .expect_code(0)?;
    ensure!(fs::read_to_string(folder.join("clients/profiles.toml"))?.contains(r#""a:9095,b:9095""#));
    ensure!(folder.join("broker-1").exists() && !folder.join("broker-2").exists());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn canary_is_healthy_from_its_first_successful_probe() -> Result<()> {
    let fixture = fixture()?;
    let broker = fixture.small_broker().expecting_warning("").start()?;
    let cairn = fixture.cairn(&broker);
    broker.signal(Signal::STOP)?;
    let command = cairn.command(["--output=json", "canary", "--listen=127.0.0.1:0", "--interval=100ms"]);
    let mut canary = tokio::process::Command::from(command).kill_on_drop(true).spawn()?;
    let mut lines = BufReader::new(canary.stdout.take().context("a pipe")?).lines();
    let started: Value = serde_json::from_str(&lines.next_line().await?.context("the canary exited")?)?;
    let address = started["metrics_address"].as_str().context("an address")?;
    let check = || cairn.run(["canary", "--health-check", "--timeout=30s", "--listen", address]);
    ensure!(check()?.expect_code(1)?.errors.contains("no probe"));
    broker.signal(Signal::CONT)?;
    eventually("the canary is healthy", async || Ok(check()?.expect_code(0).ok())).await?;
    drop(broker);
    check()?.expect_code(0).map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn console_links_stay_below_the_prefix_of_a_proxy() -> Result<()> {
    let fixture = fixture()?;
    let broker = fixture.small_broker().start()?;
    let proxy = Http::new(broker.http_address(), None).with("X-Forwarded-Prefix", "/tools/cairn");
    proxy.ok("POST topics", r#"{"name": "a"}"#).await?;
    proxy.ok("POST topics/a/records", r#"{"records": [{"value": {"text": "v"}}]}"#).await?;
    assert_eq!(proxy.raw("GET /", "\r\n").await?.header("location"), Some("/tools/cairn/console/"));
    let topics = ["topics", "topics/a", "topics/a/records", "topics/a/groups", "topics/a/settings"];
    for path in topics.into_iter().chain(["", "brokers", "brokers/1", "groups", "mirrors", "login", "none"]) {
        let page = proxy.raw(&format!("GET /console/{path}"), "\r\n").await?.bytes().await?;
        let page = String::from_utf8(page)?;
        let all = page.matches("=\"/").count();
        let prefixed = page.matches("=\"/tools/cairn/").count();
        ensure!(all > 0 && all == prefixed, "{path}: {page}");
    }
    Ok(())
}
