//! Replaces a queue's leader while it applies no metadata. It still reaches the coordinator and its workers, and only a proof of
//! leadership shows it that its log is behind.

use super::{event::Event, world::World};
use cairn_metadata::Command;
use rand::{RngExt as _, seq::IteratorRandom};
use std::time::Duration;

/// Long enough for the new leader to shrink the ISR, and to commit records that the old one lacks.
const STALL: Duration = Duration::from_secs(7);

impl World {
    pub(super) fn stall_a_leader(&mut self) {
        self.env.schedule_after(STALL + Duration::from_secs(1), Event::Fault);
        let latest = self.env.quorum.latest();
        let Some(partition) = self.queues.partitions().choose(&mut self.env.random) else { return };
        let Some(record) = latest.partition(partition) else { return };
        let Some(process) = record.leader.and_then(|leader| self.machines.get_mut(&leader)?.process.as_mut())
        else {
            return;
        };
        self.env.log(format_args!("fault: b{} applies no metadata", process.id));
        process.images.stalled_until = self.env.now() + STALL;
        let to = record.isr.iter().filter(|broker| *broker != process.id).choose(&mut self.env.random);
        // A worker would otherwise have the new leader open the queue at once, which fences the old one.
        if self.env.random.random_bool(0.5) {
            self.env.queue_history.borrow_mut().request_reset(partition);
        }
        self.propose_as_operator(Command::MoveLeader {
            partition,
            partition_epoch: record.partition_epoch,
            to,
        });
    }
}
