//! Tests `GroupConsumer::process`: order, the limit, backpressure, error policies, rebalances and shutdown.

use super::finished_records::{QUIET_PERIOD, Scenario, TIMEOUT};
use anyhow::{Result, anyhow, bail, ensure};
use cairn_client::{ConsumeError, ConsumedRecord, ErrorPolicy, Order, ProcessError};
use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

/// The handler calls so far, each as a partition and an offset.
#[derive(Debug, Default)]
struct Calls {
    started: Vec<(u32, i64)>,
    ended: Vec<(u32, i64)>,
    running_max: usize,
    /// Whether handlers that call `wait_at_gate` may continue.
    is_open: bool,
}

#[derive(Clone, Default)]
struct Log(Arc<watch::Sender<Calls>>);

impl Log {
    /// Records a call that lasts as long as `work`.
    async fn record<T>(&self, record: &ConsumedRecord, work: impl Future<Output = T>) -> T {
        self.0.send_modify(|calls| {
            calls.started.push((record.partition, record.offset));
            calls.running_max = calls.running_max.max(calls.started.len() - calls.ended.len());
        });
        let result = work.await;
        self.0.send_modify(|calls| calls.ended.push((record.partition, record.offset)));
        result
    }

    async fn wait(&self, condition: impl FnMut(&Calls) -> bool) {
        let mut calls = self.0.subscribe();
        let is_met = timeout(TIMEOUT, calls.wait_for(condition)).await.is_ok();
        assert!(is_met, "timed out: {:?}", *self.0.borrow());
    }

    async fn wait_at_gate(&self) {
        self.wait(|calls| calls.is_open).await;
    }

    fn open_gate(&self) {
        self.0.send_modify(|calls| calls.is_open = true);
    }

    fn started_offsets(&self) -> Vec<i64> {
        self.0.borrow().started.iter().map(|(_, offset)| *offset).collect()
    }
}

