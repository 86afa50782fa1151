//! Tests the repair of a corrupt replica when the other replicas have no data.

use super::*;
use crate::fixture::{PARTITION, apply, epoch, fence, three_brokers};
use cairn_base::{
    clock::SystemClock,
    ids::{BrokerId, LeaderEpoch},
};
use cairn_disk::OsDisk;
use cairn_metadata::Command;
use cairn_proto::record::{Batch, BatchBuilder, BatchOptions};
use cairn_replication::{AppendWorkers, CommitDriver, Range, RangeRequest, ReplicasOptions, ReplicasSetup};
use std::path::Path;
use tokio::{sync::mpsc, task::JoinSet, time::timeout};

/// A source that has no data and records which broker was contacted.
struct EmptySource(mpsc::UnboundedSender<BrokerId>);

impl RangeSource for EmptySource {
    fn range(&self, broker: BrokerId, _request: RangeRequest) -> Result<Range, String> {
        let _ = self.0.send(broker);
        Err("it has nothing".into())
    }
}

/// Opens broker 1's replicas.
fn open(path: &Path, state: &ClusterState) -> Replicas {
    let setup = ReplicasSetup {
        disk: OsDisk::shared(),
        path: path.to_path_buf(),
        broker: BrokerId(1),
        options: ReplicasOptions::default(),
        clock: SystemClock::shared(),
        driver: CommitDriver::Stepped,
        workers: AppendWorkers::Inline,
    };
    let (replicas, _) = Replicas::open(setup).expect("it opens");
    replicas.set_epoch(epoch(state, 1));
    replicas.apply_image(state);
    replicas
}

/// Opens broker 1's replicas after deleting the only segment of one.
fn open_damaged(path: &Path, state: &ClusterState) -> Replicas {
    let replicas = open(path, state);
    let log = replicas.log(PARTITION).expect("a replica");
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(1000, None, Some(b"a"), &[]).expect("it fits");
    let batch = Batch::parse(builder.finish().expect("a batch")).expect("a batch");
    log.append(&batch, LeaderEpoch(1)).expect("appended");
    replicas.close().expect("closed");
    let segment = path.join(format!("logs/{}/{:020}.log", log.id(), 0));
    OsDisk::shared().remove_file(&segment).expect("removed");
    open(path, state)
}

#[tokio::test(start_paused = true)]
async fn replica_that_rejoins_the_isr_is_tried_immediately() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut state = three_brokers();
    fence(&mut state, 2);
    let replicas = open_damaged(&directory.path().join("data"), &state);
    let (sender, mut requests) = mpsc::unbounded_channel();
    let (images, image_receiver) = watch::channel(Arc::new(state.clone()));
    let mut tasks = JoinSet::new();
    tasks.spawn(
        Repair::new(replicas, Arc::new(EmptySource(sender))).run(image_receiver, CancellationToken::new()),
    );
    let first =
        timeout(Duration::from_secs(60), requests.recv()).await.expect("the first attempt is immediate");
    assert_eq!(first, Some(BrokerId(3)));

    let unfence = Command::UnfenceBroker { broker: BrokerId(2), epoch: epoch(&state, 2) };
    apply(&mut state, &unfence);
    let record = state.partition(PARTITION).expect("there");
    let in_sync = Command::ChangePartition {
        partition: PARTITION,
        broker: BrokerId(1),
        broker_epoch: epoch(&state, 1),
        leader_epoch: record.leader_epoch,
        partition_epoch: record.partition_epoch,
        isr: (1..=3).map(|broker| (BrokerId(broker), epoch(&state, broker))).collect(),
    };
    apply(&mut state, &in_sync);
    images.send_replace(Arc::new(state));
    let requested = async { while requests.recv().await != Some(BrokerId(2)) {} };
    timeout(BACKOFF.delay(0) / 2, requested).await.expect("the attempt precedes the retry delay");
}
