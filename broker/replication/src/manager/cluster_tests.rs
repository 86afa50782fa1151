//! The partitions of several brokers, with one metadata state and one clock. The test moves the connection messages
//! itself, so it controls what each broker receives and when.

mod ages;
mod data_loss;
mod delays;
mod deleting;
mod disk_stall;
mod disk_traffic;
mod failover;
mod full_disk;
mod in_sync;
mod linked;
mod proofs;
mod reassignment;
mod repair;
mod replaced_process;
mod replicating;
mod rolled_back;
mod sequences;
mod throttles;
mod tiering;

use super::*;
use crate::{
    Acks, CommitDriver, DeleteRecordsError, Produced, ReplicasOptions,
    stream::{Push, ReplicaReceiver, ReplicaSender, StreamWaker},
};
use crate::{FetchWaker, OffsetQuery, Read, ReadRequest, Residency};
use bytes::Bytes;
use cairn_base::{
    ids::{BrokerEpoch, BrokerId, ClusterId, DirectoryId, IncarnationId, PartitionIndex, TopicId},
    levels::FeatureLevel,
    testing::ManualClock,
};
use cairn_disk::{OsDisk, SharedDisk};
use cairn_metadata::ProposeError;
use cairn_metadata::{Committed, Endpoints, PartitionRecord, Registration};
use cairn_record::{BatchBuilder, BatchOptions};
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// A no-op waker: the test polls every connection.
struct NoopWaker;

impl StreamWaker for NoopWaker {
    fn wake(&self) {}
}

struct Member {
    replicas: Replicas,
    /// By follower.
    senders: BTreeMap<u32, ReplicaSender>,
    /// By leader.
    receivers: BTreeMap<u32, ReplicaReceiver>,
}

struct Cluster {
    state: ClusterState,
    members: BTreeMap<u32, Member>,
    /// Pairs between which no message is delivered.
    disconnected: BTreeSet<(u32, u32)>,
    /// Brokers whose journal does not sync.
    hung: BTreeSet<u32>,
    /// The disk for brokers that start from now on.
    disk: SharedDisk,
    clock: Arc<ManualClock>,
    directory: tempfile::TempDir,
    options: ReplicasOptions,
    incarnations: u128,
    /// Logs that a starting broker reports as suspect.
    suspect: Vec<cairn_base::ids::LogId>,
}

type Responses = Arc<Mutex<Vec<Result<Produced, ProduceError>>>>;

impl Cluster {
    fn start(brokers: u32) -> Self {
        Self::start_with(brokers, ReplicasOptions::default())
    }

    fn start_with(brokers: u32, options: ReplicasOptions) -> Self {
        // These tests disconnect a follower to make it lag. The simulator covers links that time out.
        let options = ReplicasOptions { link_timeout: Duration::from_secs(3_600), ..options };
        let mut cluster = Self {
            state: ClusterState::new(),
            members: BTreeMap::new(),
            disconnected: BTreeSet::new(),
            hung: BTreeSet::new(),
            disk: OsDisk::shared(),
            clock: Arc::new(ManualClock::at(1_700_000_000_000)),
            directory: tempfile::tempdir().expect("a directory"),
            options,
            incarnations: 0,
            suspect: Vec::new(),
        };
        cluster.propose(Command::FormCluster { cluster: ClusterId(Uuid::from_u128(1)) }).expect("formed");
        cluster.state.feature_level = FeatureLevel::LOWEST_SERVING;
        (1..=brokers).for_each(|broker| cluster.boot(broker));
        cluster
    }

    fn propose(&mut self, command: Command) -> Result<Committed, ProposeError> {
        let index = self.state.index.next();
        let outcome = self.state.apply(index, &command)?;
        Ok(Committed { index, outcome })
    }

    /// Starts a broker on its existing directory, registers it and unfences it.
    fn boot(&mut self, broker: u32) {
        let epoch = self.start_fenced(broker);
        self.propose(Command::UnfenceBroker { broker: BrokerId(broker), epoch }).expect("unfenced");
        self.apply_images();
        let others: Vec<u32> = self.members.keys().copied().filter(|other| *other != broker).collect();
        for other in others {
            self.connect(other, broker);
            self.connect(broker, other);
        }
    }

    /// Starts a broker and registers it.
    fn start_fenced(&mut self, broker: u32) -> BrokerEpoch {
        let path = self.directory.path().join(broker.to_string());
        let is_lost = !path.exists();
        let (replicas, _) = Replicas::open(ReplicasSetup {
            disk: Arc::clone(&self.disk),
            path,
            broker: BrokerId(broker),
            options: self.options.clone(),
            clock: Arc::clone(&self.clock) as SharedClock,
            driver: CommitDriver::Stepped,
            workers: AppendWorkers::Inline,
        })
        .expect("it opens");
        replicas.accept_proofs(true);
        self.members
            .insert(broker, Member { replicas, senders: BTreeMap::new(), receivers: BTreeMap::new() });
        let epoch = self.register(broker, is_lost);
        self.member(broker).replicas.set_epoch(epoch);
        epoch
    }

