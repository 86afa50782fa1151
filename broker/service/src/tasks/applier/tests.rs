//! Tests when images are published, and a topic's switch to fsync, which completes when every partition has confirmed it.

use super::*;
use cairn_base::{
    clock::SystemClock,
    ids::{BrokerId, ClusterId, DirectoryId, IncarnationId, TopicId},
};
use cairn_disk::{DataDirectory, OsDisk};
use cairn_metadata::{Endpoints, Registration};
use cairn_quorum::{MetadataOptions, MetadataSetup};
use cairn_replication::{AppendWorkers, CommitDriver, ReplicasOptions, ReplicasSetup};
use std::{collections::BTreeMap, path::Path, pin::pin};
use uuid::Uuid;

const BROKER: BrokerId = BrokerId(1);
const TOPIC: TopicId = TopicId(Uuid::from_u128(5));

fn metadata(path: &Path) -> Handle {
    Handle::open(MetadataSetup {
        disk: OsDisk::shared(),
        path: path.join("metadata"),
        options: MetadataOptions::default(),
        clock: SystemClock::shared(),
        driver: CommitDriver::Thread,
        broker: BROKER,
        address: String::new(),
        voters: Vec::new(),
        transport: None,
    })
    .expect("it opens")
}

fn replicas(path: &Path) -> Replicas {
    let setup = ReplicasSetup {
        disk: OsDisk::shared(),
        path: path.join("data"),
        broker: BROKER,
        options: ReplicasOptions::default(),
        clock: SystemClock::shared(),
        driver: CommitDriver::Stepped,
        workers: AppendWorkers::Inline,
    };
    Replicas::open(setup).expect("it opens").0
}

fn registration() -> Registration {
    let id = Uuid::from_u128(1);
    Registration {
        broker: BROKER,
        follows: None,
        incarnation: IncarnationId(id),
        endpoints: Endpoints::default(),
        rack: None,
        directories: vec![DirectoryId(id)],
        clean_epoch: None,
        disk_epoch: None,
        boot_id: None,
        suspect_logs: Vec::new(),
        level_max: None,
    }
}

/// Creates a topic with 30 partitions and async durability, then switches it to fsync.
fn fsync_switch_commands() -> [Command; 2] {
    let durability = |value: &str| BTreeMap::from([("durability".to_string(), value.to_string())]);
    let create = Command::CreateTopic {
        topic: TOPIC,
        name: "t".into(),
        partitions: 30,
        replication_factor: 1,
        assignment: Vec::new(),
        configs: durability("async"),
        internal: false,
    };
    let switch = Command::AlterTopic {
        topic: TOPIC,
        partitions: None,
        assignment: Vec::new(),
        set: durability("fsync"),
        reset: Vec::new(),
    };
    [create, switch]
}

fn unconfirmed(image: &ClusterState) -> usize {
    let partitions = &image.topic(TOPIC).expect("there").partitions;
    partitions.iter().filter(|partition| partition.fsync_unconfirmed.is_some()).count()
}

#[tokio::test]
async fn fsync_confirmations_of_a_topic_are_batched() {
    let directory = tempfile::tempdir().expect("a directory");
    let identity = DirectoryId(Uuid::from_u128(1));
    let data = DataDirectory::open_or_create(OsDisk::shared(), directory.path(), BROKER, identity)
        .expect("it opens");
    let metadata = metadata(directory.path());
    let replicas = replicas(directory.path());
    let form = Command::FormCluster { cluster: ClusterId(Uuid::from_u128(1)) };
    for command in [form, Command::RegisterBroker(registration())] {
        metadata.propose(command).await.expect("accepted");
    }
    let epoch = metadata.image().broker(BROKER).expect("registered").epoch;
    replicas.set_epoch(epoch);
    metadata.propose(Command::UnfenceBroker { broker: BROKER, epoch }).await.expect("accepted");
    for command in fsync_switch_commands() {
        metadata.propose(command).await.expect("accepted");
    }
    let first = metadata.image();
    assert_eq!(unconfirmed(&first), 30);

    let mut images = metadata.watch();
    let mut written = 0;
    let level = LevelRecorder::new(BROKER, epoch, data.level_file());
    let defaults = DefaultsReporter::new(BROKER, epoch, std::collections::BTreeMap::new());
    let mut starting = pin!(Applier::start(metadata.clone(), replicas, level, defaults, first));
    let _started = loop {
        tokio::select! {
            biased;
            changed = images.changed() => {
                changed.expect("it runs");
                written += 1;
            }
            started = &mut starting => break started,
        }
    };
    assert_eq!(unconfirmed(&metadata.image()), 0);
    assert!(written < 10, "confirmations were not batched: {written} images");
    tokio::task::spawn_blocking(move || metadata.close()).await.expect("it ends").expect("closed");
}

const QUIET_ROUND: ApplyRound =
    ApplyRound { is_level_recorded: true, has_commands: false, are_commands_accepted: true };

#[test]
fn image_is_published_once_a_round_commits_no_commands() {
    let mut state = ApplyState::new(Arc::default());
    let images = state.subscribe();
    let committed = ApplyRound { has_commands: true, ..QUIET_ROUND };
    assert!(!state.finish_round(Arc::default(), committed, 0));
    assert!(!images.has_changed().expect("open"));

    assert!(state.finish_round(Arc::default(), ApplyRound { are_commands_accepted: false, ..committed }, 0));
    assert!(images.has_changed().expect("open"));
    assert_eq!(state.retry_delay(), Some(RETRY_INTERVAL));
    assert!(state.finish_round(Arc::default(), ApplyRound { is_level_recorded: false, ..QUIET_ROUND }, 0));
    assert_eq!(state.retry_delay(), Some(RETRY_INTERVAL));
    assert!(state.finish_round(Arc::default(), QUIET_ROUND, 0));
    assert_eq!(state.retry_delay(), None);
}

#[test]
fn retry_of_deferred_partitions_wakes_readers_only_after_progress() {
    let image = Arc::<ClusterState>::default();
    let mut state = ApplyState::new(Arc::clone(&image));
    let mut images = state.subscribe();
    for (deferred, wakes_readers) in [(2, true), (2, false), (1, true), (0, true)] {
        images.mark_unchanged();
        assert!(state.finish_round(Arc::clone(&image), QUIET_ROUND, deferred));
        assert_eq!(images.has_changed().expect("open"), wakes_readers, "{deferred} deferred");
        assert_eq!(state.retry_delay(), (deferred > 0).then_some(DEFERRED_INTERVAL));
        assert_eq!(state.is_due(&image, false), deferred > 0);
    }
}
