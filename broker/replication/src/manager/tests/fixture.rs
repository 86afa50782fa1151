//! Fixture: one broker whose metadata the test changes directly, and helpers to send it requests.

use super::*;
use cairn_base::levels::FeatureLevel;

pub(super) const BROKER: BrokerId = BrokerId(1);

pub(super) fn replicas(path: &Path) -> (Replicas, RecoveryReport) {
    Replicas::open(ReplicasSetup {
        disk: OsDisk::shared(),
        path: path.join("data"),
        broker: BROKER,
        options: ReplicasOptions::default(),
        clock: SystemClock::shared(),
        driver: CommitDriver::Stepped,
        workers: AppendWorkers::Inline,
    })
    .expect("it opens")
}

/// A metadata state that the test changes directly, and the partitions that apply it.
pub(super) struct Node {
    pub(super) state: ClusterState,
    pub(super) replicas: Replicas,
    incarnations: u128,
}

pub(super) type Responses = Arc<Mutex<Vec<Result<Produced, ProduceError>>>>;

impl Node {
    pub(super) fn start(path: &Path, state: ClusterState) -> Self {
        Self::with(replicas(path).0, state)
    }

    pub(super) fn with(replicas: Replicas, state: ClusterState) -> Self {
        let mut node = Self { state, replicas, incarnations: 0 };
        if node.state.cluster.is_none() {
            node.propose(Command::FormCluster { cluster: ClusterId(Uuid::from_u128(1)) });
            node.state.feature_level = FeatureLevel::LOWEST_SERVING;
        }
        node.register();
        node
    }

    pub(super) fn propose(&mut self, command: Command) {
        let index = self.state.index.next();
        self.state.apply(index, &command).expect("accepted");
    }

    pub(super) fn register(&mut self) {
        let known = self.state.broker(BROKER).cloned();
        self.incarnations += 1;
        self.propose(Command::RegisterBroker(Registration {
            broker: BROKER,
            follows: None,
            incarnation: IncarnationId(Uuid::from_u128(
                self.incarnations + u128::from(self.state.index.get()) * 100,
            )),
            endpoints: Endpoints::default(),
            rack: None,
            directories: vec![DirectoryId(Uuid::from_u128(9))],
            clean_epoch: None,
            disk_epoch: known.and_then(|known| known.disk_epoch),
            boot_id: None,
            suspect_logs: Vec::new(),
            level_max: Some(self.state.feature_level),
        }));
        let epoch = BrokerEpoch(self.state.index.get());
        self.replicas.set_epoch(epoch);
        self.propose(Command::UnfenceBroker { broker: BROKER, epoch });
        self.apply_images();
    }

    /// Applies the image, as a node does, until no commands remain.
    pub(super) fn apply_images(&mut self) {
        for _ in 0..10 {
            let commands = self.replicas.apply_image(&self.state);
            if commands.is_empty() {
                return;
            }
            commands.into_iter().for_each(|command| self.propose(command));
        }
        panic!("the metadata never converges");
    }

    pub(super) fn create(&mut self, number: u128, configs: &[(&str, &str)]) -> TopicPartition {
        let configs = configs.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
        let topic = TopicId(Uuid::from_u128(number));
        self.propose(Command::CreateTopic {
            assignment: Vec::new(),
            topic,
            name: format!("topic-{number}"),
            partitions: 1,
            replication_factor: 1,
            configs,
            internal: false,
        });
        self.apply_images();
        TopicPartition { topic, partition: PartitionIndex(0) }
    }

    pub(super) fn alter(&mut self, partition: TopicPartition, name: &str, value: &str) {
        let set = BTreeMap::from([(name.into(), value.into())]);
        self.propose(Command::AlterTopic {
            assignment: Vec::new(),
            topic: partition.topic,
            partitions: None,
            set,
            reset: Vec::new(),
        });
        self.apply_images();
    }

    pub(super) fn epoch(&self, partition: TopicPartition) -> LeaderEpoch {
        self.state.partition(partition).expect("there").leader_epoch
    }

    pub(super) fn send(&self, request: ProduceRequest) -> Responses {
        let responses = Responses::default();
        let sink = Arc::clone(&responses);
        self.replicas.produce(request, Box::new(move |response| sink.lock().push(response)));
        responses
    }

    pub(super) fn produce(&self, partition: TopicPartition, acks: Acks, batch: Bytes) -> Responses {
        self.send(ProduceRequest { partition, leader_epoch: None, acks, batch })
    }

    pub(super) fn read(&self, partition: TopicPartition, offset: i64) -> Result<Read, FetchError> {
        let offset = Offset(offset);
        let request = ReadRequest {
            partition,
            offset,
            leader_epoch: None,
            last_epoch: None,
            bytes_max: 1 << 20,
            from_follower: false,
            isolation: crate::Isolation::ReadUncommitted,
        };
        self.replicas.read(&request, Residency::MayBlock)
    }

    pub(super) fn sync(&self) {
        while self.replicas.step() {}
    }
}

pub(super) fn batch_of(values: &[&str], producer: Option<(i64, i16, i32)>, timestamp_ms: i64) -> Bytes {
    let mut options = BatchOptions::default();
    if let Some((producer_id, producer_epoch, base_sequence)) = producer {
        options = BatchOptions { producer_id, producer_epoch, base_sequence, ..options };
    }
    let mut builder = BatchBuilder::new(options);
    for value in values {
        builder.append(timestamp_ms, None, Some(value.as_bytes()), &[]).expect("it fits");
    }
    builder.finish().expect("a batch")
}

pub(super) fn batch(values: &[&str]) -> Bytes {
    batch_of(values, None, 1000)
}

pub(super) fn base_offset(responses: &Responses) -> i64 {
    match responses.lock().as_slice() {
        [Ok(produced)] => produced.base_offset.get(),
        other => panic!("{other:?}"),
    }
}

pub(super) fn error(responses: &Responses) -> ProduceError {
    match responses.lock().as_slice() {
        [Err(error)] => error.clone(),
        other => panic!("{other:?}"),
    }
}
