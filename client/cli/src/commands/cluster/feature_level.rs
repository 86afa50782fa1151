//! The feature level in `cairn cluster status`. A held level is normal during an upgrade, so it is not listed as a problem.

use cairn_client::{FeatureLevelStatus, LevelHold};
use serde_json::{Value, json};

pub(super) fn json(status: &FeatureLevelStatus) -> Value {
    let holder = |(broker, hold): &(u32, LevelHold)| json!({ "broker_id": broker, "reason": names(*hold).0 });
    json!({
        "level": status.level,
        "supported": status.supported,
        "held_by": status.held_by.iter().map(holder).collect::<Vec<_>>(),
    })
}

/// One line.
pub(super) fn text(status: &FeatureLevelStatus) -> String {
    let holder = |(broker, hold): &(u32, LevelHold)| format!("broker {broker} ({})", names(*hold).1);
    let holders: Vec<_> = status.held_by.iter().map(holder).collect();
    let FeatureLevelStatus { level, supported, .. } = status;
    match (supported > level, holders.is_empty()) {
        (false, _) => format!("feature level {level}\n"),
        (true, true) => format!("feature level {level}, about to rise\n"),
        (true, false) => format!("feature level {level}, held below {supported} by {}\n", holders.join(", ")),
    }
}

/// The reason in JSON and in text.
fn names(hold: LevelHold) -> (&'static str, &'static str) {
    match hold {
        LevelHold::OlderVersion => ("older_version", "older version"),
        LevelHold::Configured => ("configured", "--feature-level-max"),
        LevelHold::NotRunning => ("not_running", "not running"),
        _ => ("no_response", "no response"),
    }
}
