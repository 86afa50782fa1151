//! Creates the linked topic and its clients, writes to the source, and promotes the topic.

use super::{Importer, LINK, LinkOracle, Reader, group::Group, oracle::Stage, source::Source};
use crate::simulator::{
    clients::Client,
    event::Event,
    producer::Producer,
    settings::Settings,
    world::{World, partitions_of},
};
use anyhow::{Context as _, Result};
use cairn_base::ids::TopicPartition;
use cairn_metadata::{ClusterState, Command};
use cairn_replication::Isolation;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use std::time::Duration;

/// How often one of the operator's steps before the promotion fills disks.
const FULL_DISK_PROBABILITY: f64 = 0.05;

impl Settings {
    /// Makes a run short, because its interesting part ends soon after the promotion.
    pub(in crate::simulator) fn prepare_link(&mut self, random: &mut ChaCha8Rng) {
        self.topics = 1;
        self.batches = 8;
        self.fault_phase = Duration::from_secs(random.random_range(8..=11));
        self.level_held_until = Duration::ZERO;
        self.start_ms_max = self.start_ms_max.min(1_000);
        if self.unclean_election {
            self.brokers = 3;
        }
    }
}

impl World {
    /// Takes the operator's next step.
    pub(in crate::simulator) fn operate_link(&mut self) -> Result<()> {
        let latest = self.env.quorum.latest();
        let Some(partition) = partitions_of(&latest).pop() else {
            if let Some(command) = self.new_linked_topic(&latest) {
                self.propose_as_operator(command);
            }
            return Ok(());
        };
        if self.served.insert(partition) {
            self.start_link(partition);
        }
        let now = self.env.now();
        let link = self.env.oracle.partition(partition).link.as_mut().context("no link")?;
        if link.promoted_epoch.is_some() {
            return Ok(());
        }
        if let Stage::Copying { until } = link.stage {
            link.source.step(&mut self.env.random)?;
            link.group.consume(link.source.stable());
            if now >= until && self.env.random.random_bool(0.5) {
                link.counts.forced += 1;
                link.stage = Stage::Promoting;
            } else if now >= until {
                link.source.end_transactions()?;
                link.stage = Stage::Draining;
            }
        }
        if link.stage == Stage::Promoting {
            self.propose_as_operator(Command::PromoteTopic { topic: partition.topic, link: LINK.to_owned() });
        }
        self.fill_disks();
        Ok(())
    }

    /// The topic's name and settings keep the operator of tiering from deleting it, or from turning tiering off. Only the source
    /// moves its log start.
    fn new_linked_topic(&mut self, latest: &ClusterState) -> Option<Command> {
        let mut create = self.new_topic(latest, 0.0)?;
        if let Command::CreateTopic { name, configs, .. } = &mut create {
            *name = "linked".into();
            configs.insert("retention.ms".into(), "-1".into());
            configs.remove("retention.bytes");
            configs.remove("remote.log.delete.on.disable");
        }
        Some(Command::CreateLinkedTopic { link: LINK.to_owned(), create: Box::new(create) })
    }

    /// Creates the source and the clients.
    fn start_link(&mut self, partition: TopicPartition) {
        let env = &mut self.env;
        // With a scripted loss, the promotion may come before it, during the election, or after it.
        let copy_ms = if env.settings.unclean_election { 3_000..18_000 } else { 1_500..7_000 };
        let cutover_at = env.now() + Duration::from_millis(env.random.random_range(copy_ms));
        let source = Source::new(&mut env.random);
        let link = LinkOracle::new(source, Group::new(&env.random), cutover_at);
        env.oracle.partition(partition).link = Some(link);
        // The producers' numbers give them ids that the source uses too.
        self.clients = vec![
            Client::Producer(Producer::new(0, partition, env)),
            Client::Producer(Producer::new(1, partition, env)),
            Client::Importer(Importer::new(2, partition)),
            Client::Importer(Importer::new(3, partition)),
            Client::Reader(Reader::new(4, partition, Isolation::ReadUncommitted)),
            Client::Reader(Reader::new(5, partition, Isolation::ReadCommitted)),
        ];
        for client in 0..self.clients.len() {
            env.schedule_start(Event::Client(client));
        }
    }

    /// Sometimes leaves no free space on most disks. The random faults leave more than this small workload needs.
    fn fill_disks(&mut self) {
        if self.nemesis.is_over() || self.is_scripted() || !self.env.random.random_bool(FULL_DISK_PROBABILITY)
        {
            return;
        }
        for machine in self.machines.values_mut() {
            if self.env.random.random_bool(0.7) {
                self.env.log(format_args!("fault: the disk of b{} is full", machine.id));
                machine.fill_disk(0);
            }
        }
    }
}
