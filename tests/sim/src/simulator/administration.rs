//! The simulated operator, which creates topics and changes them while the workload and faults run.

use super::{
    clients::Client,
    consumer::Consumer,
    event::Event,
    pipelined_producer::PipelinedProducer,
    producer::Producer,
    proposals::Purpose,
    tiering, transactions,
    world::{World, partitions_of},
};
use anyhow::Result;
use cairn_base::{
    ids::{BrokerId, TopicId},
    levels::FeatureLevel,
};
use cairn_metadata::{ClusterState, Command, Durability, Reason, explain};
use rand::{
    RngExt,
    seq::{IndexedRandom, SliceRandom},
};
use std::{collections::BTreeMap, time::Duration};
use uuid::Uuid;

/// How long the operator waits after all faults are repaired before accepting data loss.
const UNCLEAN_ELECTION_DELAY: Duration = Duration::from_secs(10);

impl World {
    /// Performs one administrative action through any running broker.
    pub(super) fn run_admin_action(&mut self) -> Result<()> {
        self.env.schedule_between(200, 800, Event::Administration);
        self.step_balancer();
        self.operate_tiering();
        self.operate_demotions();
        self.delete_first_topic()?;
        let latest = self.env.quorum.latest();
        let wants_topic = if self.env.settings.queues {
            self.run_queue_clients()?;
            false
        } else if self.env.settings.link {
            self.operate_link()?;
            false
        } else if self.env.settings.transactions {
            self.create_transactional_topics()?;
            self.run_transactional_clients();
            false
        } else {
            self.add_clients();
            latest.topics.len() < usize::try_from(self.env.settings.topics)?
        };
        let command = if wants_topic {
            self.new_topic(&latest, self.env.settings.compacted_fraction)
        } else if self.env.settings.lasting_fault.is_some()
            || self.env.settings.full_disks
            || self.is_scripted()
        {
            None
        } else if !self.nemesis.is_over() && self.lossy_count() == 0 && self.env.random.random_bool(0.1) {
            self.random_change(&latest)
        } else if self.env.settings.wrong_timestamps && !self.nemesis.is_over() && self.lossy_count() == 0 {
            self.move_to_new_replicas(&latest)
        } else {
            self.unclean_election(&latest)
        };
        if let Some(command) = command {
            self.propose_as_operator(command);
        }
        Ok(())
    }

    /// Proposes a command through any running broker.
    pub(super) fn propose_as_operator(&mut self, command: Command) {
        let mut running: Vec<_> =
            self.machines.values_mut().filter_map(|machine| machine.process.as_mut()).collect();
        let index = self.env.random.random_range(0..running.len().max(1));
        if let Some(process) = running.get_mut(index) {
            process.propose(command, Purpose::Notify, &mut self.env);
        }
    }

    /// In some runs, allocates all producer ids, then creates a topic and deletes it before clients see it.
    fn delete_first_topic(&mut self) -> Result<()> {
        let latest = self.env.quorum.latest();
        let can_place = latest.brokers.values().any(|record| record.is_live());
        if !self.env.deletes_a_topic || latest.next_producer.get() > 0 || !can_place {
            return Ok(());
        }
        let topic = TopicId(Uuid::from_u128(self.env.random.random()));
        let create = Command::CreateTopic {
            topic,
            name: "topic-0".into(),
            partitions: 1,
            replication_factor: 1,
            assignment: Vec::new(),
            configs: BTreeMap::new(),
            internal: false,
        };
        if self.env.quorum.preview(&create).is_ok() {
            for command in
                [Command::AllocateProducerIds { count: u32::MAX }, create, Command::DeleteTopic { topic }]
            {
                self.env.quorum.commit(&command)?;
            }
        }
        Ok(())
    }

    /// Tells the oracle what kind each partition is.
    pub(super) fn describe_partitions(&mut self, latest: &ClusterState) {
        for partition in partitions_of(latest) {
            let oracle = self.env.oracle.partition(partition);
            oracle.is_compacted = latest
                .topics
                .get(&partition.topic)
                .is_some_and(|topic| topic.configs.contains_key("cleanup.policy"));
            oracle.is_lossless = self.env.settings.several_directories || self.nemesis.rollback.is_some();
            oracle.has_store = self.env.settings.tier.is_some();
            oracle.has_transactions = self.env.settings.transactions;
            if let Some(link) = &mut oracle.link {
                let record = latest.topics.get(&partition.topic).and_then(|topic| topic.link.as_ref());
                link.promoted_epoch =
                    record.filter(|record| record.is_promoted).map(|record| record.leader_epoch);
            }
        }
    }

