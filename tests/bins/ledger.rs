//! Runs many seeds or fault cycles and records the result in `tests/ledger.csv`.
//!
//! `cargo run -p cairn-tests --bin ledger -- simulate --seeds N [--from SEED] [--scenario NAME]`
//! `cargo run -p cairn-tests --bin ledger -- nemesis --scene kill-all --cycles N [--brokers 3] [--from SEED]`

use anyhow::{Context, Result, bail};
use cairn_sim::simulator::{
    AfterRebuild, FaultProfile, LastingFault, Path as TierPath, QueueFault, Scenario, simulate_all,
};
use cairn_tests::{
    fixture::Fixture,
    ledger::{self, Entry},
    nemesis::{self, FAULTS, Fault},
    sandbox,
};
use rand::SeedableRng as _;
use std::{path::Path, process::ExitCode, time::Instant};

const USAGE: &str = "usage: ledger simulate --seeds N [--from SEED] [--scenario NAME]
       ledger nemesis --scene NAME --cycles N [--brokers N] [--from SEED]";

/// When invoked under this name, the program runs as a broker. The nemesis needs a broker from the same build.
const BROKER: &str = "cairn-broker";

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let program = std::env::args_os().next().unwrap_or_default();
    if Path::new(&program).file_name().is_some_and(|name| name == BROKER) {
        return cairn_broker::command_line::run(std::env::args_os());
    }
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match run(&arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            print_status(&format!("{error:#}"));
            ExitCode::FAILURE
        }
    }
}

fn print_status(text: &str) {
    eprintln!("{text}");
}

/// Parses the number that follows the flag `name`.
fn flag_value(arguments: &[String], name: &str) -> Result<Option<u64>> {
    let Some(at) = arguments.iter().position(|argument| argument == name) else { return Ok(None) };
    let value = arguments.get(at + 1).with_context(|| format!("{name} requires a number"))?;
    Ok(Some(value.parse().with_context(|| format!("{name} {value}"))?))
}

fn run(arguments: &[String]) -> Result<()> {
    match arguments.first().map(String::as_str) {
        Some("simulate") => {
            let count = flag_value(arguments, "--seeds")?.context(USAGE)?;
            let first = flag_value(arguments, "--from")?.unwrap_or(1);
            let name = match arguments.iter().position(|argument| argument == "--scenario") {
                Some(at) => Some(arguments.get(at + 1).context(USAGE)?.as_str()),
                None => None,
            };
            simulate(first, count, name)
        }
        Some("nemesis") => {
            let at = arguments.iter().position(|argument| argument == "--scene").context(USAGE)?;
            let fault = arguments.get(at + 1).and_then(|name| Fault::named(name)).with_context(|| {
                let names: Vec<_> = FAULTS.iter().map(|(_, name)| *name).collect();
                format!("--scene must be one of {}", names.join(", "))
            })?;
            let cycles = u32::try_from(flag_value(arguments, "--cycles")?.context(USAGE)?)?;
            let brokers = u8::try_from(flag_value(arguments, "--brokers")?.unwrap_or(3))?;
            if !sandbox::is_inside()? {
                return sandbox::enter_with(arguments);
            }
            run_nemesis(fault, cycles, brokers, flag_value(arguments, "--from")?.unwrap_or(1))
        }
        _ => bail!(USAGE),
    }
}

fn run_nemesis(fault: Fault, cycles: u32, brokers: u8, seed: u64) -> Result<()> {
    let started = Instant::now();
    let directory = tempfile::tempdir()?;
    let program = directory.path().join(BROKER);
    std::os::unix::fs::symlink(std::env::current_exe()?, &program)?;
    let program = program.to_str().context("the path is not UTF-8")?;
    let fixture = Fixture::new(program, program)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let mut random = rand_chacha::ChaCha8Rng::seed_from_u64(seed);
    let (summary, outcome) = runtime.block_on(nemesis::run(&fixture, brokers, fault, cycles, &mut random));
    let result = match &outcome {
        Ok(()) => format!(
            "ok; {brokers} brokers; {} records acknowledged; longest silence {} ms",
            summary.acknowledged,
            summary.longest_ack_gap.as_millis()
        ),
        Err(error) => format!("{error:#}"),
    };
    print_status(&result);
    ledger::append(&Entry {
        kind: fault.name().into(),
        first_seed: Some(seed),
        count: summary.cycles.into(),
        seconds: started.elapsed().as_secs(),
        result,
    })?;
    outcome
}

