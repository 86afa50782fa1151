//! Converts between the plain numbers of topic settings and durations or sizes with units. The key's suffix gives the unit.

use crate::ValueError;
use std::time::Duration;

/// The setting that selects the leaders to which a replication throttle applies. The doctor recognizes a paused copy by this
/// name in the broker's advice.
pub const LEADER_REPLICAS: &str = "leader.replication.throttled.replicas";
/// The setting that selects the followers to which a replication throttle applies.
pub const FOLLOWER_REPLICAS: &str = "follower.replication.throttled.replicas";

/// Converts `7d` for a `.ms` key and `1GB` for a `.bytes` key. Any value that does not start with a digit, and any
/// integer, is left for the broker to validate.
///
/// # Errors
/// The number or its unit is invalid.
pub fn plain_value(key: &str, value: &str) -> Result<String, ValueError> {
    let text = value.trim();
    if !text.starts_with(|first: char| first.is_ascii_digit())
        || text.bytes().all(|byte| byte.is_ascii_digit())
    {
        return Ok(value.to_owned());
    }
    match key.rsplit('.').next() {
        Some("ms") => {
            crate::duration(text, Duration::from_millis(1)).map(|time| time.as_millis().to_string())
        }
        Some("bytes") => crate::size(text).map(|bytes| bytes.to_string()),
        _ => Ok(value.to_owned()),
    }
}

/// Writes the value in the largest unit that [`plain_value`] converts back to it, as `7d`.
pub fn with_exact_unit(key: &str, value: &str) -> String {
    let units: &[(u64, &str)] = match key.rsplit('.').next() {
        Some("ms") => &[(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1000, "s")],
        Some("bytes") => {
            &[(1 << 30, "GiB"), (1_000_000_000, "GB"), (1 << 20, "MiB"), (1_000_000, "MB"), (1 << 10, "KiB")]
        }
        _ => &[],
    };
    let Ok(number @ 1..) = value.parse::<u64>() else { return value.to_owned() };
    let mut forms = units.iter().map(|(size, unit)| format!("{}{unit}", number / size));
    forms
        .find(|form| plain_value(key, form).is_ok_and(|plain| plain == value))
        .unwrap_or_else(|| value.to_owned())
}

/// Describes the records that a change of `settings` deletes from a topic. `records` omits the uncounted partitions.
pub fn describe_deletion(topic: &str, records: u64, uncounted_partitions: u32, settings: &[&str]) -> String {
    let plural = |count: u64, noun: &str| format!("{count} {noun}{}", if count == 1 { "" } else { "s" });
    let uncounted = plural(uncounted_partitions.into(), "partition");
    let amount = match (records, uncounted_partitions) {
        (_, 0) => format!("up to {}", plural(records, "record")),
        (0, _) => format!("an unknown number of records in {uncounted}"),
        _ => format!("up to {}, and an unknown number in {uncounted},", plural(records, "record")),
    };
    let cause = if settings.is_empty() { String::new() } else { format!(" ({})", settings.join(", ")) };
    format!("{amount} of topic '{topic}'{cause}")
}
