//! Times the planner on simulated clusters of 1,000 brokers and 200,000 partitions with three replicas each. Fails if a plan
//! leaves a broker's disk use more than 15 % from the mean.
//!
//! `cargo run --release -p cairn-balancer --example large_cluster`
#![expect(clippy::print_stdout, clippy::disallowed_methods, reason = "it measures and prints")]

use cairn_balancer::{Broker, Cluster, Disk, Load, Mode, Partition, Plan, Scheduler, Usage, plan};
use std::time::{Duration, Instant};

const BROKERS: u32 = 1000;
const PARTITIONS: u64 = 200_000;

fn main() -> Result<(), String> {
    for (name, filled, racks) in [
        ("all brokers hold replicas, 10 racks", BROKERS, 10),
        ("100 empty brokers, 10 racks", 900, 10),
        ("100 empty brokers, 3 racks", 900, 3),
        ("500 empty brokers, 10 racks", 500, 10),
    ] {
        let cluster = cluster(filled, racks);
        let started = Instant::now();
        let plan = plan(&cluster).map_err(|pause| pause.to_string())?;
        let elapsed = started.elapsed();
        let copied = plan.moves.iter().map(|planned| planned.copy_bytes).sum::<u64>() as f64;
        let stored = plan.brokers.iter().map(|broker| broker.before.disk_bytes).sum::<u64>() as f64;
        let disk = spread(&plan, |usage| usage.disk_bytes);
        let traffic = spread(&plan, |usage| usage.bytes_per_second);
        println!("{name}: planned in {elapsed:.2?}, a step takes {:.0?}", step_time(&cluster));
        println!("  {} moves copy {:.1} % of the data", plan.moves.len(), copied / stored * 100.0);
        println!(
            "  largest distance from the mean: disk {disk:.1?} %, traffic {traffic:.1?} % (before, after)"
        );
        if disk.1 > 15.0 {
            return Err(format!("{name}: disk use is not balanced"));
        }
    }
    Ok(())
}

/// Places the replicas in different racks on the first `filled` brokers. Sizes and rates are independent and skewed: their
/// means are about 1 GiB and 32 KiB/s, and their largest values are four times that.
fn cluster(filled: u32, racks: u32) -> Cluster {
    let mut state = 1_u64;
    let mut random = |below: u32| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 32) as u32 % below
    };
    let broker = |id| Broker {
        id,
        rack: Some(format!("rack-{}", id % racks)),
        disk: Some(Disk { total_bytes: 4 << 40, free_bytes: 2 << 40 }),
        ..Broker::default()
    };
    let partition = |id| {
        let first_rack = random(racks);
        let replicas: Vec<u32> =
            (0..3).map(|next| random(filled / racks) * racks + (first_rack + next) % racks).collect();
        let [size, rate] = [(); 2].map(|()| u64::from(random(1024)).pow(3));
        let load = Load { size_bytes: size * 4, produced: rate >> 13, fetched: rate >> 12 };
        Partition {
            id,
            topic: id / 100,
            leader: replicas.first().copied(),
            replicas,
            load,
            ..Partition::default()
        }
    };
    let partitions = (0..PARTITIONS).map(partition).collect();
    Cluster { brokers: (0..BROKERS).map(broker).collect(), partitions, is_measured: true }
}

/// The time of a scheduler step that executes an existing plan.
fn step_time(cluster: &Cluster) -> Duration {
    let mut scheduler = Scheduler::default();
    scheduler.step(cluster, Mode::Rebalance(1), Duration::ZERO);
    let started = Instant::now();
    scheduler.step(cluster, Mode::Rebalance(1), Duration::ZERO);
    started.elapsed()
}

/// The largest distance of a broker from the mean in percent, before and after the plan.
fn spread(plan: &Plan, quantity: impl Fn(Usage) -> u64) -> (f64, f64) {
    let total: u64 = plan.brokers.iter().map(|broker| quantity(broker.before)).sum();
    let percent = |usage| (quantity(usage) as f64 * f64::from(BROKERS) / total as f64 - 1.0).abs() * 100.0;
    plan.brokers.iter().fold((0.0, 0.0), |(before, after): (f64, f64), broker| {
        (before.max(percent(broker.before)), after.max(percent(broker.after)))
    })
}
