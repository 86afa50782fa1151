//! Leaders whose logs lack what the remote store holds.

use super::*;
use cairn_base::ids::{LeaderEpoch, ProducerId};
use cairn_metadata::{RestoreSource, RestoreStep, RestoredPartition, RestoredTopic, TierKind};
use cairn_record::Batch;

#[test]
fn short_or_diverged_leader_serves_nothing_until_it_continues_the_tiered_prefix() {
    for stale_batches in [0, 5] {
        let mut cluster = Cluster::start(2);
        let partition = cluster.create_tiered(SHORT_LOCAL);
        let stale = cluster.leader(partition);
        let other = cluster.followers(partition)[0];
        cluster.write_sequences(partition, 0..1);
        let stale_epoch = cluster.record(partition).leader_epoch;
        (0..stale_batches).for_each(|_| drop(cluster.produce(partition, Acks::Leader, batch(&["stale"]))));
        while cluster.sync() {}
        cluster.kill(stale);
        cluster.fence(stale);
        cluster.write_sequences(partition, 1..3);
        let uploaded = cluster.upload(partition);
        cluster.write_sequences(partition, 3..5);
        cluster.kill(other);
        cluster.fence(other);
        cluster.boot(stale);
        let partition_epoch = cluster.record(partition).partition_epoch;
        let replica = BrokerId(stale);
        cluster.commit(Command::ElectUnclean { partition, partition_epoch, replica, accept_data_loss: true });
        cluster.boot(other);
        cluster.run_until_idle();

        let rejected = cluster.produce(partition, Acks::Leader, batch(&["early"]));
        assert!(matches!(rejected.lock().as_slice(), [Err(ProduceError::Offline(_))]));
        assert!(matches!(cluster.read(stale, partition, 0), Err(FetchError::Remote(_))));
        let leader = cluster.leading(partition);
        let epoch = cluster.record(partition).leader_epoch;
        assert_eq!(leader.pending_resets(), [(partition, epoch)]);
        assert!(leader.reset_to_tier(partition, epoch, Offset(2), None).is_err(), "another pointer's end");
        leader.reset_to_tier(partition, epoch, uploaded.end, Some(uploaded.producers)).expect("reset");

        // The first is the retry of a tiered batch.
        cluster.write_sequences(partition, 2..4);
        cluster.advance_time(Duration::from_secs(1));
        assert_eq!(cluster.starts(other, partition), [0, 0], "the follower waits for a proof");
        cluster.maintain_with_proofs(other);
        cluster.advance_time(Duration::from_secs(3));
        assert_eq!([stale, other].map(|broker| cluster.starts(broker, partition)), [[0, 3]; 2]);
        assert_eq!(cluster.bytes(other, partition), cluster.bytes(stale, partition));
        assert_eq!(cluster.record(partition).isr.len(), 2);

        // A consumer of the stale records continues at exactly the local start.
        let continue_after = |cluster: &Cluster, last_epoch| {
            let request = ReadRequest {
                partition,
                offset: Offset(3),
                leader_epoch: None,
                last_epoch: Some(last_epoch),
                bytes_max: 1,
                from_follower: false,
                isolation: crate::Isolation::ReadUncommitted,
            };
            cluster.leading(partition).read(&request, Residency::MayBlock)
        };
        assert!(continue_after(&cluster, uploaded.epochs.last().expect("an epoch").0).is_ok());
        assert!(matches!(continue_after(&cluster, stale_epoch), Err(FetchError::Truncated { .. })));
        cluster.upload(partition);
        cluster.apply_images();
        assert!(matches!(continue_after(&cluster, stale_epoch), Err(FetchError::Tiered)));
    }
}

/// Restores a compacted partition whose backup has offsets 10 to 21.
fn begin_restore(cluster: &mut Cluster) -> TopicPartition {
    let source = ClusterId(Uuid::from_u128(2));
    let id = TopicId(Uuid::from_u128(5));
    cluster.add_store();
    cluster.commit(Command::Restore(RestoreStep::Begin(RestoreSource {
        schema_ids: Default::default(),
        cluster: source,
        backup: "backup".into(),
        accept_loss: false,
        ancestors: BTreeSet::new(),
        next_producer: ProducerId(0),
        super_users: BTreeSet::new(),
        cleanups: BTreeMap::new(),
    })));
    let pointer = Some(TierPointer {
        kind: TierKind::Backup,
        manifest: Some(ObjectId { epoch: LeaderEpoch(1), sequence: 1, cluster: source }),
        start: Offset(10),
        end: Offset(21),
        last_epoch: Some(LeaderEpoch(1)),
        bytes: 1,
        oldest_timestamp_ms: None,
        newest_timestamp_ms: None,
    });
    let configs = [("remote.storage.enable", "true"), ("cleanup.policy", "compact")];
    cluster.commit(Command::Restore(RestoreStep::Topic(RestoredTopic {
        id,
        name: "restored".into(),
        internal: false,
        replication_factor: 2,
        configs: configs.into_iter().map(|(name, value)| (name.to_string(), value.to_string())).collect(),
        link: None,
        first_partition: 0,
        partitions: vec![RestoredPartition { leader_epoch: LeaderEpoch(100), pointer }],
    })));
    cluster.commit(Command::Restore(RestoreStep::End));
    TopicPartition { topic: id, partition: PartitionIndex(0) }
}

#[test]
fn restored_batches_keep_their_offsets_on_every_replica_and_stay_hidden_until_complete() {
    let mut cluster = Cluster::start(2);
    let partition = begin_restore(&mut cluster);
    let epoch = cluster.record(partition).leader_epoch;
    let at = |offset| {
        let stamped = Batch::parse(batch(&["a"])).expect("a batch").stamp(offset, epoch.get(), None);
        let parts: [&[u8]; 2] = [stamped.header_bytes(), stamped.body()];
        Batch::parse(parts.concat().into()).expect("a batch")
    };
    cluster.leading(partition).append_restored(partition, epoch, &[at(12), at(20)], None).expect("appended");
    cluster.advance_time(Duration::from_millis(100));
    for broker in [1, 2] {
        assert_eq!((cluster.starts(broker, partition), cluster.ends(broker, partition)), ([10; 2], [21; 3]));
        assert!(matches!(cluster.read(broker, partition, 10), Err(FetchError::Remote(_))));
    }
    cluster.commit(Command::Restore(RestoreStep::Downloaded(vec![(partition, epoch)])));
    for broker in [1, 2] {
        assert_eq!(cluster.read(broker, partition, 10).expect("readable").next_offset, Offset(21));
    }
    assert!(cluster.leading(partition).append_restored(partition, epoch, &[at(30)], None).is_err());
}
