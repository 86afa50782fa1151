//! Random upgrades and rollbacks of four brokers, with stale images, delayed proposals and new controllers.
//!
//! The invariant: nothing above the cluster's level is sent or stored, except `RaiseLevel`, and that is proposed and accepted
//! only while no registered broker is an old build or holds the level.

use super::*;
use crate::{
    DiskCondition, Heartbeat, Liveness, LivenessOptions,
    plan::plan_level,
    snapshot,
    testing::{Cluster, map, topic_id},
};
use cairn_base::clock::Monotonic;
use proptest::{
    prelude::*,
    test_runner::{Config, RngAlgorithm, TestCaseError, TestRng, TestRunner},
};
use std::{cell::Cell, collections::BTreeMap};

const LEVEL_TWO_SETTING: &str = "segment.jitter.ms";

const VOTERS: [BrokerId; 3] = [BrokerId(1), BrokerId(2), BrokerId(3)];
const NOW: Monotonic = Monotonic(std::time::Duration::ZERO);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Build {
    /// Knows level 1 only.
    Old,
    /// This build, with this `--feature-level-max`.
    New(FeatureLevel),
}

const UPGRADED: Build = Build::New(FeatureLevel::LATEST);

#[derive(Clone, Copy, Debug)]
enum Step {
    Restart(u32, Build),
    Kill(u32),
    NewController,
    Heartbeats,
    Plan,
    CommitPlan,
    CreateTopic { build: Build, gated: bool },
}

fn step() -> impl Strategy<Value = Step> {
    let build = || prop_oneof![1 => Just(Build::Old), 1 => Just(Build::New(FeatureLevel::FIRST)), 8 => Just(UPGRADED)];
    prop_oneof![
        4 => (1..=4u32, build()).prop_map(|(broker, build)| Step::Restart(broker, build)),
        1 => (1..=4u32).prop_map(Step::Kill),
        1 => Just(Step::NewController),
        4 => Just(Step::Heartbeats),
        4 => Just(Step::Plan),
        3 => Just(Step::CommitPlan),
        1 => (build(), any::<bool>()).prop_map(|(build, gated)| Step::CreateTopic { build, gated }),
    ]
}

struct World {
    cluster: Cluster,
    /// The state at level 1, as the image of a broker that lags.
    stale: ClusterState,
    /// The build that made each broker's current registration.
    builds: BTreeMap<BrokerId, Build>,
    running: BTreeMap<BrokerId, Build>,
    liveness: Liveness,
    planned: Option<Command>,
}

type Checked<T = ()> = Result<T, TestCaseError>;

impl World {
    fn new(plant: fn(&mut ClusterState)) -> Self {
        let mut cluster = Cluster::with_brokers(3);
        plant(&mut cluster.state);
        let builds = BTreeMap::from(VOTERS.map(|voter| (voter, Build::Old)));
        let liveness = Liveness::new(LivenessOptions::default(), NOW);
        Self {
            stale: cluster.state.clone(),
            cluster,
            running: builds.clone(),
            builds,
            liveness,
            planned: None,
        }
    }

    fn apply_step(&mut self, step: Step) -> Checked {
        match step {
            Step::Restart(broker, build) => self.restart(broker, build)?,
            Step::Kill(broker) => self.kill(broker),
            Step::NewController => self.liveness = Liveness::new(LivenessOptions::default(), NOW),
            Step::Heartbeats => self.send_heartbeats(),
            Step::Plan => {
                if let Some(command) = plan_level(&self.cluster.state, &VOTERS, &self.liveness, NOW) {
                    prop_assert!(self.is_upgraded(), "a raise is proposed among {:?}", self.builds);
                    self.planned = Some(command);
                }
            }
            Step::CommitPlan => {
                if let Some(command) = self.planned.take()
                    && self.propose(UPGRADED, &self.stale.clone(), &command)?
                {
                    prop_assert!(self.is_upgraded(), "a raise is accepted among {:?}", self.builds);
                }
            }
            Step::CreateTopic { build, gated } => {
                let number = self.cluster.state.index.get();
                let command = Command::CreateTopic {
                    topic: topic_id(number.into()),
                    name: format!("topic-{number}"),
                    partitions: 1,
                    replication_factor: 1,
                    assignment: Vec::new(),
                    configs: if gated { map(&[(LEVEL_TWO_SETTING, "1")]) } else { map(&[]) },
                    internal: false,
                };
                self.propose(build, &self.cluster.state.clone(), &command)?;
            }
        }
        Ok(())
    }

    fn is_upgraded(&self) -> bool {
        self.builds.values().all(|build| *build == UPGRADED)
    }

