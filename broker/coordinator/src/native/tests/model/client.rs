//! Simulated clients that follow their protocols.

use super::super::{
    SESSION,
    kafka::{echo, join, join_request, names, sender, sync_request},
    profile, topic,
};
use crate::{
    group::{Effect, GroupError, JoinRequest, SyncRequest, Waiter},
    groups::MemberRef,
    native::{
        AssignmentUpdate, ConsumerHeartbeat, ConsumerUpdate, NativeEffect, NativeError, NativeHeartbeat,
        Profile, member::after,
    },
    subscription::assigned_partitions,
};
use cairn_base::{
    clock::Monotonic,
    ids::{PartitionIndex, TopicPartition},
};
use std::{collections::BTreeSet, time::Duration};

pub(super) const TOPICS: &[&str] = &["t", "u"];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Kind {
    #[default]
    Native,
    Consumer,
    /// A classic member that releases everything before it joins.
    Eager,
    /// A classic member that releases only what a sync revokes, and then joins again.
    Cooperative,
}

/// A classic client's next request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Phase {
    #[default]
    Join,
    Sync,
    Heartbeat,
}

#[derive(Clone)]
pub(super) enum Request {
    Native(NativeHeartbeat),
    Consumer(ConsumerHeartbeat),
    Join(JoinRequest),
    Sync(SyncRequest),
    Heartbeat(MemberRef),
    Leave(Kind, String),
}

pub(super) enum Response {
    Effect(NativeEffect),
    Heartbeat(Result<(), GroupError>),
}

#[derive(Debug, Default)]
pub(super) struct Client {
    pub(super) number: usize,
    pub(super) kind: Kind,
    pub(super) instance: bool,
    pub(super) running: bool,
    pub(super) id: String,
    pub(super) incarnation: usize,
    pub(super) phase: Phase,
    /// The epoch that a native client has applied.
    pub(super) applied: i32,
    /// The latest epoch or generation that the client has received.
    pub(super) known: i32,
    pub(super) reading: BTreeSet<TopicPartition>,
    /// An assignment that the client has received but not applied yet.
    pub(super) unapplied: Option<BTreeSet<TopicPartition>>,
    /// The owned partitions in a KIP-848 client's request in flight, and in its last successful one.
    pub(super) reporting: Option<BTreeSet<TopicPartition>>,
    pub(super) reported: Option<BTreeSet<TopicPartition>>,
    /// The request whose response the client is waiting for, and its send time.
    pub(super) in_flight: Option<(u64, Monotonic)>,
    /// Send time of the last request that renewed the session.
    pub(super) acked_at: Option<Monotonic>,
}

impl Client {
    pub(super) fn is_classic(&self) -> bool {
        matches!(self.kind, Kind::Eager | Kind::Cooperative)
    }

    pub(super) fn restart(&mut self) {
        let Self { number, kind, instance, .. } = *self;
        let incarnation = self.incarnation + 1;
        let id = if self.is_classic() { String::new() } else { format!("c{number}-{incarnation}") };
        *self = Self { number, kind, instance, id, incarnation, running: true, ..Self::default() };
    }

    /// Whether the client may read: its session cannot have expired at the coordinator yet.
    pub(super) fn is_alive(&self, now: Monotonic) -> bool {
        self.running && self.acked_at.is_some_and(|acked_at| now < after(acked_at, SESSION))
    }

    /// Releases the partitions that the latest assignment revoked.
    pub(super) fn apply(&mut self) {
        let Some(assignment) = self.unapplied.take() else { return };
        if self.is_classic() && assignment != self.reading {
            self.phase = Phase::Join;
            self.in_flight = None;
        }
        if self.kind == Kind::Native {
            self.applied = self.known;
            self.in_flight = None;
        }
        self.reading = assignment;
    }

    /// Stops waiting for a response. A KIP-848 client then repeats its report.
    pub(super) fn time_out(&mut self) {
        if self.in_flight.take().is_some() {
            self.reported = None;
        }
    }

