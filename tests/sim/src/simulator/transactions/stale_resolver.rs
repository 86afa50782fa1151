//! Checks every open transaction with every broker, even across a partition of the network. A real leader checks only old
//! transactions, and only with the coordinator in its image, so it rarely meets a coordinator that was replaced. Neither
//! the age nor the receiver may matter for safety.

use super::{
    peers::{PeerRequest, PeerResponse},
    rpc::Packet,
};
use crate::simulator::{
    env::Env,
    event::{Datagram, Endpoint, Event, Incarnation},
};
use cairn_base::ids::{BrokerId, ProducerId, TopicPartition};
use cairn_replication::{CallKind, OpenTransaction, PeerCall, PeerResult, Replicas};
use std::time::Duration;

/// These calls have numbers from here on.
const FIRST_NUMBER: u64 = 1 << 62;
const INTERVAL: Duration = Duration::from_millis(200);

/// The checks of one process.
#[derive(Default)]
pub(super) struct StaleResolver {
    due: Duration,
    /// The subject of each call, in the order of their numbers.
    calls: Vec<(TopicPartition, OpenTransaction)>,
}

impl StaleResolver {
    /// Sends the calls that are due.
    pub(super) fn run(
        &mut self,
        broker: BrokerId,
        incarnation: Incarnation,
        replicas: &Replicas,
        env: &mut Env,
    ) {
        if !env.settings.stale_resolvers || env.now() < self.due {
            return;
        }
        self.due = env.now() + INTERVAL;
        for found in replicas.open_transactions() {
            for open in found.open {
                let kind = CallKind::Resolve { epoch: open.epoch };
                let call =
                    PeerCall { partition: found.partition, producer_id: ProducerId(open.producer_id), kind };
                let call = PeerRequest::Transactions(vec![call]);
                let packet =
                    Packet::Call { incarnation, number: FIRST_NUMBER + self.calls.len() as u64, call };
                self.calls.push((found.partition, open));
                (1..=env.settings.brokers).for_each(|to| deliver(broker, BrokerId(to), packet.clone(), env));
            }
        }
    }

    /// Handles the result of any call.
    pub(super) fn on_result(&self, number: u64, result: &PeerResponse, replicas: &Replicas) {
        let call =
            number.checked_sub(FIRST_NUMBER).and_then(|index| self.calls.get(usize::try_from(index).ok()?));
        if let (Some((partition, open)), PeerResponse::Transactions(results)) = (call, result)
            && matches!(results[..], [PeerResult::Abort])
        {
            replicas.abort_hanging(*partition, *open);
        }
    }
}

/// Whether this is the result of a call from a [`StaleResolver`].
pub(super) fn is_its_result(packet: &Packet) -> bool {
    matches!(packet, Packet::Result { number, .. } if *number >= FIRST_NUMBER)
}

/// Delivers a packet whatever the state of the network.
pub(super) fn deliver(from: BrokerId, to: BrokerId, packet: Packet, env: &mut Env) {
    let datagram = Datagram::Coordination(packet);
    env.schedule_between(0, 5, Event::Datagram { from: Endpoint::Broker(from), to, datagram });
}
