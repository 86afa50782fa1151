//! Checks that new replicas fit. The cluster chooses their brokers and directories later, so the check assumes the worst
//! case: each broker receives every partition that it lacks, on its fullest disk.

use crate::support::table;
use cairn_client::{BrokerStatus, DirectoryStatus, PartitionDescription};

/// As for the balancer, a disk keeps this much free, or a tenth of the space for its logs if that is more.
const FREE_BYTES_MIN: u64 = 1 << 30;

/// Each broker's id, and the bytes that it may still receive.
pub(super) struct Space(Vec<(u32, u64)>);

impl Space {
    /// A broker that reports no disk has no room.
    pub(super) fn of(brokers: &[BrokerStatus]) -> Self {
        let targets = brokers.iter().filter(|broker| !broker.fenced && !broker.draining);
        let least = |broker: &BrokerStatus| broker.directories.iter().map(room).min().unwrap_or(0);
        Self(targets.map(|broker| (broker.broker_id, least(broker))).collect())
    }

    /// Reserves room for new replicas of these partitions, or reserves nothing and returns the reason.
    pub(super) fn reserve(&mut self, partitions: &[PartitionDescription]) -> Result<(), String> {
        if let Some(found) = partitions.iter().find(|found| found.log_end_offset.is_none()) {
            return Err(format!("the size of partition {} is unknown", found.partition));
        }
        let remaining = |&(id, room): &(u32, u64)| {
            let lacking = partitions.iter().filter(|found| !found.isr.contains(&id));
            let needed: u64 = lacking.map(|found| found.size_bytes).sum();
            room.checked_sub(needed).map(|left| (id, left)).ok_or_else(|| {
                format!(
                    "broker {id} may receive {}, but has room for {}",
                    table::bytes(needed),
                    table::bytes(room)
                )
            })
        };
        self.0 = self.0.iter().map(remaining).collect::<Result<_, _>>()?;
        Ok(())
    }
}

fn room(disk: &DirectoryStatus) -> u64 {
    disk.free_bytes.saturating_sub(FREE_BYTES_MIN.max(disk.free_bytes.saturating_add(disk.log_bytes) / 10))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn on_broker_1(size_bytes: u64) -> PartitionDescription {
        PartitionDescription {
            partition: 0,
            leader: Some(1),
            leader_epoch: 0,
            partition_epoch: 0,
            replicas: vec![1],
            isr: vec![1],
            elr: vec![],
            log_start_offset: Some(0),
            high_watermark: Some(1),
            log_end_offset: Some(1),
            size_bytes,
            adding: vec![],
            removing: vec![],
            loss_events: vec![],
            problems: vec![],
            blocked_by_store: Some(false),
        }
    }

    #[test]
    fn topics_share_the_room_and_a_skipped_one_takes_none() {
        let mut space = Space(vec![(1, 0), (2, 120), (3, 100)]);
        space.reserve(&[on_broker_1(30), on_broker_1(30)]).unwrap();
        assert!(space.reserve(&[on_broker_1(41)]).unwrap_err().starts_with("broker 3 may receive"));
        space.reserve(&[on_broker_1(40)]).unwrap();
        let unmeasured = PartitionDescription { log_end_offset: None, ..on_broker_1(0) };
        assert!(space.reserve(&[unmeasured]).unwrap_err().contains("unknown"));
    }
}
