//! The operator's use of tiering: topic settings, their changes, deleted topics, and the adoption after a recovery.

use super::objects::has_orphaned_manifest;
use crate::simulator::{
    env::Env,
    host::Call,
    world::{World, partitions_of},
};
use cairn_metadata::{ClusterState, Command};
use cairn_tier::restore::AdoptOptions;
use rand::{
    RngExt,
    seq::{IndexedRandom, IteratorRandom, SliceRandom},
};
use std::{collections::BTreeMap, sync::Arc};

pub(super) const ENABLE: &str = "remote.storage.enable";
const COPY_DISABLE: &str = "remote.log.copy.disable";
const DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";

/// Adds the settings of tiering to those of a new topic.
pub(in crate::simulator) fn configure_topic(configs: &mut BTreeMap<String, String>, env: &mut Env) {
    if env.settings.tier.is_none() {
        return;
    }
    let is_compacted = configs.contains_key("cleanup.policy");
    let random = &mut env.random;
    let mut set = |name: &str, value: &dyn ToString| configs.insert(name.into(), value.to_string());
    set(ENABLE, &true);
    // The checks know the start that retention has chosen only from the pointer, so such a topic stays tiered.
    let may_expire = !env.settings.transactions && !env.settings.tiering_switches;
    let has_wrong_clock = env.settings.wrong_clock.is_some();
    let expires = !is_compacted && may_expire && (has_wrong_clock || random.random_bool(0.35));
    set(DELETE_ON_DISABLE, &!expires);
    if is_compacted {
        return;
    }
    set("segment.ms", &random.random_range(300..2_000_u32));
    if expires && !has_wrong_clock && random.random_bool(0.5) {
        set("retention.bytes", &random.random_range(8_000..25_000_u32));
    } else if expires {
        set("retention.ms", &random.random_range(4_000..12_000_u32));
    }
    if env.settings.tiering_switches || random.random_bool(if env.settings.full_disks { 0.6 } else { 0.15 }) {
        return;
    }
    if random.random_bool(0.6) {
        set(
            "local.retention.bytes",
            &random.random_range(1..if env.settings.transactions { 300 } else { 4_000_u32 }),
        );
    } else {
        set("local.retention.ms", &random.random_range(1..2_000_u32));
    }
}

impl World {
    /// Takes the operator's next step.
    pub(in crate::simulator) fn operate_tiering(&mut self) {
        if self.env.settings.tier.is_none() {
            return;
        }
        self.switch_tiering();
        let latest = self.env.quorum.latest();
        if self.script.is_some() && !latest.tiering.is_recovered {
            self.repeat_lost_deletions(&latest);
        }
        if latest.tiering.is_recovered {
            // An adoption may begin before the elections, and several may run at once.
            let running = self.machines.values().filter_map(|machine| machine.process.as_ref());
            if let Some(process) =
                running.choose(&mut self.env.random).filter(|_| self.env.random.random_bool(0.2))
                && let Some(tier) = process.registered_tier()
            {
                let force = self.env.random.random_bool(0.8);
                // In no other case may the adoption need the operator's consent. The checks for lost records still apply.
                let accept_data_loss =
                    self.env.settings.unclean_election || has_orphaned_manifest(&self.env.tiering.bucket);
                let options = AdoptOptions { force, accept_data_loss, ..AdoptOptions::default() };
                let host = Arc::clone(&process.runtime.host);
                process.runtime.spawn(async move {
                    let result = tier.adopt(options, &|_| {}).await;
                    host.0.lock().calls.push(Call::Trace(format!("adopts: {result:?}")));
                });
            }
        } else if self.allows_interference()
            && let Some(command) = self.tiering_change(&latest)
        {
            self.propose_as_operator(command);
        }
    }

    /// A deletion that the recovery has forgotten can leave a gap before the local start. The operator repeats it, as the
    /// brokers' errors advise.
    fn repeat_lost_deletions(&mut self, latest: &ClusterState) {
        for (&id, pointer) in &latest.tiering.pointers {
            let leader =
                latest.partition(id).and_then(|record| self.machines.get(&record.leader?)?.process.as_ref());
            let Some((leader, (_, local_start))) =
                leader.and_then(|leader| Some((leader, leader.replicas.starts(id)?)))
            else {
                continue;
            };
            if pointer.end < local_start && local_start <= self.env.oracle.partition(id).deleted_to() {
                let listener = leader.listener.clone();
                leader
                    .runtime
                    .spawn(async move { drop(listener.delete_records(id, Some(local_start)).await) });
            }
        }
    }

    fn tiering_change(&mut self, latest: &ClusterState) -> Option<Command> {
        let may_reassign = self.lossy_count() == 0 && self.nemesis.bit_rot.is_none();
        let Env { random, settings, .. } = &mut self.env;
        let partition = *partitions_of(latest).choose(random)?;
        let topic = latest.topic(partition.topic).filter(|topic| !topic.internal)?;
        let record = latest.partition(partition)?;
        let is_set = |name| topic.configs.get(name).is_some_and(|value| value == "true");
        // The operator creates the last topic again, under the same name.
        let is_last = topic.name == format!("topic-{}", settings.topics - 1);
        let changes: &[(&str, &str)] = match random.random_range(0..200_u8) {
            0..100 if !is_set(ENABLE) => &[(ENABLE, "true")],
            0..100 if is_set(COPY_DISABLE) => &[(COPY_DISABLE, "false"), ("local.retention.bytes", "1")],
            // The change leaves only the leader in the ISR, so that replica must be intact.
            0..3 if is_set(DELETE_ON_DISABLE) && may_reassign => &[(ENABLE, "false")],
            3..5 => &[(COPY_DISABLE, "true"), ("local.retention.bytes", "-2"), ("local.retention.ms", "-2")],
            5 if is_last && self.script.is_none() => return Some(Command::DeleteTopic { topic: topic.id }),
            6..30 if may_reassign && !settings.several_directories => {
                let mut brokers: Vec<_> = latest.brokers.keys().copied().collect();
                brokers.shuffle(random);
                let replicas = brokers.into_iter().take(random.random_range(2..=3)).collect();
                return Some(Command::ReassignPartition {
                    partition,
                    partition_epoch: record.partition_epoch,
                    replicas,
                });
            }
            _ => return None,
        };
        let set = changes.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        Some(Command::AlterTopic {
            topic: topic.id,
            partitions: None,
            assignment: Vec::new(),
            set,
            reset: Vec::new(),
        })
    }
}
