//! The parsed settings of a share group.

use super::{
    DEAD_LETTER_COPY, DEAD_LETTER_TOPIC, DELIVERY_LIMIT, ISOLATION_LEVEL, LOCK_DURATION, LOCKS_MAX,
    OFFSET_RESET, REDELIVERY_BACKOFF, RENEW_ENABLE, SHARE_HEARTBEAT_INTERVAL, SHARE_SESSION_TIMEOUT,
};
use crate::topic_config::Values;
use std::time::Duration;

/// Maximum length of an [`OffsetReset`] as text.
const OFFSET_RESET_BYTES_MAX: usize = 64;

/// A share group's settings, with defaults for those that are not set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareSettings {
    /// How long a lock lasts, from a delivery and from each renewal.
    pub lock_duration: Duration,
    /// The number of deliveries after which a released record becomes a dead job.
    pub delivery_limit: u16,
    /// The maximum number of unfinished records in one partition.
    pub locks_max: u32,
    /// Where the group starts in a partition that has no state.
    pub offset_reset: OffsetReset,
    /// Whether the records of open and aborted transactions are withheld.
    pub read_committed: bool,
    /// Whether members may renew locks.
    pub allows_renew: bool,
    /// The delay before a record's second delivery.
    pub redelivery_backoff: Duration,
    /// How long a member may send no heartbeat.
    pub session_timeout: Duration,
    /// How often a member sends a heartbeat.
    pub heartbeat_interval: Duration,
    /// The name of the dead-letter topic. That topic may have been deleted since, or may no longer accept dead letters.
    pub dead_letter_topic: Option<String>,
    /// Whether a dead letter is a copy of its record.
    pub copies_dead_letters: bool,
}

/// Where a share group starts in a partition that it has never read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetReset {
    /// At the end.
    Latest,
    /// At the log start offset.
    Earliest,
    /// At the first record that is at most this old.
    ByDuration(Duration),
}

impl ShareSettings {
    pub(crate) fn parse(values: &Values) -> Self {
        let dead_letter_topic = Some(DEAD_LETTER_TOPIC.text(values)).filter(|name| !name.is_empty());
        Self {
            lock_duration: LOCK_DURATION.duration(values),
            delivery_limit: u16::try_from(DELIVERY_LIMIT.number(values)).unwrap_or(u16::MAX),
            locks_max: LOCKS_MAX.number(values),
            offset_reset: OffsetReset::parse(OFFSET_RESET.text(values)).unwrap_or(OffsetReset::Earliest),
            read_committed: ISOLATION_LEVEL.text(values) == "read_committed",
            allows_renew: RENEW_ENABLE.text(values) == "true",
            redelivery_backoff: REDELIVERY_BACKOFF.duration(values),
            session_timeout: SHARE_SESSION_TIMEOUT.duration(values),
            heartbeat_interval: SHARE_HEARTBEAT_INTERVAL.duration(values),
            dead_letter_topic: dead_letter_topic.map(str::to_owned),
            copies_dead_letters: DEAD_LETTER_COPY.text(values) == "true",
        }
    }
}

impl Default for ShareSettings {
    fn default() -> Self {
        Self::parse(&Values::new())
    }
}

impl OffsetReset {
    pub(super) fn parse(text: &str) -> Option<Self> {
        match text {
            "latest" => Some(Self::Latest),
            "earliest" => Some(Self::Earliest),
            _ if text.len() > OFFSET_RESET_BYTES_MAX => None,
            _ => parse_duration(text.strip_prefix("by_duration:")?).map(Self::ByDuration),
        }
    }
}

/// Parses an ISO 8601 duration of the form `PnDTnHnMn.nS`, in either case. It needs at least one unit.
fn parse_duration(text: &str) -> Option<Duration> {
    let text = text.to_ascii_uppercase();
    let text = text.strip_prefix('P').filter(|rest| !rest.is_empty() && !rest.ends_with('T'))?;
    let (date, time) = text.split_once('T').unwrap_or((text, ""));
    let mut total = Duration::ZERO;
    for (mut rest, units) in [(date, &[('D', 86_400)][..]), (time, &[('H', 3600), ('M', 60), ('S', 1)][..])] {
        for (unit, seconds) in units {
            let Some((number, after)) = rest.split_once(*unit) else { continue };
            let (whole, fraction) = number.split_once('.').filter(|_| *unit == 'S').unwrap_or((number, ""));
            let nanoseconds = digits(&format!("{fraction:0<9}")).filter(|_| fraction.len() <= 9)?;
            total += Duration::new(u64::from(digits(whole)?) * seconds, nanoseconds);
            rest = after;
        }
        if !rest.is_empty() {
            return None;
        }
    }
    Some(total)
}

fn digits(text: &str) -> Option<u32> {
    text.parse().ok().filter(|_| !text.starts_with('+'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offset_reset_takes_iso_8601_durations() {
        let parse = |duration: &str| OffsetReset::parse(&format!("by_duration:{duration}"));
        for (text, ms) in
            [("PT1H", 3_600_000), ("p2d", 172_800_000), ("P1DT1M0.25S", 86_460_250), ("PT0S", 0)]
        {
            assert_eq!(parse(text), Some(OffsetReset::ByDuration(Duration::from_millis(ms))), "{text}");
        }
        for text in ["", "P", "PT", "P1DT", "1H", "P1H", "PT1M1H", "PT-1H", "PT1.5H", "PTS", "P99999999999D"]
        {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
