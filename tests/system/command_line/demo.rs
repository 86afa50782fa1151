//! `cairn cluster up --demo`, its function worker, and a broker that stays down.

use super::{run_with_input, text};
use anyhow::{Context as _, Result, ensure};
use cairn_tests::command_line::{CommandLine, finish};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::{
    io::{BufRead as _, BufReader},
    net::TcpStream,
    time::{Duration, Instant},
};

#[test]
fn demo_runs_its_workload_and_keeps_a_broker_down_until_signalled() -> Result<()> {
    let fixture = crate::fixture()?;
    std::os::unix::fs::symlink(crate::programs::broker(), fixture.path().join("cairn-broker"))?;
    let cairn = |address: &str| CommandLine::new(crate::programs::cairn(), address);
    let _ports = crate::CLUSTER_UP_PORTS.lock();
    let arguments = "cluster up --demo --brokers 1 --restart-delay 1h --output json".split(' ');
    // The worker must ignore variables that describe another cluster.
    let mut up = cairn("127.0.0.1:1")
        .command(arguments)
        .env("PATH", fixture.path())
        .env("CAIRN_TLS", "true")
        .spawn()?;
    let supervisor = Pid::from_child(&up);
    let mut check = || {
        let line =
            BufReader::new(up.stdout.as_mut().context("piped")?).lines().next().context("a line")??;
        let ready: Value = serde_json::from_str(&line)?;
        let field = |pointer: &str| ready.pointer(pointer).and_then(Value::as_str).context(line.clone());
        ensure!(field("/console_url")? == format!("http://{}/console/", field("/brokers/0/http_address")?));
        let lock = std::fs::read_to_string(format!("{}/broker-1/lock", field("/data_dir")?))?;
        ensure!(ready["brokers"][0]["pid"] == lock.trim().parse::<u32>()?, "{ready}");
        let payment = text(&cairn(field("/brokers/0/grpc_address")?), "consume demo.payments -n 1")?;
        ensure!(payment.contains("order-"), "{payment}");
        let broker = cairn(field("/brokers/0/grpc_address")?);
        let large = text(&broker, "consume demo.large-orders -n 1")?;
        ensure!(large.contains("cents") && !large.contains("product"), "{large}");
        let shipment = text(&broker, "consume demo.shipments --decode schema -n 1")?;
        ensure!(shipment.contains("\"quantity\""), "{shipment}");
        run_with_input(&broker, "produce demo.shipments", "no shipment\n")?.expect_code(0)?;
        let produced = Instant::now();
        while !text(&broker, "queue dead-jobs demo.packers").is_ok_and(|jobs| jobs.contains("rejected")) {
            ensure!(produced.elapsed() < Duration::from_secs(60), "the demo's queue has no dead job");
            std::thread::sleep(Duration::from_millis(200));
        }
        for kind in ["brokers", "workers"] {
            let process = ready[kind][0]["pid"].as_i64().and_then(|id| Pid::from_raw(id.try_into().ok()?));
            kill_process(process.context(line.clone())?, Signal::KILL)?;
        }
        // Longer than the default delay.
        std::thread::sleep(Duration::from_secs(4));
        ensure!(TcpStream::connect(field("/brokers/0/grpc_address")?).is_err(), "the broker was restarted");
        let log = format!("{}/worker-1.log", field("/data_dir")?);
        let started = Instant::now();
        while std::fs::read_to_string(&log)?.matches("runs the functions").count() < 2 {
            ensure!(
                started.elapsed() < Duration::from_secs(60),
                "the broker or the worker was not restarted"
            );
            kill_process(supervisor, Signal::USR1)?;
            std::thread::sleep(Duration::from_millis(200));
        }
        Ok(())
    };
    let checked: Result<()> = check();
    kill_process(supervisor, Signal::TERM)?;
    let ended = finish(up, b"", Duration::from_secs(60))?.expect_code(0)?;
    ensure!(ended.output.is_empty(), "a restart must add nothing to the JSON output: {ended:?}");
    checked
}
