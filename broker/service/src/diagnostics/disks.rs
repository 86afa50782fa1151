//! Reports the load on the data directories, with the topics and clients that cause it.

use super::{Monitor, disk_use};
use crate::{Access, AdmissionError, Context, security::clients::rate_window};
use cairn_access::Operation;
use cairn_base::ids::TopicId;
use cairn_proto::v1::{DiskActivity, StateMemory};
use std::collections::BTreeMap;

fn state_memory(usage: cairn_base::budget::Usage) -> StateMemory {
    let mut memory = StateMemory {
        kind: usage.kind.into(),
        bytes: usage.bytes as u64,
        limit_bytes: usage.bytes_max as u64,
        rejections: usage.rejections,
        ..Default::default()
    };
    if let Some((client, bytes)) = usage.largest {
        memory.largest_client = client.to_string();
        memory.largest_client_bytes = bytes as u64;
    }
    memory
}

impl Monitor {
    /// Returns the recent load on each data directory. Names only the topics that the caller may describe. Visits every
    /// partition, but never waits for a disk.
    pub fn disk_activity(&self, context: &Context) -> Result<DiskActivity, AdmissionError> {
        let status = &self.status;
        status.base.admission.admit(context, Access::cluster(Operation::Describe))?;
        let view = status.base.view(context)?;
        let totals = status.replicas.disk_traffic();
        let (recent, window) = self.state.lock().disk_traffic.since_oldest(totals, status.base.clock.now());
        let mut by_directory = BTreeMap::<usize, Vec<_>>::new();
        for (partition, traffic) in recent {
            if let Some(position) = status.replicas.directory_of(partition) {
                by_directory.entry(position).or_default().push((partition, traffic));
            }
        }
        let name = |id: TopicId| view.visible_topic_by_id(id).map(|topic| topic.name.clone());
        let mut activity = DiskActivity::default();
        for (position, (path, load)) in status.directories.loads(&status.replicas).into_iter().enumerate() {
            let topics = disk_use::topics(by_directory.remove(&position).unwrap_or_default(), window, name);
            activity.directories.push(disk_use::directory(path, load, topics));
        }
        let now = status.base.clock.now();
        activity.clients =
            disk_use::clients(status.base.security().clients().disk_loads(now), rate_window(now));
        activity.state_memory = status.base.admission.budgets().usage().map(state_memory).into();
        Ok(activity)
    }

    /// Copies the partitions' counters, as a start for the rates of later reports.
    pub(crate) fn mark_disk_traffic(&self) {
        let totals = self.status.replicas.disk_traffic();
        let now = self.status.base.clock.now();
        self.state.lock().disk_traffic.mark(now, totals);
    }
}
