//! A client's connection to its partition's leader. It finds the leader in some broker's metadata, connects, and
//! numbers its requests. Responses on older connections are ignored.

use super::{
    event::{Message, Place, Request},
    network::ConnectionId,
    stage::Stage,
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
        let (epoch, resume_at) = (LeaderEpoch(-1), Duration::ZERO);
        Self { client, partition, epoch, connection: None, next_request: 0, resume_at }
    }

    fn place(&self) -> Place {
        Place::Client(self.client)
    }

    /// Connects to the leader that `image` names, unless already connected. Returns whether the session is connected.
    pub(super) fn connect(&mut self, image: Option<&Arc<ClusterState>>, stage: &mut Stage) -> bool {
        if self.connection.is_some() {
            return true;
        }
        let record = image.and_then(|image| image.partition(self.partition));
        let Some(record) = record.filter(|record| record.leader_epoch >= self.epoch) else { return false };
        let Some(leader) = record.leader.filter(|_| stage.now() >= self.resume_at) else { return false };
        self.epoch = record.leader_epoch;
        self.connection = self.connect_to(leader, stage);
        self.connection.is_some()
    }

    fn connect_to(&self, leader: BrokerId, stage: &mut Stage) -> Option<ConnectionId> {
        stage.network.connect(self.place(), Place::Broker(leader))
    }

    /// Sends a request and returns the number that its response will carry.
    pub(super) fn ask(&mut self, request: Request, stage: &mut Stage) -> Option<u64> {
        let connection = self.connection?;
        self.next_request += 1;
        stage.send(connection, self.place(), Message::Request(self.next_request, request));
        Some(self.next_request)
    }

    /// Whether `connection` is the session's current connection.
    pub(super) fn is_on(&self, connection: ConnectionId) -> bool {
        self.connection == Some(connection)
    }

    /// Closes the connection and backs off, to allow time for a leader change.
    pub(super) fn leave(&mut self, pause: Duration, stage: &mut Stage) {
        if let Some(connection) = self.connection.take() {
            stage.close(connection, self.place());
        }
        self.resume_at = stage.now() + pause;
    }
}