    pub(super) fn request(&mut self, waiter: Waiter) -> Request {
        match (self.kind, self.phase) {
            (Kind::Native, _) => Request::Native(NativeHeartbeat {
                waiter,
                member_id: self.id.clone(),
                epoch: self.applied,
                known_epoch: self.known,
                profile: Profile {
                    instance_id: self.instance.then(|| format!("i{}", self.number)),
                    ..profile(TOPICS)
                },
                wait: Duration::from_secs(2),
            }),
            (Kind::Consumer, _) => {
                self.reporting = Some(self.reading.clone());
                let owned = self.reporting.clone().filter(|_| self.reporting != self.reported);
                Request::Consumer(match self.known {
                    0 => ConsumerHeartbeat { topics: Some(names(TOPICS)), ..join(&self.id) },
                    known => ConsumerHeartbeat { owned, ..echo(&self.id, known) },
                })
            }
            (_, Phase::Join) => {
                self.apply();
                if self.kind == Kind::Eager {
                    self.reading.clear();
                }
                let new_member_id = format!("c{}-{}", self.number, waiter.0);
                Request::Join(JoinRequest {
                    waiter,
                    new_member_id,
                    ..join_request(&self.id, TOPICS, &self.reading)
                })
            }
            (_, Phase::Sync) => Request::Sync(SyncRequest { waiter, ..sync_request(&self.id, self.known) }),
            (_, Phase::Heartbeat) => Request::Heartbeat(sender(&self.id, self.known)),
        }
    }

    pub(super) fn on_response(&mut self, response: Response, sent: Monotonic) {
        match response {
            Response::Effect(NativeEffect::Respond(_, result)) => self.on_native(result, sent),
            Response::Effect(NativeEffect::Consumer(_, result)) => self.on_consumer(result, sent),
            Response::Effect(NativeEffect::Classic(Effect::Joined(_, Ok(joined)))) => {
                self.known = joined.generation;
                self.phase = Phase::Sync;
                self.acked_at = Some(sent);
            }
            Response::Effect(NativeEffect::Classic(Effect::Synced(_, Ok(synced)))) => {
                let partitions = assigned_partitions(&synced.assignment).unwrap().into_iter().flat_map(
                    |(name, indexes)| {
                        let topic = topic(if name == "t" { 1 } else { 2 });
                        indexes.into_iter().map(move |index| TopicPartition {
                            topic,
                            partition: PartitionIndex(index.cast_unsigned()),
                        })
                    },
                );
                self.receive(partitions.collect());
                self.phase = Phase::Heartbeat;
                self.acked_at = Some(sent);
            }
            Response::Heartbeat(Ok(())) => self.acked_at = Some(sent),
            Response::Heartbeat(Err(error))
            | Response::Effect(NativeEffect::Classic(
                Effect::Joined(_, Err(error)) | Effect::Synced(_, Err(error)),
            )) => match error {
                GroupError::MemberIdRequired(id) => self.id = id,
                GroupError::UnknownMember => self.restart(),
                _ => self.phase = Phase::Join,
            },
            Response::Effect(other) => panic!("{other:?} is not a response"),
        }
    }

    /// The client reads new partitions immediately, but takes a while to release revoked ones.
    fn receive(&mut self, assignment: BTreeSet<TopicPartition>) {
        self.reading.extend(assignment.iter().copied());
        self.unapplied = Some(assignment);
    }

    fn on_native(&mut self, result: Result<AssignmentUpdate, NativeError>, sent: Monotonic) {
        match result {
            Ok(AssignmentUpdate { epoch, assigned }) => {
                self.acked_at = Some(sent);
                if let Some(assigned) = assigned {
                    self.known = epoch;
                    self.receive(assigned.into_iter().map(|(_, partition)| partition).collect());
                }
            }
            Err(NativeError::UnknownMember) => self.restart(),
            Err(NativeError::FencedInstance) => self.running = false,
            Err(_) => {}
        }
    }

    fn on_consumer(&mut self, result: Result<ConsumerUpdate, NativeError>, sent: Monotonic) {
        self.reported = self.reporting.take().filter(|_| result.is_ok());
        match result {
            Ok(ConsumerUpdate { epoch, assigned, .. }) => {
                self.known = epoch;
                self.acked_at = Some(sent);
                assigned.into_iter().for_each(|assigned| self.receive(assigned));
            }
            // The client keeps its member id.
            Err(NativeError::UnknownMember | NativeError::FencedEpoch) => {
                self.known = 0;
                self.reading = BTreeSet::new();
                self.unapplied = None;
            }
            Err(_) => {}
        }
    }
}
