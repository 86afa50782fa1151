//! Tests which pushes may overtake each other while a thread waits for the disk.

use super::*;
use bytes::Bytes;
use cairn_base::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId};
use cairn_replication::stream::{PushedRecords, StreamId};
use std::time::Duration;
use tokio::{sync::mpsc, time::timeout};

/// Builds a push that is identified by `number`.
fn push(number: u64, partition: u32, is_backlog: bool) -> Push {
    let partition =
        TopicPartition { topic: TopicId(uuid::Uuid::nil()), partition: PartitionIndex(partition) };
    Push::Records(PushedRecords {
        probe: 0,
        stream_id: StreamId { partition, leader_epoch: LeaderEpoch(0), number },
        from: Offset(0),
        next_offset: Offset(1),
        batches: Bytes::from_static(b"a batch"),
        arrival: None,
        high_watermark: Offset(is_backlog.into()),
        log_start: Offset(0),
        start_cause: None,
        cleaning: cairn_storage::Cleaning::default(),
    })
}

#[tokio::test]
async fn push_overtakes_the_other_kind_but_never_its_own_partition() {
    for is_backlog in [true, false] {
        let (stall, stalled) = std::sync::mpsc::channel::<()>();
        let stalled = Arc::new(Mutex::new(stalled));
        let (sender, mut applied) = mpsc::unbounded_channel();
        let apply = move |pushes: Vec<Push>| {
            for number in pushes.iter().map(|push| push.stream_id().number) {
                if number == 1 {
                    stalled.lock().recv().expect_err("nothing is sent");
                }
                let on_backlog_thread = thread::current().name() == Some("catch-up-1");
                sender.send((number, on_backlog_thread)).expect("the test listens");
            }
        };
        let appenders = Appenders::start(BrokerId(1), |_| Room::UNLIMITED, apply).expect("threads");
        appenders
            .enqueue(vec![push(1, 0, is_backlog), push(2, 0, !is_backlog), push(3, 1, !is_backlog)])
            .await;
        assert_eq!(timeout(Duration::from_secs(30), applied.recv()).await, Ok(Some((3, !is_backlog))));
        drop(stall);
        appenders.finish().await;
        assert_eq!([applied.try_recv(), applied.try_recv()], [Ok((1, is_backlog)), Ok((2, !is_backlog))]);
    }
}

#[tokio::test]
async fn sparse_topic_overtakes_a_backlog_that_waits_for_the_journal() {
    let mut light = push(1000, 0, false);
    if let Push::Records(records) = &mut light {
        records.stream_id.partition.topic = TopicId(uuid::Uuid::max());
    }
    let heavy = (0..20).map(|number| {
        let mut push = push(number, u32::from(number % 2 == 1), false);
        if let Push::Records(records) = &mut push {
            records.batches = vec![0; 16 << 10].into();
        }
        push
    });
    let (sender, mut applied) = mpsc::unbounded_channel();
    let apply = move |pushes: Vec<Push>| {
        pushes.iter().for_each(|push| sender.send(push.stream_id().number).expect("the test listens"));
    };
    let appenders = Appenders::start(BrokerId(1), |_| Room::JournalFull, apply).expect("threads");
    appenders.enqueue(heavy.chain([light]).collect()).await;
    appenders.finish().await;
    // Each partition's pushes are applied together.
    let expected = [1000].into_iter().chain((0..20).step_by(2)).chain((1..20).step_by(2));
    assert!(std::iter::from_fn(|| applied.try_recv().ok()).eq(expected));
}
