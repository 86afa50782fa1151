//! Broker shutdown and startup failures. A signal under load loses nothing and gives exit code 0. Each cause of a
//! failed startup is named and has its own exit code. An idle broker does no work.

use crate::fixture;
use anyhow::{Context as _, Result, ensure};
use cairn_cli::{
    history::Recorder,
    workload::{self, Workload, WorkloadOptions},
};
use cairn_client::Client;
use cairn_tests::{
    fixture::{SHUTDOWN_TIMEOUT, check_history, stop_cleanly},
    process::BrokerCommand,
    process_status::{cpu_ticks, voluntary_switches, written_bytes},
};
use rustix::process::Signal;
use std::{fs, net::TcpListener, path::Path, time::Duration};

const TOPIC: &str = "stopped";
const FAILURE_TIMEOUT: Duration = Duration::from_secs(20);
const FREE_PORT: &str = "127.0.0.1:0";

async fn stop_under_load(signal: Signal) -> Result<()> {
    let fixture = fixture()?;
    let mut broker = fixture.small_broker().start_restartable()?;
    let address = broker.grpc_address().to_owned();
    let client = Client::connect(&address).await?;
    let options = WorkloadOptions::to(TOPIC);
    client.admin().create_topic(workload::topic(&options)).await?;
    let recorder = Recorder::default();
    let load = Workload::start(&client, options, &recorder).await?;
    for _ in 0..3 {
        tokio::time::sleep(Duration::from_millis(700)).await;
        ensure!(recorder.acknowledged() > 0, "there was no load");
        let status = tokio::task::block_in_place(|| broker.stop(signal, SHUTDOWN_TIMEOUT))?;
        ensure!(status.code() == Some(0), "ended with {status}");
        ensure!(fixture.data().join("clean-shutdown").exists(), "no clean-shutdown file");
        broker = tokio::task::block_in_place(|| {
            fixture.verify_clean()?;
            fixture.small_broker().start_at(&address)
        })?;
        ensure!(
            !fixture.data().join("clean-shutdown").exists(),
            "the clean-shutdown file outlived the start"
        );
    }
    let report = check_history(load, &recorder).await?;
    ensure!(report.produce_errors.is_empty(), "the application saw {:?}", report.produce_errors);
    tokio::task::block_in_place(|| stop_cleanly(broker))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sigterm_under_load_loses_nothing() -> Result<()> {
    stop_under_load(Signal::TERM).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sigint_under_load_loses_nothing() -> Result<()> {
    stop_under_load(Signal::INT).await
}

/// Runs a broker that must fail to start, with this exit code and these texts in its output.
fn expect_failure(command: &BrokerCommand, address: &str, code: i32, texts: &[&str]) -> Result<()> {
    let (status, output) = command.run_until_exit(address, FAILURE_TIMEOUT)?;
    ensure!(status.code() == Some(code), "ended with {status} instead of {code}; it said:\n{output}");
    for text in texts {
        ensure!(output.contains(text), "{text:?} is not in what it said:\n{output}");
    }
    ensure!(!output.contains("panicked"), "{output}");
    Ok(())
}

#[test]
fn a_second_broker_on_the_same_directory_is_refused() -> Result<()> {
    let fixture = fixture()?;
    let first = fixture.broker().start()?;
    let directory = fixture.data().display().to_string();
    expect_failure(&fixture.broker(), FREE_PORT, 3, &["another broker", "--data-dir", &directory])?;
    fixture.cairn(&first).run(["topic", "create", "still-there"])?.expect_code(0)?;
    let verified = fixture.verify(&fixture.data())?.expect_code(1)?;
    ensure!(verified.errors.contains("a broker is using"), "{}", verified.errors);
    stop_cleanly(first)
}

#[test]
fn a_port_in_use_is_named_with_its_listener() -> Result<()> {
    let fixture = fixture()?;
    let taken = TcpListener::bind("127.0.0.1:0")?;
    let address = taken.local_addr()?.to_string();
    expect_failure(&fixture.broker(), &address, 5, &["listen-grpc", &address])?;
    let http = fixture.broker_on(fixture.path().join("other")).http_address(&address);
    expect_failure(&http, FREE_PORT, 5, &["listen-http", &address])?;
    Ok(())
}

#[test]
fn a_typo_in_the_configuration_is_answered_with_the_nearest_key() -> Result<()> {
    let fixture = fixture()?;
    let file = fixture.path().join("broker.toml");
    fs::write(&file, "broker-id = 1\nlisten-htpp = \"off\"\n")?;
    let with_file = fixture.broker().argument("--config").argument(&file);
    expect_failure(&with_file, FREE_PORT, 2, &["broker.toml:2", "listen-htpp", "listen-http"])?;
    let with_variable = fixture.broker().environment("CAIRN_CONECTIONS_MAX", "7");
    expect_failure(&with_variable, FREE_PORT, 2, &["CAIRN_CONECTIONS_MAX", "CAIRN_CONNECTIONS_MAX"])?;
    let with_flag = fixture.broker().argument("--broker-idd").argument("1");
    expect_failure(&with_flag, FREE_PORT, 2, &["--broker-id"])?;
    let out_of_range = fixture.broker().argument("--append-lanes").argument("0");
    expect_failure(&out_of_range, FREE_PORT, 2, &["append-lanes", "from 1 to"])?;
    ensure!(!fixture.data().exists(), "a refused configuration made a directory");
    Ok(())
}

#[test]
fn a_directory_of_a_newer_format_is_refused_and_left_alone() -> Result<()> {
    let fixture = fixture()?;
    stop_cleanly(fixture.broker().start()?)?;
    let meta = fixture.data().join("cairn.meta");
    let text = fs::read_to_string(&meta)?;
    let (_, lines) = text.split_once('\n').context("a line with the format")?;
    let body = format!("cairn.meta format 99\n{}", lines.rsplit_once("crc32 = ").context("a sealed file")?.0);
    fs::write(&meta, format!("{body}crc32 = {:08x}\n", crc32fast::hash(body.as_bytes())))?;
    let before = listing(&fixture.data())?;
    expect_failure(&fixture.broker(), FREE_PORT, 3, &["cairn.meta", "format 99", "newer"])?;
    let verified = fixture.verify(&fixture.data())?.expect_code(1)?;
    ensure!(verified.errors.contains("refuses to start on this directory"), "{}", verified.errors);
    ensure!(listing(&fixture.data())? == before, "a refused directory was changed");
    Ok(())
}

#[test]
fn a_directory_that_is_not_cairns_is_refused_and_left_alone() -> Result<()> {
    let fixture = fixture()?;
    fs::create_dir(fixture.data())?;
    fs::write(fixture.data().join("thesis.txt"), "forty pages")?;
    let before = listing(&fixture.data())?;
    expect_failure(&fixture.broker(), FREE_PORT, 3, &["thesis.txt", "--data-dir"])?;
    ensure!(listing(&fixture.data())? == before, "a refused directory was changed");
    Ok(())
}

#[test]
fn a_directory_without_its_metadata_is_refused() -> Result<()> {
    let fixture = fixture()?;
    stop_cleanly(fixture.broker().start()?)?;
    fs::remove_dir_all(fixture.data().join("metadata"))?;
    expect_failure(&fixture.broker(), FREE_PORT, 3, &["its metadata is empty", "--data-dir"])
}

#[test]
fn log_output_without_a_terminal_has_no_colours() -> Result<()> {
    let fixture = fixture()?;
    fs::write(fixture.path().join("thesis.txt"), "forty pages")?;
    let mut broker = std::process::Command::new(crate::programs::broker());
    let output = broker.arg("--data-dir").arg(fixture.path()).output()?.stderr;
    let output = String::from_utf8(output)?;
    ensure!(output.contains("ERROR") && !output.contains('\x1b'), "{output:?}");
    Ok(())
}

/// Lists every file under a directory, with its size and modification time.
fn listing(directory: &Path) -> Result<Vec<String>> {
    let mut names = Vec::new();
    let mut directories = vec![directory.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let metadata = entry.metadata()?;
            if metadata.is_dir() {
                directories.push(entry.path());
            } else if entry.file_name() != "lock" {
                names.push(format!(
                    "{} {} {:?}",
                    entry.path().display(),
                    metadata.len(),
                    metadata.modified()?
                ));
            }
        }
    }
    names.sort();
    Ok(names)
}

#[test]
fn idle_means_idle() -> Result<()> {
    let fixture = fixture()?;
    let broker = fixture.broker().start()?;
    let cairn = fixture.cairn(&broker);
    cairn.run(["topic", "create", "quiet", "--partitions", "8"])?.expect_code(0)?;
    cairn.run_with_input(["produce", "quiet"], &b"a line\n".repeat(1000))?.expect_code(0)?;
    std::thread::sleep(Duration::from_secs(4));
    let measure = || -> Result<(u64, u64, u64)> {
        let id = broker.id();
        Ok((written_bytes(id)?, cpu_ticks(id)?, voluntary_switches(id)?))
    };
    let before = measure()?;
    std::thread::sleep(Duration::from_secs(5));
    let after = measure()?;
    ensure!(after.0 == before.0, "an idle broker wrote {} bytes", after.0 - before.0);
    ensure!(after.1 <= before.1 + 1, "an idle broker used {} ticks of processor time", after.1 - before.1);
    ensure!(after.2 <= before.2 + 25, "an idle broker's threads woke {} times in 5 s", after.2 - before.2);
    stop_cleanly(broker)
}
