//! Finds the recent crashes of brokers in this broker's event timeline, which survives its own restarts.

use cairn_base::ids::BrokerId;
use cairn_telemetry::timeline::{self, Cursor, Event};
use std::time::Duration;

/// The period that a report covers.
const WINDOW_MS: i64 = 600_000;

/// Returns each recent start that followed an unclean shutdown, as the broker and the time since, oldest first.
pub fn recent_crashes(now_ms: i64) -> Vec<(BrokerId, Duration)> {
    let Some(timeline) = timeline::current() else { return Vec::new() };
    let crash = |event: &Event| {
        let is_crash = event.kind == "broker_started" && event.fields.get("previous_shutdown")? == "unclean";
        let broker = BrokerId(event.fields.get("broker")?.parse().ok()?);
        let age_ms = u64::try_from(now_ms.saturating_sub(event.time_ms)).unwrap_or(0);
        is_crash.then_some((broker, Duration::from_millis(age_ms)))
    };
    let (events, _) = timeline.list(now_ms.saturating_sub(WINDOW_MS), Cursor::default(), usize::MAX);
    events.iter().filter_map(crash).collect()
}