    /// Registers a new incarnation of a broker in the metadata.
    fn register(&mut self, broker: u32, is_lost: bool) -> BrokerEpoch {
        self.incarnations += 1;
        if let Some(epoch) =
            self.state.broker(BrokerId(broker)).filter(|known| !known.fenced).map(|known| known.epoch)
        {
            self.propose(Command::FenceBroker { broker: BrokerId(broker), epoch }).expect("fenced");
        }
        let known = self.state.broker(BrokerId(broker));
        let disk_epoch = known.and_then(|known| known.disk_epoch).filter(|_| !is_lost);
        self.propose(Command::RegisterBroker(Registration {
            broker: BrokerId(broker),
            follows: None,
            incarnation: IncarnationId(Uuid::from_u128(self.incarnations)),
            endpoints: Endpoints::default(),
            rack: None,
            directories: vec![DirectoryId(Uuid::from_u128(u128::from(broker)))],
            clean_epoch: None,
            disk_epoch,
            boot_id: None,
            suspect_logs: self.suspect.clone(),
            level_max: Some(self.state.feature_level),
        }))
        .expect("registered");
        BrokerEpoch(self.state.index.get())
    }

    /// Opens a new connection.
    fn connect(&mut self, leader: u32, follower: u32) {
        let epoch = self.state.broker(BrokerId(follower)).expect("registered").epoch;
        let sender = self.member(leader).replicas.open_sender(BrokerId(follower), epoch, Arc::new(NoopWaker));
        let sender = sender.expect("no later registration");
        let epoch = self.state.broker(BrokerId(leader)).expect("registered").epoch;
        let receiver =
            self.member(follower).replicas.open_receiver(BrokerId(leader), epoch, Arc::new(NoopWaker));
        self.members.get_mut(&leader).expect("there").senders.insert(follower, sender);
        self.members.get_mut(&follower).expect("there").receivers.insert(leader, receiver);
    }

    /// Kills a broker. Whatever its journal has not synced may or may not survive.
    fn kill(&mut self, broker: u32) {
        self.members.remove(&broker).expect("it runs");
        for member in self.members.values_mut() {
            member.senders.remove(&broker);
            member.receivers.remove(&broker);
        }
    }

    fn fence(&mut self, broker: u32) {
        let epoch = self.state.broker(BrokerId(broker)).expect("registered").epoch;
        self.propose(Command::FenceBroker { broker: BrokerId(broker), epoch }).expect("fenced");
        self.apply_images();
    }

    fn unfence(&mut self, broker: u32) {
        let epoch = self.state.broker(BrokerId(broker)).expect("registered").epoch;
        self.propose(Command::UnfenceBroker { broker: BrokerId(broker), epoch }).expect("unfenced");
        self.apply_images();
    }

    fn member(&self, broker: u32) -> &Member {
        self.members.get(&broker).expect("it runs")
    }

    /// Applies the newest image on all brokers until none returns a command.
    fn apply_images(&mut self) {
        for _ in 0..20 {
            let commands: Vec<Command> =
                self.members.values().flat_map(|member| member.replicas.apply_image(&self.state)).collect();
            if commands.is_empty() {
                return;
            }
            for command in commands {
                self.propose(command).expect("accepted");
            }
        }
        panic!("the metadata never converges");
    }

    /// Delivers every connection's pending messages once. Returns whether there were any.
    fn exchange(&self) -> bool {
        let mut moved = false;
        for (leader, member) in &self.members {
            for (follower, sender) in &member.senders {
                let receiver = self.member(*follower).receivers.get(leader).expect("joined");
                if self.disconnected.contains(&(*leader, *follower)) {
                    continue;
                }
                if let Some(report) = receiver.report() {
                    sender.receive(report);
                    moved = true;
                }
                for pushes in [sender.next(1 << 20), sender.next_cold(1 << 20)] {
                    moved |= !pushes.is_empty();
                    receiver.receive(pushes);
                }
            }
        }
        moved
    }

    /// Steps every journal that is not hung. Returns whether any had work.
    fn sync(&self) -> bool {
        let running = self.members.iter().filter(|(broker, _)| !self.hung.contains(broker));
        running.fold(false, |any, (_, member)| member.replicas.step() || any)
    }

