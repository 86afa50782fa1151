//! A group member of any of the three protocols. It follows the rules that its real clients follow.

use super::{
    INPUT, INPUTS, Layout, SESSION_TIMEOUT,
    rpc::{Port, Request, Response},
};
use anyhow::{Result, ensure};
use bytes::Bytes;
use cairn_base::ids::{PartitionIndex, TopicPartition};
use cairn_coordinator::{
    CoordinatorError,
    group::{Assignor, GroupError, JoinRequest, Joined, SyncRequest, Waiter},
    groups::MemberRef,
    native::{ConsumerHeartbeat, NativeError, NativeHeartbeat, Profile},
    subscription::{assigned_partitions, encode_assignment, encode_subscription},
};
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};

const REBALANCE_TIMEOUT: Duration = Duration::from_secs(20);
const CALL_TIMEOUT: Duration = Duration::from_millis(800);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    Classic,
    Consumer,
    Native,
}

/// A client's membership. Its processor reads it.
#[derive(Clone)]
pub(super) struct Member {
    pub(super) client: usize,
    protocol: Rc<Cell<Protocol>>,
    /// The member id and the epoch or generation.
    pub(super) identity: Rc<RefCell<MemberRef>>,
}

impl Member {
    pub(super) fn new(client: usize, protocol: Protocol) -> Self {
        let identity = MemberRef { member_id: String::new(), instance_id: None, generation: 0 };
        Self { client, protocol: Rc::new(Cell::new(protocol)), identity: Rc::new(RefCell::new(identity)) }
    }

    /// Joins under a new id whenever it crashes or is removed. After a restart it may use another protocol.
    pub(super) async fn run(self, port: Port, layout: Layout) -> Result<()> {
        loop {
            let member_id = format!("member-{}", port.history().next_number());
            *self.identity.borrow_mut() = MemberRef { member_id, instance_id: None, generation: 0 };
            match self.protocol.get() {
                Protocol::Classic => self.run_classic(&port).await?,
                Protocol::Consumer => self.run_consumer(&port, layout).await?,
                Protocol::Native => self.run_native(&port).await?,
            }
            self.hold(&port, &BTreeSet::new(), Duration::ZERO)?;
            port.history().on_member_change();
            let protocols = [Protocol::Consumer, Protocol::Consumer, Protocol::Native, Protocol::Classic];
            self.protocol
                .set(protocols.get(usize::try_from(port.pick(0..4))?).copied().unwrap_or(Protocol::Native));
            port.sleep_ms(10..500).await;
        }
    }

    fn crashes(port: &Port) -> bool {
        !port.history().is_ending() && port.chance(0.015)
    }

    /// Reads these partitions from now on. The session is known to be alive as of `sent`.
    fn hold(&self, port: &Port, partitions: &BTreeSet<u32>, sent: Duration) -> Result<()> {
        // Half of the timeout, because the coordinator's clock may run fast.
        let until = sent + SESSION_TIMEOUT / 2;
        let is_eager = self.protocol.get() == Protocol::Classic;
        port.history().hold(self.client, &self.identity.borrow().member_id, is_eager, partitions, until)
    }

    async fn run_consumer(&self, port: &Port, layout: Layout) -> Result<()> {
        let member_id = self.identity.borrow().member_id.clone();
        let mut epoch = 0;
        let mut assigned = BTreeSet::new();
        let mut held = BTreeSet::new();
        // The owned partitions that the coordinator has acknowledged, and when the last successful heartbeat was sent.
        let mut reported = None::<BTreeSet<u32>>;
        let mut alive_at = None::<Duration>;
        while !Self::crashes(port) {
            let owned = held
                .iter()
                .map(|index| TopicPartition { topic: layout.input, partition: PartitionIndex(*index) });
            let is_full = reported.is_none();
            let heartbeat = ConsumerHeartbeat {
                member_id: member_id.clone(),
                epoch,
                rebalance_timeout: is_full.then_some(REBALANCE_TIMEOUT),
                topics: is_full.then(|| [INPUT.to_string()].into()),
                owned: (reported.as_ref() != Some(&held)).then(|| owned.collect()),
                ..ConsumerHeartbeat::default()
            };
            let sent = port.now();
            match port.call(Request::ConsumerHeartbeat(heartbeat), true, CALL_TIMEOUT).await {
                Some(Response::ConsumerHeartbeat(Ok(update))) => {
                    epoch = update.epoch;
                    reported = Some(held.clone());
                    alive_at = Some(sent);
                    self.identity.borrow_mut().generation = epoch;
                    if let Some(partitions) = update.assigned {
                        assigned = partitions.iter().map(|partition| partition.partition.get()).collect();
                        // Clients report what they own after every assignment, even if nothing has changed.
                        reported = Some(BTreeSet::from([INPUTS]));
                    }
                    // The member adopts the epoch at once, and releases partitions some heartbeats later.
                    if held.is_subset(&assigned) || port.chance(0.4) {
                        held.clone_from(&assigned);
                    }
                    self.hold(port, &held, sent)?;
                }
                Some(Response::ConsumerHeartbeat(Err(error))) if is_removal(&error) => {
                    let is_alive = alive_at.is_some_and(|at| port.now() < at + SESSION_TIMEOUT / 2);
                    ensure!(
                        !is_alive || held != assigned,
                        "C2: {member_id} did all that it was told, and gets: {error}"
                    );
                    return Ok(());
                }
                // Only a member that is joining sends everything again: after a failover, clients may send only changes.
                _ if epoch == 0 => reported = None,
                _ => {}
            }
            port.sleep_ms(100..400).await;
        }
        Ok(())
    }