fn scenario_named(name: &str) -> Result<Scenario> {
    let plain = Scenario::default();
    let transactions = Scenario { transactions: true, ..plain };
    let lasting = |fault| Scenario { lasting_fault: Some(fault), ..plain };
    let tiered = |scenario| Scenario { tiering: true, ..scenario };
    let queues = |scenario| Scenario { queues: true, ..scenario };
    let queue_fault = |fault| queues(Scenario { queue_fault: Some(fault), ..transactions });
    let cut_off = Scenario { stale_resolvers: true, ..transactions };
    let full_disks = Scenario { full_disks: true, ..transactions };
    let directories = Scenario { several_directories: true, ..plain };
    let recovery = Scenario { after_rebuild: Some(AfterRebuild::QuorumRecovery), ..plain };
    let links = Scenario { link: true, ..plain };
    let retention = Scenario { wrong_clock: true, wrong_timestamps: true, ..plain };
    let scenarios = [
        ("transactions", transactions),
        ("corruption", Scenario { faults: FaultProfile::Corruption, ..plain }),
        ("cut-off", cut_off),
        ("full-disks", full_disks),
        ("conditional", Scenario { conditional: true, ..plain }),
        ("conditional-cut-off", Scenario { conditional: true, stale_resolvers: true, ..plain }),
        ("transactions-cut-link", Scenario { lasting_fault: Some(LastingFault::CutLink), ..transactions }),
        ("queues", queues(transactions)),
        ("queues-starts", queues(Scenario { queue_starts: true, ..transactions })),
        ("queues-cut-off", queues(cut_off)),
        ("wrong-clock", Scenario { wrong_clock: true, ..Scenario::default() }),
        ("wrong-clock-tiering", Scenario { wrong_clock: true, tiering: true, ..Scenario::default() }),
        ("retention", retention),
        ("retention-tiering", tiered(retention)),
        ("queues-stalled", queues(Scenario { stalled_metadata: true, ..transactions })),
        ("queues-cut-link", queues(Scenario { lasting_fault: Some(LastingFault::CutLink), ..transactions })),
        ("queues-frozen", queue_fault(QueueFault::FrozenCoordinator)),
        ("queues-store-outage", tiered(queue_fault(QueueFault::StoreOutage))),
        ("queues-full-disks", queues(full_disks)),
        ("links", links),
        ("links-tiering", tiered(links)),
        ("links-unclean", Scenario { unclean_election: true, ..links }),
        ("links-tiering-unclean", tiered(Scenario { unclean_election: true, ..links })),
        ("directories", directories),
        ("rollback", Scenario { disk_rollback: true, ..plain }),
        ("rollback-transactions", Scenario { disk_rollback: true, ..transactions }),
        ("rebalance", Scenario { after_rebuild: Some(AfterRebuild::Rebalance), ..plain }),
        ("recovery", recovery),
        ("no-inbound", lasting(LastingFault::NoInbound)),
        ("no-outbound", lasting(LastingFault::NoOutbound)),
        ("wrong-broker", lasting(LastingFault::WrongBroker)),
        ("observers", Scenario { observers: true, ..Scenario::default() }),
        ("frozen-controller", Scenario { observers: true, ..lasting(LastingFault::FrozenController) }),
        ("cut-link", lasting(LastingFault::CutLink)),
        ("slow-machines", Scenario { slow_machine: true, ..plain }),
        ("lone-controller", lasting(LastingFault::ControllerWithoutMajority)),
        ("tiering", tiered(plain)),
        ("tiering-lost-objects", tiered(Scenario { lossy_store: true, ..plain })),
        ("tiering-lost-transactions", tiered(Scenario { lossy_store: true, ..transactions })),
        ("tiering-compacted", tiered(Scenario { only_compacted: true, ..plain })),
        ("tiering-transactions", tiered(transactions)),
        ("tiering-cut-off", tiered(cut_off)),
        ("tiering-full-disks", tiered(full_disks)),
        ("tiering-switches", tiered(Scenario { tiering_switches: true, ..plain })),
        ("tiering-directories", tiered(directories)),
        ("tiering-unclean", tiered(Scenario { unclean_election: true, ..plain })),
        ("tiering-copies", tiered(Scenario { copies: true, ..plain })),
        ("tiering-recovery", tiered(recovery)),
        ("tiering-sole-survivor", tiered(Scenario { unclean_election: true, ..recovery })),
    ];
    let found = scenarios.iter().find(|(known, _)| *known == name).map(|(_, scenario)| *scenario);
    found.with_context(|| format!("--scenario must be one of {}", scenarios.map(|(name, _)| name).join(", ")))
}

fn simulate(first: u64, count: u64, name: Option<&str>) -> Result<()> {
    let scenario = name.map_or(Ok(Scenario::default()), scenario_named)?;
    let started = Instant::now();
    let outcome = simulate_all(first..first + count, &scenario, 1);
    let failure = outcome.as_ref().err().and_then(|failures| failures.first());
    let result = match (&outcome, failure) {
        (Ok(report), _) if scenario.link => {
            let counts = report.link;
            format!(
                "ok; {} imports; {} conflicts; {} orderly and {} forced promotions; {} lost tails",
                counts.imports, counts.conflicts, counts.orderly, counts.forced, counts.losses
            )
        }
        (Ok(report), _) if scenario.tiering && !scenario.queues => {
            let [tiers, backups, reads] = [TierPath::Commit, TierPath::Backup, TierPath::RemoteRead]
                .map(|path| report.tiering.count(path));
            format!("ok; {} uploads committed; {reads} remote reads", tiers + backups)
        }
        (Ok(report), _) if scenario.queues => {
            format!(
                "ok; {} records accepted; {} dead letters",
                report.queues.accepted, report.queues.dead_letters
            )
        }
        (Ok(report), _) if scenario.transactions => {
            format!("ok; {} transactions committed", report.transactions)
        }
        (Ok(report), _) if scenario.slow_machine => {
            let counts = report.demotions;
            format!(
                "ok; {} batches acknowledged; {} slow brokers demoted; {} standby replicas recalled",
                report.acknowledged, counts.slow, counts.recalled
            )
        }
        (Ok(report), _) if scenario.conditional => {
            let counts = report.conditional;
            format!(
                "ok; {} conditional writes; {} conflicts; {} retries recognized",
                counts.written, counts.conflicts, counts.recognized
            )
        }
        (Ok(report), _) => format!("ok; {} batches acknowledged; {} read", report.acknowledged, report.read),
        (Err(_), failure) => {
            failure.map_or(String::new(), |failure| format!("seed {}: {}", failure.seed, failure.finding))
        }
    };
    print_status(&result);
    ledger::append(&Entry {
        kind: name.map_or("simulation".into(), |name| format!("simulation-{name}")),
        first_seed: Some(first),
        count,
        seconds: started.elapsed().as_secs(),
        result,
    })?;
    failure.cloned().map_or(Ok(()), |failure| Err(failure.into()))
}