    /// Proposes the leaders' ISR changes. Returns whether there were any.
    fn change_isr(&mut self) -> bool {
        let changes: Vec<_> = self
            .members
            .iter()
            .flat_map(|(broker, member)| {
                member.replicas.isr_changes().into_iter().map(|change| (*broker, change))
            })
            .collect();
        for (broker, change) in &changes {
            let response = self.propose(change.command());
            self.member(*broker).replicas.on_isr_response(change, response);
        }
        if !changes.is_empty() {
            self.apply_images();
        }
        !changes.is_empty()
    }

    /// Runs the cluster until it is idle.
    fn run_until_idle(&mut self) {
        for _ in 0..1000 {
            let moved = self.exchange();
            let synced = self.sync();
            if !self.change_isr() && !moved && !synced {
                return;
            }
        }
        panic!("the cluster never becomes idle");
    }

    /// Lets time pass, with a tick every 50 ms.
    fn advance_time(&mut self, duration: Duration) {
        let steps = duration.as_millis() / 50;
        for _ in 0..steps {
            self.clock.advance(Duration::from_millis(50));
            self.members.values().for_each(|member| member.replicas.tick());
            self.run_until_idle();
        }
    }

    fn create(&mut self, number: u128, replicas: u32, configs: &[(&str, &str)]) -> TopicPartition {
        let configs = configs.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
        let topic = TopicId(Uuid::from_u128(number));
        self.propose(Command::CreateTopic {
            assignment: Vec::new(),
            topic,
            name: format!("topic-{number}"),
            partitions: 1,
            replication_factor: replicas,
            configs,
            internal: false,
        })
        .expect("created");
        self.apply_images();
        self.run_until_idle();
        TopicPartition { topic, partition: PartitionIndex(0) }
    }

    fn record(&self, partition: TopicPartition) -> &PartitionRecord {
        self.state.partition(partition).expect("there")
    }

    fn leader(&self, partition: TopicPartition) -> u32 {
        self.record(partition).leader.expect("a leader").get()
    }

    /// Returns the running brokers other than the leader.
    fn followers(&self, partition: TopicPartition) -> Vec<u32> {
        let leader = self.leader(partition);
        self.members.keys().copied().filter(|broker| *broker != leader).collect()
    }

    fn produce(&self, partition: TopicPartition, acks: Acks, batch: Bytes) -> Responses {
        self.produce_to(self.leader(partition), partition, acks, batch)
    }

    fn produce_to(&self, broker: u32, partition: TopicPartition, acks: Acks, batch: Bytes) -> Responses {
        let responses = Responses::default();
        let sink = Arc::clone(&responses);
        let request = ProduceRequest { partition, leader_epoch: None, acks, batch };
        self.member(broker).replicas.produce(request, Box::new(move |response| sink.lock().push(response)));
        responses
    }

    fn status(&self, broker: u32, partition: TopicPartition) -> PartitionStatus {
        self.member(broker).replicas.describe(partition).expect("a replica")
    }

    /// End, durable end and high watermark.
    fn ends(&self, broker: u32, partition: TopicPartition) -> [i64; 3] {
        let status = self.status(broker, partition);
        [status.log_end, status.durable_end, status.high_watermark].map(Offset::get)
    }

    fn read(&self, broker: u32, partition: TopicPartition, offset: i64) -> Result<Read, FetchError> {
        let request = ReadRequest {
            partition,
            offset: Offset(offset),
            leader_epoch: None,
            last_epoch: None,
            bytes_max: 1 << 20,
            from_follower: true,
            isolation: crate::Isolation::ReadUncommitted,
        };
        self.member(broker).replicas.read(&request, Residency::MayBlock)
    }

    /// Returns the raw bytes of the broker's log.
    fn bytes(&self, broker: u32, partition: TopicPartition) -> Vec<u8> {
        let partition = self.member(broker).replicas.inner.table.get(partition).expect("there");
        let log = partition.log.as_ref().expect("a log");
        let mut offset = log.start();
        let mut bytes = Vec::new();
        while offset < log.end() {
            let run = log.read(offset, log.end(), 1 << 20, Residency::MayBlock).expect("readable");
            bytes.extend_from_slice(&run.bytes);
            offset = run.next_offset;
        }
        bytes
    }
}

fn sequenced(values: &[&str], producer: Option<(i64, i16, i32)>) -> Bytes {
    let mut options = BatchOptions::default();
    if let Some((producer_id, producer_epoch, base_sequence)) = producer {
        options = BatchOptions { producer_id, producer_epoch, base_sequence, ..options };
    }
    let mut builder = BatchBuilder::new(options);
    for value in values {
        builder.append(1000, None, Some(value.as_bytes()), &[]).expect("it fits");
    }
    builder.finish().expect("a batch")
}

fn batch(values: &[&str]) -> Bytes {
    sequenced(values, None)
}

fn base_offset(responses: &Responses) -> i64 {
    match responses.lock().as_slice() {
        [Ok(produced)] => produced.base_offset.get(),
        other => panic!("{other:?}"),
    }
}
