//! A fixture for members of Kafka's protocols, and builders of their requests.

mod classic;
mod consumer;

use super::{super::*, REBALANCE, SESSION, at, cluster, topic};
use crate::{
    group::{
        Assignor, DescribedMember, Description, GroupKind, JoinRequest, Member, MemberIdentity, SyncRequest,
    },
    groups::MemberRef,
    native_record::{decode_native, encode_native},
    subscription::{encode_assignment, encode_subscription},
};
use bytes::Bytes;
use cairn_base::ids::PartitionIndex;

/// Partitions of topic `t`.
pub(super) fn partitions(indexes: &[u32]) -> BTreeSet<TopicPartition> {
    indexes
        .iter()
        .map(|index| TopicPartition { topic: topic(1), partition: PartitionIndex(*index) })
        .collect()
}

pub(super) fn names(topics: &[&str]) -> BTreeSet<String> {
    topics.iter().map(ToString::to_string).collect()
}

/// The first heartbeat of a subscriber of `t`.
pub(super) fn join(id: &str) -> ConsumerHeartbeat {
    let topics = Some(names(&["t"]));
    let owned = Some(BTreeSet::new());
    ConsumerHeartbeat { rebalance_timeout: Some(REBALANCE), topics, owned, ..echo(id, 0) }
}

/// A heartbeat that reports no change.
pub(super) fn echo(id: &str, epoch: i32) -> ConsumerHeartbeat {
    ConsumerHeartbeat { member_id: id.into(), epoch, ..ConsumerHeartbeat::default() }
}

pub(super) fn sender(id: &str, generation: i32) -> MemberRef {
    MemberRef { member_id: id.into(), instance_id: None, generation }
}

/// Encodes a classic assignment. Topic 1 is `t` and topic 2 is `u`.
pub(super) fn assignment(partitions: &BTreeSet<TopicPartition>) -> Bytes {
    let mut topics: BTreeMap<&str, Vec<u32>> = BTreeMap::new();
    for partition in partitions {
        let name = if partition.topic == topic(1) { "t" } else { "u" };
        topics.entry(name).or_default().push(partition.partition.get());
    }
    encode_assignment(&topics)
}

/// Encodes version 1 of a classic subscription.
fn subscription(topics: &[&str], owned: &BTreeSet<TopicPartition>) -> Vec<Assignor> {
    let owned = assignment(owned);
    let metadata = [&[0, 1], &encode_subscription(&names(topics))[2..], &owned[2..owned.len() - 4]].concat();
    vec![Assignor { name: "sticky".into(), metadata: metadata.into() }]
}

pub(super) fn join_request(id: &str, topics: &[&str], owned: &BTreeSet<TopicPartition>) -> JoinRequest {
    JoinRequest {
        waiter: Waiter(0),
        member_id: id.into(),
        new_member_id: "new".into(),
        instance_id: None,
        client_id: "client".into(),
        client_host: String::new(),
        session_timeout: SESSION,
        rebalance_timeout: REBALANCE,
        protocol_type: "consumer".into(),
        assignors: subscription(topics, owned),
        requires_member_id: true,
        may_skip_assignment: false,
    }
}

pub(super) fn sync_request(id: &str, generation: i32) -> SyncRequest {
    SyncRequest {
        waiter: Waiter(0),
        member_id: id.into(),
        instance_id: None,
        generation,
        protocol_type: Some("consumer".into()),
        protocol: Some("sticky".into()),
        assignments: Vec::new(),
    }
}

/// A member of a classic group that joined with `owned` and received `assignment`.
pub(super) fn classic_member(
    id: &str,
    topics: &[&str],
    owned: &BTreeSet<TopicPartition>,
    assignment: Bytes,
) -> DescribedMember {
    let identity =
        MemberIdentity { instance_id: None, client_id: "client".into(), client_host: String::new() };
    let member =
        Member::restored(identity, SESSION, REBALANCE, subscription(topics, owned), assignment, at(0));
    DescribedMember { id: id.into(), member }
}

/// A stable classic group in generation 7.
pub(super) fn classic_group(members: Vec<DescribedMember>) -> Description {
    let protocol_type = Some("consumer".into());
    let protocol = Some("sticky".into());
    Description {
        kind: GroupKind::Classic,
        state: "Stable",
        generation: 7,
        protocol_type,
        protocol,
        leader: None,
        members,
    }
}

/// A group whose writes succeed immediately. Topics `t` and `u` have four partitions each.
struct Fixture {
    group: NativeGroup,
    now: Monotonic,
    topics: BTreeMap<&'static str, (TopicId, u32)>,
    record: Bytes,
}

impl Fixture {
    fn new() -> Self {
        let topics = [("t", (topic(1), 4)), ("u", (topic(2), 4))].into();
        Self { group: NativeGroup::new(GroupOptions::default()), now: at(0), topics, record: Bytes::new() }
    }

    /// Runs a request, completes its writes and returns its responses.
    fn run(
        &mut self,
        request: impl FnOnce(&mut NativeGroup, &Cluster<'_>, Monotonic) -> Vec<NativeEffect>,
    ) -> Vec<NativeEffect> {
        let mut effects =
            request(&mut self.group, &cluster(&|name| self.topics.get(name).copied()), self.now);
        while let Some(NativeEffect::Write(version)) =
            effects.pop_if(|effect| matches!(effect, NativeEffect::Write(_)))
        {
            self.record = encode_native(&self.group.to_stored(), 0);
            effects.extend(self.group.on_written(version, Ok(())));
        }
        effects
    }

    fn send(&mut self, heartbeat: ConsumerHeartbeat) -> Result<ConsumerUpdate, NativeError> {
        match &self.run(|group, cluster, now| group.consumer_heartbeat(Waiter(0), &heartbeat, cluster, now))[..]
        {
            [NativeEffect::Consumer(_, response)] => response.clone(),
            other => panic!("{other:?}"),
        }
    }

    /// Sends a heartbeat, confirms each assignment that follows, and returns the last epoch and assignment.
    fn follow(&mut self, heartbeat: ConsumerHeartbeat) -> (i32, Option<BTreeSet<TopicPartition>>) {
        let id = heartbeat.member_id.clone();
        let mut owned = None;
        let mut update = self.send(heartbeat).unwrap();
        while update.assigned.is_some() {
            owned = update.assigned;
            update =
                self.send(ConsumerHeartbeat { owned: owned.clone(), ..echo(&id, update.epoch) }).unwrap();
        }
        (update.epoch, owned)
    }

    fn advance(&mut self, seconds: u64) {
        self.now = Monotonic(self.now.0 + Duration::from_secs(seconds));
        self.run(|group, _, now| group.tick(now));
    }

    fn reload(&mut self) {
        self.group = NativeGroup::restore(GroupOptions::default(), decode_native(&self.record).unwrap());
        self.group.begin_sessions(self.now);
    }
}
