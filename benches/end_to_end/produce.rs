//! Measures acknowledged, fsynced throughput of 1 KiB records on 16 partitions. The baseline is the lowest of three
//! limits of the same machine: a raw loop of synced 256 KiB writes, half that loop's rate over twice the bytes (the
//! broker writes every byte twice), and the same benchmark on a broker that discards its journal writes.

use super::machine::{Machine, cairn, create_topic, number};
use cairn_benches::{
    figures::{median, row},
    process_usage::ProcessUsage,
    raw_disk::PrewrittenFile,
};

const MIB: f64 = 1024.0 * 1024.0;
const ROUNDS: usize = 5;

/// Returns the throughput in MiB/s and the broker's CPU-seconds per GB.
fn measure(machine: &Machine, records: u64, planted: Option<&str>) -> anyhow::Result<(f64, f64)> {
    let directory = machine.directory()?;
    let mut command = machine.broker(&directory.path().join("data"));
    if let Some(planted) = planted {
        command = command.environment("CAIRN_PLANTED_BUG", planted).expecting_warning("PLANTED BUG");
    }
    let broker = command.start()?;
    create_topic(&broker, "bench", 16)?;
    let before = ProcessUsage::of(broker.id())?;
    let report = cairn(&broker, &["bench", "produce", "bench", "--records", &records.to_string()])?;
    let used = ProcessUsage::of(broker.id())?.cpu_time - before.cpu_time;
    broker.kill()?;
    let gigabytes = number(&report, "/bytes")? / 1e9;
    Ok((number(&report, "/mib_per_second")?, used.as_secs_f64() / gigabytes))
}

/// Runs the benchmark and returns the lines to print.
pub(crate) fn run(machine: &Machine) -> anyhow::Result<Vec<String>> {
    // Enough data to wrap a 1 GiB journal ring three times.
    let records = machine.amount(3 << 20);
    let bytes = records * 1024;
    let mut raw = vec![];
    let mut half = vec![];
    let mut discarded = vec![];
    let mut measured = vec![];
    let mut cpu_seconds = vec![];
    let scratch = machine.directory()?;
    let mut file = PrewrittenFile::new(scratch.path(), 1 << 30)?;
    for _ in 0..ROUNDS {
        raw.push(file.synced_groups(256 << 10, bytes)? / MIB);
        let (rate, seconds) = measure(machine, records, None)?;
        measured.push(rate);
        cpu_seconds.push(seconds);
        half.push(file.synced_groups(256 << 10, 2 * bytes)? / 2.0 / MIB);
        discarded.push(measure(machine, records, Some("discard-journal"))?.0);
    }
    let raw = median(&raw);
    let half = median(&half);
    let discarded = median(&discarded);
    let limits = [
        (raw, "a raw loop of synced groups"),
        (half, "half its sustained rate"),
        (discarded, "a discarding disk"),
    ];
    let lowest = limits.iter().min_by(|left, right| left.0.total_cmp(&right.0)).copied().unwrap_or_default();
    Ok(vec![
        row("acknowledged, fsynced", median(&measured), lowest.1, lowest.0, "MiB/s", ">= 0.8"),
        format!("limits: raw {raw:.0}, half sustained {half:.0}, discarding disk {discarded:.0} MiB/s"),
        format!("each run: {measured:.0?} MiB/s; broker {:.2} CPU-seconds per GB", median(&cpu_seconds)),
    ])
}
