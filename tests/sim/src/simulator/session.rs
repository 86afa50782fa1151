//! A client's connection to its partition's leader. It finds the leader in some broker's metadata, connects, and
//! numbers its requests. Responses on older connections are ignored.

use super::{
    env::Env,
    event::{Endpoint, Message, Request},
    network::ConnectionId,
};
use cairn_base::ids::{BrokerId, LeaderEpoch, TopicPartition};
use cairn_metadata::ClusterState;
use std::{sync::Arc, time::Duration};

/// One client's connection.
pub(super) struct Session {
    pub(super) client: usize,
    pub(super) partition: TopicPartition,
    /// The highest leader epoch seen.
    pub(super) epoch: LeaderEpoch,
    connection: Option<ConnectionId>,
    next_request: u64,
    resume_at: Duration,
}

impl Session {
    pub(super) fn new(client: usize, partition: TopicPartition) -> Self {
        let epoch = LeaderEpoch(-1);
        let resume_at = Duration::ZERO;
        Self { client, partition, epoch, connection: None, next_request: 0, resume_at }
    }

    fn endpoint(&self) -> Endpoint {
        Endpoint::Client(self.client)
    }

    /// Connects to the leader that `image` names, unless already connected. Returns whether the session is connected.
    pub(super) fn connect(&mut self, image: Option<&Arc<ClusterState>>, env: &mut Env) -> bool {
        if self.connection.is_some() {
            return true;
        }
        let record = image.and_then(|image| image.partition(self.partition));
        let Some(record) = record.filter(|record| record.leader_epoch >= self.epoch) else { return false };
        let Some(leader) = record.leader.filter(|_| env.now() >= self.resume_at) else { return false };
        self.epoch = record.leader_epoch;
        self.connection = self.connect_to(leader, env);
        self.connection.is_some()
    }

    fn connect_to(&self, leader: BrokerId, env: &mut Env) -> Option<ConnectionId> {
        env.network.connect(self.endpoint(), Endpoint::Broker(leader))
    }

    /// Sends a request and returns the number that its response will carry.
    pub(super) fn send(&mut self, request: Request, env: &mut Env) -> Option<u64> {
        let connection = self.connection?;
        self.next_request += 1;
        env.send(connection, self.endpoint(), Message::Request(self.next_request, request));
        Some(self.next_request)
    }

    /// Whether `connection` is the session's current connection.
    pub(super) fn uses(&self, connection: ConnectionId) -> bool {
        self.connection == Some(connection)
    }

    /// Closes the connection and backs off, to allow time for a leader change.
    pub(super) fn disconnect(&mut self, backoff: Duration, env: &mut Env) {
        if let Some(connection) = self.connection.take() {
            env.close(connection, self.endpoint());
        }
        self.resume_at = env.now() + backoff;
    }
}