    /// Creates the missing topics of the transactional workload. All use `fsync`, because a loss may tear a transaction.
    fn create_transactional_topics(&mut self) -> Result<()> {
        for (name, count) in transactions::TOPICS {
            let latest = self.env.quorum.latest();
            let is_internal = name.starts_with("__");
            if latest.names.contains_key(name) {
                continue;
            }
            let fraction = match name {
                "input" | "output-0" => 0.0,
                _ if is_internal => 1.0,
                _ => self.env.settings.compacted_fraction.max(0.6),
            };
            let Some(mut command) = self.new_topic(&latest, fraction) else { break };
            if let Command::CreateTopic { name: new_name, partitions, configs, internal, .. } = &mut command {
                *new_name = name.into();
                *partitions = count;
                *internal = is_internal;
                configs.insert("durability".into(), "fsync".into());
                if !is_internal && name != "input" {
                    tiering::configure_topic(configs, &mut self.env);
                }
            }
            if self.env.quorum.leader.is_some() && self.env.quorum.preview(&command).is_ok() {
                self.env.quorum.commit(&command)?;
            }
        }
        Ok(())
    }

    /// Adds clients for each partition as soon as it appears.
    fn add_clients(&mut self) {
        let latest = self.env.quorum.latest();
        let wanted = self.env.settings.producers + self.env.settings.consumers;
        for partition in partitions_of(&latest) {
            if !self.served.insert(partition) {
                continue;
            }
            for number in 0..wanted {
                let client = self.clients.len();
                self.clients.push(if number == 0 && self.env.settings.producers > 0 {
                    Client::Pipelined(PipelinedProducer::new(client, partition, &self.env))
                } else if number < self.env.settings.producers {
                    Client::Producer(Producer::new(client, partition, &mut self.env))
                } else {
                    Client::Consumer(Consumer::new(client, partition, &self.env))
                });
                self.env.schedule_start(Event::Client(client));
            }
            for _ in 0..self.env.settings.conditional_writers {
                let client = self.clients.len();
                self.clients.push(Client::Conditional(super::conditional_writer::ConditionalWriter::new(
                    client, partition, &self.env,
                )));
                self.env.schedule_start(Event::Client(client));
            }
        }
    }

    pub(super) fn new_topic(&mut self, latest: &ClusterState, compacted_fraction: f64) -> Option<Command> {
        let live = latest.brokers.values().filter(|record| record.is_live()).count();
        let factor_max =
            u32::try_from(live).ok().filter(|live| *live > 0)?.min(self.env.settings.replicas_max);
        // Bit flips rely on the checksums of gaps.
        if self.env.settings.faults == super::FaultProfile::Corruption
            && latest.feature_level < FeatureLevel::LATEST
        {
            return None;
        }
        let lossy = self.lossy_count();
        // Queues and transactions make progress during a fault only if all of their topics do.
        let must_survive = self.env.settings.lasting_fault.is_some() && self.env.settings.transactions;
        // A disk goes back only if each of its partitions has two other replicas.
        let needs_three_replicas = self.nemesis.rollback.is_some();
        // A slow machine is noticed only by comparison with other replicas, and for certain only if it must sync.
        let is_measured = self.env.settings.slow_timeout.is_some() && latest.topics.is_empty();
        let must_survive = must_survive || needs_three_replicas || is_measured;
        if (needs_three_replicas || is_measured) && factor_max < 3 {
            return None;
        }
        let random = &mut self.env.random;
        // The operator usually waits until all brokers are up.
        if live < self.machines.len() && latest.topics.is_empty() && random.random_bool(0.9) {
            return None;
        }
        let replication_factor = if must_survive || random.random_bool(0.8) {
            factor_max
        } else {
            random.random_range(1..=factor_max)
        };
        let min_isr = if must_survive || random.random_bool(0.8) { 2 } else { random.random_range(1..=3) };
        // Until the quorum learns of the losses, the ISR may contain every broker that lost data. It may also shrink to
        // its minimum.
        if lossy >= usize::try_from(min_isr.min(replication_factor)).ok()? {
            return None;
        }
        let durability = if !is_measured && random.random_bool(0.2) { "async" } else { "fsync" };
        let mut configs = BTreeMap::from([
            ("durability".to_string(), durability.to_string()),
            ("min.insync.replicas".to_string(), min_isr.to_string()),
            ("retention.ms".to_string(), "-1".to_string()),
            ("segment.ms".to_string(), "3000".to_string()),
        ]);
        if random.random_bool(compacted_fraction) {
            configs.insert("cleanup.policy".to_string(), "compact".to_string());
            let ratio = if random.random_bool(0.7) { "0" } else { "0.5" };
            configs.insert("min.cleanable.dirty.ratio".to_string(), ratio.to_string());
            // Short enough that a tombstone expires while a replica is offline.
            configs.insert("delete.retention.ms".to_string(), random.random_range(0..500_u32).to_string());
            configs.insert("segment.ms".to_string(), random.random_range(200..3_000_u32).to_string());
        }
        if self.env.settings.expires_untiered_records() {
            configs.insert("retention.ms".to_string(), super::wrong_clock::RETENTION_MS.to_string());
        }
        if !self.env.settings.transactions {
            tiering::configure_topic(&mut configs, &mut self.env);
        }
        Some(Command::CreateTopic {
            topic: TopicId(Uuid::from_u128(self.env.random.random())),
            name: format!("topic-{}", latest.topics.len()),
            partitions: 1,
            replication_factor,
            assignment: Vec::new(),
            configs,
            internal: false,
        })
    }

