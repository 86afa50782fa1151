//! Drives the share groups of one shard with a log in memory.

use super::*;
use crate::retention::Retention;
use crate::share::{
    Catalog, Opened, ShareError, ShareHeartbeat, ShareUpdate, Start, StateError, Token, delivery::Snapshot,
};
use cairn_base::ids::{LeaderEpoch, MetadataIndex, Offset, PartitionIndex, TopicId};
use cairn_metadata::group_config::ShareSettings;
use uuid::Uuid;

const GROUP: &str = "workers";
const JOBS: TopicId = TopicId(Uuid::from_u128(1));
const PARTITION: TopicPartition = TopicPartition { topic: JOBS, partition: PartitionIndex(0) };
const SESSION: Duration = Duration::from_secs(45);

struct Fixture {
    groups: ShareGroups,
    log: Vec<Record>,
    now: Monotonic,
    /// The partition count of the topic `jobs`, which is also the metadata's version.
    partitions: u32,
    settings: ShareSettings,
    tokens: u64,
}

impl Fixture {
    fn new(partitions: u32) -> Self {
        let groups = ShareGroups::new(GroupOptions::default());
        let settings = ShareSettings::default();
        Self { groups, log: Vec::new(), now: Monotonic::default(), partitions, settings, tokens: 0 }
    }

    fn commit(&mut self, writes: impl IntoIterator<Item = ShareWrite>) {
        for write in writes {
            self.log.extend(write.encode());
            self.groups.on_written(write, true);
        }
    }

    /// Replaces the groups with those that a new coordinator loads from the compacted log.
    fn fail_over(&mut self) {
        self.groups = ShareGroups::new(GroupOptions::default());
        for (position, Record { key, value }) in self.log.iter().enumerate() {
            if value.is_some() && self.log[position + 1..].iter().all(|later| later.key != key) {
                let (group, record) = ShareRecord::decode(key, value.as_ref()).unwrap().unwrap();
                self.groups.replay(group, record);
            }
        }
        self.groups.finish_replay(self.now, |_| SESSION);
    }

    fn submit(
        &mut self,
        beat: &ShareHeartbeat,
    ) -> Result<(ShareUpdate, Option<ShareWrite>), CoordinatorError> {
        let partitions = self.partitions;
        let lookup = |name: &str| (name == "jobs").then_some((JOBS, partitions));
        let catalog =
            Catalog { index: MetadataIndex(partitions.into()), lookup: &lookup, settings: &self.settings };
        self.groups.heartbeat(GROUP, beat, &catalog, self.now)
    }

    /// Returns the member's epoch, and its partitions if they were sent.
    fn heartbeat(&mut self, id: &str, epoch: i32) -> Result<(i32, Option<Vec<u32>>), CoordinatorError> {
        let (update, write) = self.submit(&beat(id, epoch))?;
        self.commit(write);
        let indexes = |all: BTreeSet<TopicPartition>| all.iter().map(|one| one.partition.get()).collect();
        Ok((update.epoch, update.assigned.map(indexes)))
    }

    fn begin_open(&mut self, leader_epoch: i32, start: i64) -> Result<(Opened, ShareWrite), StateError> {
        self.tokens += 1;
        self.groups.open(GROUP, PARTITION, LeaderEpoch(leader_epoch), Offset(start), Token(self.tokens))
    }

    /// Returns the token and the start offset.
    fn open(&mut self, leader_epoch: i32, start: i64) -> Result<(Token, i64), StateError> {
        let (opened, write) = self.begin_open(leader_epoch, start)?;
        self.commit([write]);
        Ok((opened.token, opened.snapshot.start().get()))
    }

    fn begin_write(&mut self, token: Token, sequence: u64, start: i64) -> Result<ShareWrite, StateError> {
        let snapshot = Arc::new(Snapshot { dead: 3, ..Snapshot::at(Offset(start)) });
        Ok(self.groups.write(GROUP, PARTITION, token, sequence, Some(snapshot))?.unwrap())
    }

    fn write(&mut self, token: Token, sequence: u64, start: i64) -> Result<(), StateError> {
        self.begin_write(token, sequence, start).map(|write| self.commit([write]))
    }

    fn is_current(&mut self, token: Token) -> bool {
        self.groups.write(GROUP, PARTITION, token, 0, None).is_ok_and(|write| write.is_none())
    }

    fn states(&self) -> Option<BTreeMap<TopicPartition, Arc<Snapshot>>> {
        self.groups.summary(GROUP)?.queue.map(BTreeMap::from_iter)
    }

    fn durable(&self) -> Option<Arc<Snapshot>> {
        self.states()?.remove(&PARTITION)
    }

    fn start(&self) -> Option<i64> {
        Some(self.durable()?.start().get())
    }
}