    fn kill(&mut self, broker: u32) {
        if self.running.remove(&BrokerId(broker)).is_some() {
            self.liveness.record_disconnect(0, BrokerId(broker), NOW);
            self.cluster.fence(broker);
        }
    }

    /// The new process first registers from a stale image, then from the current one.
    fn restart(&mut self, broker: u32, build: Build) -> Checked {
        self.kill(broker);
        let mut registration = self.cluster.registration(broker);
        for image in [self.stale.clone(), self.cluster.state.clone()] {
            if let Build::New(limit) = build {
                registration.level_max = image.level_to_register(limit);
            }
            if self.propose(build, &image, &Command::RegisterBroker(registration.clone()))? {
                let is_raised = self.cluster.state.feature_level > FeatureLevel::FIRST;
                prop_assert!(build != Build::Old || !is_raised, "an old build registered after the raise");
                self.builds.insert(BrokerId(broker), build);
                self.running.insert(BrokerId(broker), build);
                self.cluster.unfence(broker);
                return Ok(());
            }
        }
        prop_assert_eq!(build, Build::Old, "a new build cannot register");
        Ok(())
    }

    fn send_heartbeats(&mut self) {
        for (broker, build) in &self.running {
            let level_max = match build {
                Build::Old => FeatureLevel::default(),
                Build::New(limit) => self.cluster.state.level_to_report(*limit),
            };
            let epoch = self.cluster.epoch(broker.get());
            let applied = self.cluster.state.index;
            let heartbeat = Heartbeat {
                broker: *broker,
                epoch,
                applied,
                disk: DiskCondition::Healthy,
                level_max,
                load: Default::default(),
            };
            self.liveness.record_heartbeat(0, heartbeat, NOW);
        }
    }

    /// Encodes a command as `build` would from `image`, logs it and applies it. Returns whether it was accepted.
    fn propose(&mut self, build: Build, image: &ClusterState, command: &Command) -> Checked<bool> {
        let encoded = match build {
            Build::Old => Ok(command.encode(FeatureLevel::FIRST)),
            Build::New(_) => image.encode_proposal(command),
        };
        let Ok(bytes) = encoded else { return Ok(false) };
        let json = String::from_utf8_lossy(&bytes);
        let is_raise = matches!(command, Command::RaiseLevel { .. });
        if self.cluster.state.feature_level == FeatureLevel::FIRST && !is_raise {
            let is_readable = json.starts_with(r#"{"format":2,"#) && !json.contains("level_max");
            prop_assert!(is_readable, "level 1 cannot read {}", json);
        }
        let is_accepted = self.cluster.apply(Command::decode(&bytes).expect("a command")).is_ok();
        if self.cluster.state.feature_level == FeatureLevel::FIRST {
            let file = snapshot::encode::<()>(&self.cluster.state, None);
            prop_assert!(file[8..12] <= 2u32.to_be_bytes()[..], "level 1 cannot read the snapshot");
            let has_setting = String::from_utf8_lossy(&file).contains(LEVEL_TWO_SETTING);
            prop_assert!(!has_setting, "level 1 rejects {}, so states diverge", json);
        }
        Ok(is_accepted)
    }
}

/// Runs the same random scenarios every time. Returns how many of them raised the level, or the first violation.
fn explore(plant: fn(&mut ClusterState)) -> Result<u32, String> {
    let config = Config { cases: 200, failure_persistence: None, max_shrink_iters: 200, ..Config::default() };
    let mut runner = TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    let raised = Cell::new(0);
    let result = runner.run(&prop::collection::vec(step(), 40..100), |steps| {
        let mut world = World::new(plant);
        steps.into_iter().try_for_each(|step| world.apply_step(step))?;
        raised.set(raised.get() + u32::from(world.cluster.state.feature_level > FeatureLevel::FIRST));
        Ok(())
    });
    result.map(|()| raised.get()).map_err(|error| error.to_string())
}

#[test]
fn nothing_above_the_level_is_sent_or_stored() {
    let raised = explore(|_| {}).expect("no violation");
    assert!((20..190).contains(&raised), "{raised} of 200 scenarios raised the level");
}

#[cfg(feature = "planted-bugs")]
#[test]
fn planted_bugs_violate_the_invariant() {
    use crate::MetadataPlant;
    let finds = |plant: fn(&mut ClusterState), expected: &str| {
        let violation = explore(plant).expect_err(expected);
        assert!(violation.contains(expected), "{violation}");
    };
    finds(|state| state.plant = Some(MetadataPlant::FencedNotCounted), "a raise is proposed among");
    finds(|state| state.plant = Some(MetadataPlant::NewestFormatStamped), "level 1 cannot read");
    finds(|state| state.plant = Some(MetadataPlant::SettingNotGated), "states diverge");
}