    async fn run_native(&self, port: &Port) -> Result<()> {
        let member_id = self.identity.borrow().member_id.clone();
        let profile = Profile {
            instance_id: None,
            client_id: String::new(),
            client_host: String::new(),
            session_timeout: SESSION_TIMEOUT,
            rebalance_timeout: REBALANCE_TIMEOUT,
            topics: [INPUT.to_string()].into(),
        };
        let mut epoch = 0;
        let mut held = BTreeSet::new();
        while !Self::crashes(port) {
            let member_id = member_id.clone();
            let profile = profile.clone();
            let wait = Duration::from_millis(300);
            let heartbeat =
                NativeHeartbeat { waiter: Waiter(0), member_id, epoch, known_epoch: epoch, profile, wait };
            let sent = port.now();
            match port.call(Request::NativeHeartbeat(heartbeat), false, CALL_TIMEOUT).await {
                Some(Response::NativeHeartbeat(Ok(update))) => {
                    if let Some(assigned) = update.assigned {
                        held = assigned.iter().map(|(_, partition)| partition.partition.get()).collect();
                    }
                    epoch = update.epoch;
                    self.identity.borrow_mut().generation = update.epoch;
                    self.hold(port, &held, sent)?;
                }
                Some(Response::NativeHeartbeat(Err(error))) if is_removal(&error) => return Ok(()),
                _ => port.sleep_ms(50..200).await,
            }
        }
        Ok(())
    }

    async fn run_classic(&self, port: &Port) -> Result<()> {
        let mut held = None;
        let mut member_id = String::new();
        while !Self::crashes(port) {
            let sent = port.now();
            let member = self.identity.borrow().clone();
            let result = match &held {
                Some(held) => match port.call(Request::ClassicHeartbeat(member), true, CALL_TIMEOUT).await {
                    Some(Response::ClassicHeartbeat(result)) => result.map(|()| Some(BTreeSet::clone(held))),
                    _ => Err(CoordinatorError::NotCoordinator),
                },
                None => self.join(port, &mut member_id).await,
            };
            match result {
                Ok(assigned) => {
                    self.hold(port, assigned.as_ref().unwrap_or(&BTreeSet::new()), sent)?;
                    held = assigned;
                }
                Err(CoordinatorError::Group(GroupError::UnknownMember)) => return Ok(()),
                Err(CoordinatorError::Group(_)) => {
                    self.hold(port, &BTreeSet::new(), sent)?;
                    held = None;
                }
                Err(_) => {}
            }
            port.sleep_ms(100..400).await;
        }
        Ok(())
    }

    /// Joins and syncs. Returns the assignment, or `None` if the member must try again.
    async fn join(
        &self,
        port: &Port,
        member_id: &mut String,
    ) -> Result<Option<BTreeSet<u32>>, CoordinatorError> {
        let metadata = encode_subscription(&[INPUT.to_string()].into());
        let request = JoinRequest {
            waiter: Waiter(0),
            member_id: member_id.clone(),
            new_member_id: format!("member-{}", port.history().next_number()),
            instance_id: None,
            client_id: String::new(),
            client_host: String::new(),
            session_timeout: SESSION_TIMEOUT,
            rebalance_timeout: REBALANCE_TIMEOUT,
            protocol_type: "consumer".into(),
            assignors: vec![Assignor { name: "range".into(), metadata }],
            requires_member_id: true,
            may_skip_assignment: false,
        };
        let joined = match port.call(Request::Join(request), true, 2 * SESSION_TIMEOUT).await {
            Some(Response::Joined(Err(CoordinatorError::Group(GroupError::MemberIdRequired(id))))) => {
                *member_id = id;
                return Ok(None);
            }
            Some(Response::Joined(joined)) => joined?,
            _ => return Ok(None),
        };
        let member_id = joined.member_id.clone();
        let generation = joined.generation;
        *self.identity.borrow_mut() =
            MemberRef { member_id: member_id.clone(), instance_id: None, generation };
        let waiter = Waiter(0);
        let assignments = assign(&joined);
        let request = SyncRequest {
            waiter,
            member_id,
            instance_id: None,
            generation,
            protocol_type: None,
            protocol: None,
            assignments,
        };
        let Some(Response::Synced(synced)) = port.call(Request::Sync(request), true, SESSION_TIMEOUT).await
        else {
            return Ok(None);
        };
        let topics = assigned_partitions(&synced?.assignment).unwrap_or_default();
        Ok(Some(topics.into_iter().flat_map(|(_, partitions)| partitions).map(i32::cast_unsigned).collect()))
    }
}

/// The leader's assignment: the partitions go round, starting at a member that depends on the generation.
fn assign(joined: &Joined) -> Vec<(String, Bytes)> {
    let count = u32::try_from(joined.members.len()).unwrap_or(1);
    let assignment = |position| {
        let partitions =
            (0..INPUTS).filter(|index| (index + joined.generation.cast_unsigned()) % count == position);
        encode_assignment(&BTreeMap::from([(INPUT, partitions.collect())]))
    };
    (0..)
        .zip(&joined.members)
        .map(|(position, member)| (member.member_id.clone(), assignment(position)))
        .collect()
}

/// Whether the member is no longer in the group.
fn is_removal(error: &CoordinatorError) -> bool {
    matches!(error, CoordinatorError::Native(NativeError::UnknownMember | NativeError::FencedEpoch))
}