fn beat(id: &str, epoch: i32) -> ShareHeartbeat {
    let topics = (epoch == ShareHeartbeat::JOIN).then(|| ["jobs".to_owned(), "missing".to_owned()].into());
    ShareHeartbeat { member_id: id.into(), epoch, topics, ..ShareHeartbeat::default() }
}

#[test]
fn members_share_all_partitions_and_get_each_change_until_they_echo_its_epoch() {
    let mut shard = Fixture::new(2);
    assert_eq!(shard.heartbeat("a", 0), Ok((1, Some(vec![0, 1]))));
    assert_eq!(shard.heartbeat("a", 1), Ok((1, None)));
    let (update, _) = shard.submit(&ShareHeartbeat { needs_assignment: true, ..beat("a", 1) }).unwrap();
    assert_eq!((update.epoch, update.assigned.map(|assigned| assigned.len())), (1, Some(2)));
    assert_eq!(shard.heartbeat("b", 0), Ok((2, Some(vec![0, 1]))));
    let records = shard.log.len();
    assert_eq!(shard.heartbeat("b", 0), Ok((2, Some(vec![0, 1]))));
    assert_eq!(shard.log.len(), records, "a repeated join writes nothing");
    shard.partitions = 3;
    for _lost_response in 0..2 {
        assert_eq!(shard.heartbeat("a", 1), Ok((3, Some(vec![0, 1, 2]))));
    }
    assert_eq!(shard.heartbeat("a", 4), Err(ShareError::FencedEpoch.into()));
    assert_eq!(shard.heartbeat("b", -1), Ok((-1, None)));
    assert_eq!(shard.heartbeat("b", 2), Err(ShareError::UnknownMember.into()));
}

#[test]
fn rejected_heartbeat_creates_no_group() {
    let mut shard = Fixture::new(1);
    let topics =
        |names: Vec<String>| ShareHeartbeat { topics: Some(names.into_iter().collect()), ..beat("a", 0) };
    let many = (0..1001).map(|number| number.to_string()).collect();
    shard.settings.dead_letter_topic = Some("dead".into());
    for invalid in [
        beat("", 0),
        beat(&"a".repeat(1025), 0),
        beat("a", -2),
        topics(Vec::new()),
        topics(many),
        topics(vec!["t".repeat(250)]),
        topics(vec!["dead".into()]),
    ] {
        assert!(matches!(shard.submit(&invalid), Err(CoordinatorError::Share(ShareError::Invalid(_)))));
    }
    for epoch in [-1, 1] {
        assert_eq!(shard.heartbeat("a", epoch), Err(ShareError::UnknownMember.into()));
    }
    assert!(!shard.groups.contains(GROUP));
    shard.groups.options.members_max = 1;
    assert!(shard.heartbeat("a", 0).is_ok());
    assert_eq!(shard.heartbeat("b", 0), Err(ShareError::Full { max: 1 }.into()));
}

#[test]
fn large_topic_is_spread_evenly_and_each_partition_has_two_members() {
    for (partitions, members, each) in [(64, 9, 64), (65, 1, 65), (65, 7, 64), (1000, 7, 286), (200, 300, 64)]
    {
        let mut shard = Fixture::new(partitions);
        let mut readers = vec![0; usize::try_from(partitions).unwrap()];
        for round in 0..2 {
            for member in 0..members {
                let assigned = shard.heartbeat(&member.to_string(), 0).unwrap().1.unwrap();
                if round == 1 {
                    assert_eq!(assigned.len(), each);
                    assigned.iter().for_each(|index| readers[usize::try_from(*index).unwrap()] += 1);
                }
            }
        }
        let fewest = *readers.iter().min().unwrap();
        let most = *readers.iter().max().unwrap();
        assert!(
            fewest >= members.min(2) && most - fewest <= 2,
            "{partitions} partitions: {fewest} to {most}"
        );
    }
}

#[test]
fn members_survive_a_failover_and_expire_but_their_group_stays() {
    let mut shard = Fixture::new(1);
    for id in ["a", "b", "gone"] {
        shard.heartbeat(id, 0).unwrap();
    }
    shard.heartbeat("gone", -1).unwrap();
    shard.fail_over();
    assert_eq!(shard.heartbeat("gone", 3), Err(ShareError::UnknownMember.into()));
    shard.now = Monotonic(SESSION / 2);
    assert_eq!(shard.heartbeat("a", 4), Ok((5, Some(vec![0]))), "the topics may have changed");
    for (time, members) in [(SESSION, 1), (SESSION * 2, 0)] {
        let writes = shard.groups.tick(Monotonic(time));
        shard.commit(writes);
        assert_eq!(shard.groups.summary(GROUP).unwrap().members, members);
    }
    assert_eq!(shard.groups.next_deadline(), None);
    shard.fail_over();
    assert_eq!(shard.groups.describe(GROUP, &|_| None).unwrap().state, "Empty");
}

