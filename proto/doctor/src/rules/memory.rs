//! Names the clients whose state fills a broker's memory budgets.

use crate::{
    finding::{Finding, FindingId},
    snapshot::Snapshot,
};
use cairn_proto::v1::StateMemory;
use cairn_values::format;
use std::collections::BTreeMap;

/// The alerts have the same thresholds. Rejections begin at three quarters.
fn is_high(memory: &StateMemory) -> bool {
    memory.bytes > memory.limit_bytes / 2 || memory.largest_client_bytes > memory.limit_bytes / 8
}

/// Returns one finding for each kind of state.
pub(super) fn growing_state(snapshot: &Snapshot) -> Vec<Finding> {
    let mut by_kind: BTreeMap<&str, Vec<(u32, &StateMemory)>> = BTreeMap::new();
    for (id, broker) in &snapshot.brokers {
        let budgets = broker.disk_activity.iter().flat_map(|activity| &activity.state_memory);
        for memory in budgets.filter(|memory| is_high(memory)) {
            by_kind.entry(&memory.kind).or_default().push((*id, memory));
        }
    }
    by_kind.into_iter().filter_map(|(kind, brokers)| finding(kind, &brokers)).collect()
}

fn finding(kind: &str, brokers: &[(u32, &StateMemory)]) -> Option<Finding> {
    // Followers hold the same producers, but only the leader knows their client.
    let (id, worst) = brokers.iter().max_by_key(|(_, memory)| (memory.largest_client_bytes, memory.bytes))?;
    let percent = |bytes: u64| bytes.saturating_mul(100) / worst.limit_bytes.max(1);
    let mut summary = format!("{kind} use {}% of their memory budget on broker {id}", percent(worst.bytes));
    // After a restart, the largest known client may hold almost nothing.
    if let share @ 1.. = percent(worst.largest_client_bytes) {
        summary += &format!(", and {} holds {share}%", worst.largest_client);
    }
    let evidence = brokers.iter().map(|(id, memory)| {
        let used = format::bytes(memory.bytes);
        let limit = format::bytes(memory.limit_bytes);
        format!(
            "broker {id}: {used} of {limit}, {} since startup",
            format::counted(memory.rejections, "rejection")
        )
    });
    Some(
        Finding::new(FindingId::StateMemory, summary)
            .brokers(brokers.iter().map(|(id, _)| *id))
            .evidence(evidence)
            .impact(format!("from 75%, a broker rejects new {kind} of the clients that hold the most"))
            .remedy(
                format!("Make the client reuse its {kind}. If it needs so many, restart the brokers with more memory or a higher state-memory-bytes-max."),
                "cairn doctor explain state-memory",
            ),
    )
}
