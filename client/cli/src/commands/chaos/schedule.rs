//! Decides which fault hits which broker, and for how long. The result depends only on the arguments and the seed.

use super::{args::RunArgs, fault::Fault};
use crate::support::failure::Failure;
use clap::ValueEnum as _;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use std::time::Duration;

/// One fault to inject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) fault: Fault,
    /// The affected brokers: one, both ends of a link, or all.
    pub(super) brokers: Vec<u32>,
    pub(super) hold: Duration,
}

/// The steps of a run. A random schedule never ends.
#[derive(Debug)]
pub(super) struct Schedule {
    faults: Vec<Fault>,
    brokers: Vec<u32>,
    targets: Vec<u32>,
    hold: Duration,
    /// The number of steps so far.
    position: usize,
    is_random: bool,
    random: StdRng,
}

impl Schedule {
    /// Plans a run on a cluster of `brokers`.
    pub(super) fn new(args: &RunArgs, brokers: &[u32], seed: u64) -> Result<Self, Failure> {
        if let Some(unknown) = args.target.iter().find(|target| !brokers.contains(target)) {
            return Err(Failure::usage(format!(
                "--target names broker {unknown}, but the brokers are {brokers:?}"
            )));
        }
        let mut targets = if args.target.is_empty() { brokers.to_vec() } else { args.target.clone() };
        let mut random = StdRng::seed_from_u64(seed);
        let first = random.random_range(0..targets.len().max(1));
        targets.rotate_left(first);
        let faults = match (args.local, args.fault.is_empty()) {
            (true, true) => {
                Fault::value_variants().iter().copied().filter(|fault| fault.of_store().is_none()).collect()
            }
            (true, false) => args.fault.clone(),
            (false, _) => vec![Fault::Command; targets.len()],
        };
        Ok(Self {
            faults,
            brokers: brokers.to_vec(),
            targets,
            hold: args.hold.0,
            position: 0,
            is_random: args.random,
            random,
        })
    }
}

impl Iterator for Schedule {
    type Item = Step;

    fn next(&mut self) -> Option<Step> {
        let random = &mut self.random;
        let (fault, target, hold) = match self.is_random {
            false => (
                *self.faults.get(self.position)?,
                *self.targets.iter().cycle().nth(self.position)?,
                self.hold,
            ),
            true => {
                let hold = self.hold / 100 * random.random_range(10..=100);
                (*self.faults.choose(random)?, *self.targets.choose(random)?, hold)
            }
        };
        self.position += 1;
        let brokers = match fault {
            Fault::KillAll => self.brokers.clone(),
            _ if fault.of_store().is_some() => self.brokers.clone(),
            Fault::CutLink | Fault::SlowLink => {
                let others: Vec<u32> =
                    self.brokers.iter().copied().filter(|other| *other != target).collect();
                vec![target, *others.choose(random)?]
            }
            _ => vec![target],
        };
        Some(Step { fault, brokers, hold })
    }
}

#[cfg(test)]
mod tests {
    use super::{super::args::ChaosCommand, *};
    use crate::command_line::{Command, CommandLine};
    use clap::Parser as _;

    fn steps(flags: &str, seed: u64) -> Result<Vec<Step>, String> {
        let words = ["cairn", "chaos", "run"].into_iter().chain(flags.split_whitespace());
        let line = CommandLine::try_parse_from(words).map_err(|error| error.to_string())?;
        let Command::Chaos(args) = line.command else { panic!("not the chaos command") };
        let ChaosCommand::Run(args) = args.command;
        let schedule = Schedule::new(&args, &[1, 2, 3], seed).map_err(|failure| failure.message)?;
        Ok(schedule.take(200).collect())
    }

    #[test]
    fn local_run_injects_each_fault_once() {
        let names: Vec<_> = steps("--local", 1).unwrap().iter().map(|step| step.fault.name()).collect();
        assert_eq!(names.join(" "), "kill kill-all pause cut-link isolate slow-link corrupt wipe");
    }

    #[test]
    fn command_runs_once_for_each_target() {
        let mut brokers: Vec<_> =
            steps("--inject x", 1).unwrap().into_iter().flat_map(|step| step.brokers).collect();
        brokers.sort_unstable();
        assert_eq!(brokers, [1, 2, 3]);
        let random = steps("--inject x --target 2 --random", 1).unwrap();
        assert!(random.iter().all(|step| step.fault == Fault::Command && step.brokers == [2]));
    }

    #[test]
    fn seed_determines_a_random_schedule() {
        let first = steps("--local --random", 7).unwrap();
        assert_eq!(first, steps("--local --random", 7).unwrap());
        assert_ne!(first, steps("--local --random", 8).unwrap());
        for fault in Fault::value_variants() {
            assert_eq!(first.iter().any(|step| step.fault == *fault), fault.of_store().is_none());
        }
        assert!(first.iter().all(|step| step.hold <= Duration::from_secs(15)));
        assert!(first.iter().all(|step| step.brokers.len() != 2 || step.brokers[0] != step.brokers[1]));
    }

    #[test]
    fn built_in_faults_cannot_be_aimed_at_a_running_cluster() {
        for flags in [
            "",
            "--fault kill",
            "--inject x --fault wipe",
            "--local --inject x",
            "--local --heal x",
            "--local --target 4",
        ] {
            assert!(steps(flags, 1).is_err(), "{flags}");
        }
    }
}