#[test]
fn next_heartbeat_repeats_a_failed_write() {
    let mut shard = Fixture::new(1);
    let (_, write) = shard.submit(&beat("a", 0)).unwrap();
    shard.groups.on_written(write.unwrap(), false);
    assert_eq!(shard.heartbeat("a", 0), Ok((1, Some(vec![0]))));
    shard.fail_over();
    assert!(shard.heartbeat("a", 1).is_ok());
}

#[test]
fn open_fences_earlier_tokens_and_epochs_across_a_failover() {
    let mut shard = Fixture::new(1);
    let (first, start) = shard.open(2, 10).unwrap();
    assert_eq!(start, 10);
    shard.write(first, 2, 12).unwrap();
    shard.fail_over();
    for old in [1, 2] {
        assert_eq!(shard.write(first, old, 11), Err(StateError::Fenced));
    }
    assert_eq!(shard.open(1, 0), Err(StateError::Fenced));
    shard.write(first, 3, 13).unwrap();
    let (second, start) = shard.open(2, 99).unwrap();
    assert_eq!(start, 13, "only the first open sets the start");
    assert_eq!(shard.write(first, 4, 14), Err(StateError::Fenced));
    assert!(!shard.is_current(first) && shard.is_current(second));
    shard.write(second, 1, 15).unwrap();
    assert_eq!(shard.start(), Some(15));
}

#[test]
fn open_includes_a_write_in_flight_and_failed_writes_leave_no_trace() {
    let mut shard = Fixture::new(1);
    let (_, failed) = shard.begin_open(1, 5).unwrap();
    shard.groups.on_written(failed, false);
    assert!(!shard.groups.contains(GROUP));

    let (token, _) = shard.open(1, 0).unwrap();
    let write = shard.begin_write(token, 1, 7).unwrap();
    let (opened, open) = shard.begin_open(2, 0).unwrap();
    assert_eq!((opened.snapshot.start(), shard.start()), (Offset(7), Some(0)));
    assert!(!shard.is_current(token));
    shard.commit([write]);
    shard.groups.on_written(open, false);
    assert_eq!(shard.start(), Some(7));
    assert!(shard.is_current(token) && !shard.is_current(opened.token));
}

#[test]
fn reset_needs_an_empty_group_voids_the_token_and_keeps_the_totals() {
    let mut shard = Fixture::new(1);
    let offsets = [(PARTITION, Offset(4))].into();
    let topics = [JOBS].into();
    let (token, _) = shard.open(3, 0).unwrap();
    shard.write(token, 1, 9).unwrap();
    shard.heartbeat("a", 0).unwrap();
    let not_empty = Some(DeleteGroupError::NotEmpty.into());
    assert_eq!(shard.groups.reset(GROUP, &offsets, &[]).err(), not_empty);
    assert_eq!(shard.groups.delete_topics(GROUP, &topics).err(), not_empty);
    assert_eq!(shard.groups.delete(GROUP).err(), not_empty);
    shard.heartbeat("a", -1).unwrap();
    let write = shard.groups.reset(GROUP, &offsets, &[]).unwrap();
    shard.commit([write]);
    shard.fail_over();
    assert_eq!(shard.write(token, 2, 10), Err(StateError::Fenced));
    assert_eq!(shard.open(2, 0), Err(StateError::Fenced));
    assert_eq!((shard.start(), shard.durable().unwrap().dead), (Some(4), 3));

    let (found, writes) = shard.groups.delete_topics(GROUP, &topics).unwrap();
    shard.commit(writes);
    shard.fail_over();
    assert_eq!((found, shard.states()), (topics, Some(BTreeMap::new())));
}

#[test]
fn open_does_not_store_a_reset_that_is_rejected_later() {
    let mut shard = Fixture::new(1);
    shard.open(1, 0).unwrap();
    let reset = shard.groups.reset(GROUP, &[(PARTITION, Offset(4))].into(), &[]).unwrap();
    assert!(matches!(shard.open(2, 0), Err(StateError::Unavailable(_))));
    shard.groups.on_written(reset, false);
    shard.open(2, 0).unwrap();
    assert_eq!(shard.start(), Some(0));
}

#[test]
fn deletion_blocks_new_state_until_it_ends_and_can_be_repeated() {
    let mut shard = Fixture::new(1);
    let partition = |index| (TopicPartition { topic: JOBS, partition: PartitionIndex(index) }, Offset(1));
    let write = shard.groups.reset(GROUP, &(0..1001).map(partition).collect(), &[]).unwrap();
    shard.commit([write]);
    let mut writes = shard.groups.delete(GROUP).unwrap();
    assert!(matches!(shard.open(1, 0), Err(StateError::Unavailable(_))));
    assert!(matches!(shard.heartbeat("a", 0), Err(CoordinatorError::NotAvailable(_))));
    shard.groups.on_written(writes.remove(1), false);
    shard.commit(writes);
    shard.fail_over();
    assert_eq!(shard.states().unwrap().len(), 1);
    let writes = shard.groups.delete(GROUP).unwrap();
    shard.commit(writes);
    assert_eq!(shard.groups.delete(GROUP).err(), Some(DeleteGroupError::NotFound.into()));
    shard.fail_over();
    assert!(!shard.groups.contains(GROUP));
}