/// A handler that waits at the gate with the records that match.
fn gated(
    log: &Log,
    waits: fn(&ConsumedRecord) -> bool,
) -> impl Fn(ConsumedRecord) -> futures_util::future::BoxFuture<'static, Result<()>> + use<> {
    let log = log.clone();
    move |record| {
        let log = log.clone();
        Box::pin(async move {
            let work = async {
                if waits(&record) {
                    log.wait_at_gate().await;
                }
                tokio::task::yield_now().await;
            };
            log.record(&record, work).await;
            Ok(())
        })
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn order_and_limit_hold() -> Result<()> {
    let scenario = Scenario::start(3, 100).await?;
    for (group, order, lanes_per_partition, running) in
        [("partition", Order::Partition, 1, 3), ("key", Order::Key, 5, 8)]
    {
        let log = Log::default();
        let shutdown = async {
            log.wait(|calls| calls.started.len() >= running).await;
            sleep(QUIET_PERIOD).await;
            log.open_gate();
            log.wait(|calls| calls.ended.len() == 300).await;
        };
        let processor = scenario.member(group).build().await?.process(gated(&log, |_| true));
        processor.concurrency(8).order(order).run_until(shutdown).await?;
        scenario.expect_committed(group, &[100; 3]).await?;
        let calls = log.0.borrow();
        ensure!(calls.running_max == running, "{} handlers ran at once by {group}", calls.running_max);
        let mut latest = BTreeMap::new();
        for (partition, offset) in &calls.ended {
            let previous = latest.insert((partition, offset % lanes_per_partition), offset);
            ensure!(previous < Some(offset), "{offset} ended after {previous:?} by {group}");
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn stuck_key_limits_reading_and_blocks_no_other_partition() -> Result<()> {
    const RECORDS: i64 = 6000;
    let scenario = Scenario::start(2, RECORDS).await?;
    let log = Log::default();
    let handler = gated(&log, |record| (record.partition, record.offset) == (0, 0));
    let processor = scenario.member("g").build().await?.process(handler).order(Order::Key);
    let checks = async {
        scenario.settles_at("g", &[0, RECORDS]).await?;
        let ahead = log.0.borrow().ended.iter().filter(|(partition, _)| *partition == 0).count();
        // Four other keys pass for each of the 1,024 records that may wait.
        ensure!(ahead <= 4 * 1025, "{ahead} records passed the stuck one");
        log.open_gate();
        scenario.settles_at("g", &[RECORDS; 2]).await
    };
    tokio::select! {
        result = processor.run() => bail!("the processor ended: {result:?}"),
        result = checks => result,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_record_is_committed_only_after_a_retry_or_a_dead_letter() -> Result<()> {
    let scenario = Scenario::start(1, 5).await?;
    let retry = || ErrorPolicy::retry(2).backoff(Duration::from_millis(1), Duration::from_millis(5));
    let stored = retry().dead_letter(|record, error| async move {
        ensure!(record.offset == 3 && error.to_string() == "no stock", "{record:?}: {error}");
        Ok(())
    });
    let unstored = retry().dead_letter(|_, _| async { Err("the topic is missing") });
    let cases: [(_, _, usize, &[i64], _); 5] = [
        ("stop", ErrorPolicy::stop(), 9, &[0, 1, 2, 3], Some("offset 3 of work/0: no stock")),
        ("recovers", retry(), 2, &[0, 1, 2, 3, 3, 3, 4], None),
        ("exhausted", retry(), 9, &[0, 1, 2, 3, 3, 3], Some("no stock")),
        ("stored", stored, 9, &[0, 1, 2, 3, 3, 3, 4], None),
        ("unstored", unstored, 9, &[0, 1, 2, 3, 3, 3], Some("the topic is missing")),
    ];
    for (group, policy, failures, calls, error) in cases {
        let log = Log::default();
        let handler_log = log.clone();
        let processor = scenario.member(group).build().await?.process(move |record| {
            let log = handler_log.clone();
            async move {
                log.record(&record, async {}).await;
                let attempt = log.started_offsets().iter().filter(|offset| **offset == 3).count();
                if record.offset == 3 && attempt <= failures { Err(anyhow!("no stock")) } else { Ok(()) }
            }
        });
        let result =
            processor.on_error(policy).run_until(log.wait(|calls| calls.ended.contains(&(0, 4)))).await;
        match (&result, error) {
            (Ok(()), None) => {}
            (Err(actual), Some(expected)) if actual.to_string().ends_with(expected) => {}
            _ => bail!("{group}: {result:?}"),
        }
        ensure!(log.started_offsets() == calls, "{group}: {:?}", log.started_offsets());
        scenario.expect_committed(group, &[if error.is_some() { 3 } else { 5 }]).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn panic_timeout_and_manual_commits_are_errors() -> Result<()> {
    let scenario = Scenario::start(1, 5).await?;
    let panics = |record: ConsumedRecord| async move {
        assert!(record.offset != 3, "this panic is expected");
        anyhow::Ok(())
    };
    let result = timeout(TIMEOUT, scenario.member("panics").build().await?.process(panics).run()).await?;
    ensure!(matches!(result, Err(ProcessError::Handler { offset: 3, .. })), "{result:?}");
    scenario.expect_committed("panics", &[3]).await?;

    let consumer = scenario.member("hangs").processing_timeout(Duration::from_secs(3)).build().await?;
    let result =
        timeout(TIMEOUT, consumer.process(gated(&Log::default(), |record| record.offset == 3)).run());
    let result = result.await?;
    ensure!(matches!(result, Err(ProcessError::TimedOut { offset: 3, .. })), "{result:?}");
    scenario.expect_committed("hangs", &[3]).await?;

    let result = scenario.member("manual").manual_commit().build().await?.process(panics).run().await;
    ensure!(matches!(result, Err(ProcessError::Consume(ConsumeError::InvalidOptions(_)))), "{result:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shutdown_waits_for_running_handlers_and_cancellation_does_not() -> Result<()> {
    let scenario = Scenario::start(1, 10).await?;
    let is_third = |record: &ConsumedRecord| record.offset == 3;

    let log = Log::default();
    let processor = scenario.member("shutdown").build().await?.process(gated(&log, is_third));
    let shutdown = async {
        log.wait(|calls| calls.started.len() == 4).await;
        log.open_gate();
    };
    processor.run_until(shutdown).await?;
    ensure!(log.started_offsets() == [0, 1, 2, 3], "{:?}", log.started_offsets());
    scenario.expect_committed("shutdown", &[4]).await?;
    ensure!(scenario.client.admin().describe_group("shutdown").await?.members.is_empty());

    let processor = scenario.member("cancelled").build().await?.process(gated(&Log::default(), is_third));
    tokio::select! {
        result = processor.order(Order::Key).run_until(pending::<()>()) => bail!("it ended: {result:?}"),
        settled = scenario.settles_at("cancelled", &[3]) => settled?,
    }
    scenario.settles_at("cancelled", &[3]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revoked_partition_moves_after_its_running_handler_and_repeats_nothing() -> Result<()> {
    let scenario = Scenario::start(2, 50).await?;
    let log = Log::default();
    let all_ended = || log.wait(|calls| calls.ended.iter().collect::<BTreeSet<_>>().len() == 100);
    let first = scenario.member("g").build().await?.process(gated(&log, |record| record.offset == 3));
    let second = async {
        log.wait(|calls| calls.started.len() == 8).await;
        let second = scenario.member("g").build().await?.process(gated(&log, |_| false));
        let hold = async {
            sleep(3 * QUIET_PERIOD).await;
            let started = log.started_offsets().len();
            log.open_gate();
            started
        };
        let (started, result) = tokio::join!(hold, second.run_until(all_ended()));
        ensure!(started == 8, "a partition moved while its handler was running");
        Ok(result?)
    };
    let (first, second) = tokio::join!(first.run_until(all_ended()), second);
    first?;
    second?;
    ensure!(log.started_offsets().len() == 100, "records were repeated: {:?}", log.0.borrow().started);
    scenario.expect_committed("g", &[50; 2]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_partition_starts_no_waiting_record_and_resumes_at_its_committed_offset() -> Result<()> {
    let scenario = Scenario::start(1, 10).await?;
    let log = Log::default();
    let consumer = scenario.member("g").processing_timeout(Duration::from_secs(4)).build().await?;
    let processor = consumer.process(gated(&log, |record| record.offset == 3));
    let mut running = Box::pin(processor.run_until(log.wait(|calls| calls.ended.contains(&(0, 9)))));
    tokio::select! {
        result = &mut running => bail!("the processor ended: {result:?}"),
        settled = scenario.settles_at("g", &[3]) => settled?,
    }
    // The member leaves its group, because nothing polls the processor. The running handler ends meanwhile.
    log.open_gate();
    let leaving = async {
        while !scenario.client.admin().describe_group("g").await?.members.is_empty() {
            sleep(QUIET_PERIOD).await;
        }
        anyhow::Ok(())
    };
    timeout(TIMEOUT, leaving).await??;
    running.await?;
    ensure!(log.started_offsets() == [0, 1, 2, 3, 3, 4, 5, 6, 7, 8, 9], "{:?}", log.started_offsets());
    scenario.expect_committed("g", &[10]).await
}
