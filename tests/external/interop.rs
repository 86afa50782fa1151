//! Runs unmodified Kafka clients against the real broker (see `interop/README.md`). This test holds all expectations
//! and generates `tests/interop/RESULTS.md`.

mod adapter;
mod admin;
mod clients;
mod group;
mod grpc_stubs;
mod observer;
mod old_clients;
mod page;
mod records;
mod report;
mod scenario;
mod share_group;
mod transactions;

use anyhow::{Context as _, Result, ensure};
use cairn_tests::fixture::stop_cleanly;
use observer::Observer;
use report::Report;
use scenario::{SHARED, SHARED_NULL_HEADERS, Scenario, Written};
use std::{
    path::Path,
    sync::{Mutex, PoisonError},
    time::Instant,
};

/// Maximum concurrent clients in the CPU-bound phase, and in the phase that mostly waits.
const CPU_CONCURRENCY: usize = 3;
const WAIT_CONCURRENCY: usize = 5;
/// If this variable is set, the test writes the page instead of comparing it.
const WRITE_PAGE: &str = "INTEROP_WRITE_PAGE";
/// The start of the page's last section, which `.ci/extended.d/security-clients` generates and compares.
const SECURITY_SECTION: &str = "\n## TLS and authentication\n";

/// Runs `work` on each item, with at most `concurrency` running concurrently.
fn run_parallel<T: Send, R: Send>(items: Vec<T>, concurrency: usize, work: impl Fn(T) -> R + Sync) -> Vec<R> {
    let count = items.len();
    let queue = Mutex::new(items.into_iter().enumerate());
    let results = Mutex::new((0..count).map(|_| None).collect::<Vec<_>>());
    std::thread::scope(|scope| {
        for _ in 0..concurrency {
            scope.spawn(|| {
                loop {
                    let Some((index, item)) = queue.lock().unwrap_or_else(PoisonError::into_inner).next()
                    else {
                        break;
                    };
                    let result = work(item);
                    results.lock().unwrap_or_else(PoisonError::into_inner)[index] = Some(result);
                }
            });
        }
    });
    results.into_inner().unwrap_or_else(PoisonError::into_inner).into_iter().flatten().collect()
}

#[test]
fn every_client_works_unchanged() -> Result<()> {
    let fixture = crate::fixture()?;
    let started = Instant::now();
    let (clients, all) = clients::clients()?;
    let broker =
        fixture.small_broker().argument("--group-initial-rebalance-delay-ms").argument("500").start()?;
    let reports = run_clients(&clients, broker.kafka_address(), started)?;
    let share_clients: Vec<_> = clients.iter().filter(|client| client.info.has_share_consumer()).collect();
    let together = match share_clients.len() {
        0 | 1 => Ok(()),
        _ => share_group::check(&share_clients, broker.kafka_address(), "queue-of-all"),
    };
    stop_cleanly(broker)?;
    fixture.verify_clean()?;

    let page = page::render(&reports);
    println!("{page}\n{} clients in {:.0?}", reports.len(), started.elapsed());
    let failures: Vec<String> = reports.iter().flat_map(Report::failures).collect();
    ensure!(failures.is_empty(), "{} failures:\n{}", failures.len(), failures.join("\n"));
    together.context("all share consumers in one group")?;
    if all { check_page(&page) } else { Ok(()) }
}

fn run_clients(clients: &[adapter::Adapter], bootstrap: &str, started: Instant) -> Result<Vec<Report>> {
    let count = clients.len();
    let mut observer = Observer::connect(bootstrap)?;
    for topic in [SHARED, SHARED_NULL_HEADERS] {
        observer.create_topic(topic, i32::try_from(count)?)?;
    }
    let run_first =
        |(index, adapter)| run_independent(Scenario::new(adapter, bootstrap, index, count)?, started);
    let indexed: Vec<_> = clients.iter().enumerate().collect();
    let results: Result<Vec<_>> = run_parallel(indexed, CPU_CONCURRENCY, run_first).into_iter().collect();
    let (scenarios, written): (Vec<Scenario<'_>>, Vec<Written>) = results?.into_iter().unzip();
    let written: Written = written.into_iter().flatten().collect();
    let writers: Vec<&str> = clients.iter().map(|client| client.info.client.as_str()).collect();
    let run_second = |mut scenario: Scenario<'_>| {
        scenario.run_shared(&written, &writers);
        println!("{} together: {:.0?}", scenario.report.info.client, started.elapsed());
        scenario.report
    };
    Ok(run_parallel(scenarios, WAIT_CONCURRENCY, run_second))
}

fn run_independent(mut scenario: Scenario<'_>, started: Instant) -> Result<(Scenario<'_>, Written)> {
    let written = scenario.run_independent();
    println!("{} alone: {:.0?}", scenario.report.info.client, started.elapsed());
    Ok((scenario, written))
}

fn check_page(page: &str) -> Result<()> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("interop/RESULTS.md");
    let text = std::fs::read_to_string(&path).unwrap_or_default();
    let (committed, security) = text.split_at(text.find(SECURITY_SECTION).unwrap_or(text.len()));
    if std::env::var_os(WRITE_PAGE).is_some() {
        return std::fs::write(&path, format!("{page}{security}")).context("writing the page");
    }
    ensure!(
        committed == page,
        "tests/interop/RESULTS.md is not what came out; {WRITE_PAGE}=1 with the same command writes it anew"
    );
    Ok(())
}