#[test]
fn only_states_of_deleted_topics_are_removed() {
    let mut shard = Fixture::new(1);
    let deleted = TopicPartition { topic: TopicId(Uuid::from_u128(2)), ..PARTITION };
    let write =
        shard.groups.reset(GROUP, &[(PARTITION, Offset(1)), (deleted, Offset(1))].into(), &[]).unwrap();
    shard.commit([write]);
    let writes = shard.groups.delete_orphans(GROUP, |topic| topic == JOBS);
    shard.commit(writes);
    shard.fail_over();
    assert_eq!(Vec::from_iter(shard.states().unwrap().into_keys()), [PARTITION]);
}

impl Fixture {
    fn begin_start(&mut self, offset: i64, is_complete: bool) -> Option<ShareWrite> {
        let start = Start { offset: Offset(offset), leader_epoch: Some(LeaderEpoch(1)) };
        self.groups.start(GROUP, JOBS, "jobs", &[(PARTITION.partition, start)].into(), is_complete).unwrap()
    }

    fn unstarted(&self) -> Vec<u32> {
        let partitions = self.groups.partitions_to_start(GROUP, JOBS, "jobs", self.partitions);
        partitions.into_iter().map(PartitionIndex::get).collect()
    }
}

#[test]
fn first_start_wins_and_a_deletion_forgets_it() {
    let mut shard = Fixture::new(2);
    let failed = shard.begin_start(5, false).unwrap();
    assert_eq!(shard.unstarted(), [0, 1], "the first start is not durable");
    let second = shard.begin_start(9, false);
    shard.groups.on_written(failed, false);
    shard.commit(second);
    assert_eq!((shard.start(), shard.unstarted()), (Some(5), vec![1]));

    let complete = shard.begin_start(11, true);
    assert!(!shard.groups.is_started(GROUP, JOBS));
    shard.commit(complete);
    shard.fail_over();
    shard.partitions = 3;
    assert!(shard.groups.is_started(GROUP, JOBS) && shard.begin_start(12, true).is_none());
    assert_eq!((shard.start(), shard.unstarted()), (Some(5), vec![]));

    let writes = shard.groups.delete(GROUP).unwrap();
    shard.commit(writes);
    shard.fail_over();
    assert!(!shard.groups.contains(GROUP));
    assert_eq!(shard.unstarted(), [0, 1, 2]);
}

#[test]
fn settings_choose_no_start_in_a_topic_that_was_opened_or_subscribed_to() {
    let mut opened = Fixture::new(2);
    let write = opened.groups.reset(GROUP, &[(PARTITION, Offset(4))].into(), &[]).unwrap();
    opened.commit([write]);
    assert_eq!(opened.unstarted(), [1]);
    opened.open(1, 0).unwrap();
    assert!(opened.unstarted().is_empty());

    let mut subscribed = Fixture::new(2);
    subscribed.heartbeat("a", 0).unwrap();
    assert!(subscribed.begin_start(7, false).is_none());
    let write = subscribed.groups.start_subscribed(GROUP);
    subscribed.commit(write);
    subscribed.heartbeat("a", -1).unwrap();
    subscribed.fail_over();
    assert!(subscribed.unstarted().is_empty());
}

#[test]
fn group_expires_only_without_members_and_topics() {
    let mut shard = Fixture::new(1);
    let remains = |shard: &mut Fixture, now_ms: i64| {
        let retention =
            Retention { duration: Duration::from_secs(7), now_ms, age_ms: &|since_ms| now_ms - since_ms };
        let writes = shard.groups.delete_if_unused(GROUP, &retention);
        shard.commit(writes);
        shard.groups.memory_bytes(GROUP) > 0
    };
    shard.heartbeat("a", ShareHeartbeat::JOIN).unwrap();
    assert!(remains(&mut shard, 0) && remains(&mut shard, 10_000), "it has a member");
    shard.open(1, 5).unwrap();
    shard.heartbeat("a", ShareHeartbeat::LEAVE).unwrap();
    assert!(remains(&mut shard, 10_000) && remains(&mut shard, 20_000), "it has a position");
    let writes = shard.groups.delete_orphans(GROUP, |_| false);
    shard.commit(writes);
    assert!(remains(&mut shard, 20_000));
    assert!(!remains(&mut shard, 21_000));
}