    /// With `durability=async`, no leader is elected automatically after all complete replicas shut down uncleanly. The
    /// operator decides: it waits until all brokers are back and picks the best log. The operator also decides if too few
    /// logs are trusted, because a rebuilt one stays suspect when its broker crashes right after it rejoined the ISR. So it does
    /// if a minimum ISR of 1 has left one complete replica, which is corrupt and has a shorter log than another.
    fn unclean_election(&self, latest: &ClusterState) -> Option<Command> {
        let cleared_at = self.nemesis.faults_cleared_at?;
        if self.env.now().saturating_sub(cleared_at) < UNCLEAN_ELECTION_DELAY {
            return None;
        }
        partitions_of(latest).into_iter().find_map(|partition| {
            let record = latest.partition(partition)?;
            let leaderless = record.leaderless.as_ref()?;
            let with_losses = &self.nemesis.directories.with_losses;
            let logs = &leaderless.log_ends;
            let is_corrupt_and_behind = record.min_isr == 1
                && logs.iter().any(|log| {
                    leaderless.candidates.as_slice() == [log.broker]
                        && record.unfit.contains(log.broker)
                        && logs.iter().any(|other| (other.last_epoch, other.end) > (log.last_epoch, log.end))
                });
            let needs_operator = record.election_durability() == Durability::Async
                || is_corrupt_and_behind
                || logs.iter().any(|end| end.suspect && with_losses.contains(&end.broker));
            if !needs_operator || !record.elr.is_empty() {
                return None;
            }
            let best = logs.iter().max_by_key(|end| {
                let is_intact = !end.suspect && !record.suspects.contains(end.broker);
                (is_intact, end.last_epoch, end.end)
            })?;
            // The operator takes the advice of `cairn cluster status`, if it has any.
            let advised = explain(latest, partition).into_iter().find_map(|reason| match reason {
                Reason::NoCompleteReplica { best, .. } => best,
                _ => None,
            });
            let replica = advised.unwrap_or(best.broker);
            let partition_epoch = record.partition_epoch;
            Some(Command::ElectUnclean { partition, partition_epoch, replica, accept_data_loss: true })
        })
    }

    /// Sometimes gives a partition random replicas, or lets its first replica lead and so apply retention.
    fn move_to_new_replicas(&mut self, latest: &ClusterState) -> Option<Command> {
        let random = &mut self.env.random;
        let partition = *partitions_of(latest).choose(random)?;
        let record = latest.partition(partition).filter(|_| random.random_bool(0.3))?;
        let partition_epoch = record.partition_epoch;
        let mut brokers: Vec<BrokerId> = latest.brokers.keys().copied().collect();
        brokers.shuffle(random);
        brokers.truncate(random.random_range(2..=3));
        Some(match record.replicas.iter().next().filter(|first| record.leader != Some(*first)) {
            Some(first) if random.random_bool(0.5) => {
                Command::MoveLeader { partition, partition_epoch, to: Some(first) }
            }
            _ => Command::ReassignPartition {
                partition,
                partition_epoch,
                replicas: brokers.into_iter().collect(),
            },
        })
    }

    fn random_change(&mut self, latest: &ClusterState) -> Option<Command> {
        let random = &mut self.env.random;
        let id = *partitions_of(latest).choose(random)?;
        let record = latest.partition(id)?;
        let partition_epoch = record.partition_epoch;
        let mut brokers: Vec<BrokerId> = latest.brokers.keys().copied().collect();
        brokers.shuffle(random);
        // A replica with undetected corruption could be among the few that remain.
        let may_shrink = self.nemesis.bit_rot.is_none();
        brokers.truncate(if may_shrink { random.random_range(2..=4) } else { record.replicas.len() });
        Some(match random.random_range(0..5 - u8::from(self.env.settings.transactions)) {
            0 => Command::ReassignPartition {
                partition: id,
                partition_epoch,
                replicas: brokers.into_iter().collect(),
            },
            1 => Command::CancelReassignment { partition: id, partition_epoch },
            2 => Command::MoveLeader { partition: id, partition_epoch, to: brokers.first().copied() },
            choice => {
                let min_isr = random.random_range(1..=3_u8).to_string();
                let durability = if record.durability == Durability::Async { "fsync" } else { "async" };
                let set = BTreeMap::from([match choice {
                    3 => ("min.insync.replicas".to_string(), min_isr),
                    _ => ("durability".to_string(), durability.to_string()),
                }]);
                let partitions = None;
                let assignment = Vec::new();
                let reset = Vec::new();
                Command::AlterTopic { topic: id.topic, partitions, assignment, set, reset }
            }
        })
    }
}
