//! Estimates when imported batches arrived at a source that does not report it. Kafka expires records by their timestamps, so
//! those are the age that the copy keeps. Reads no clock and does no I/O.

use cairn_record::Arrival;
use cairn_storage::LogOptions;

/// An earlier timestamp, before March 1973, is absent or in seconds.
const TIMESTAMP_MIN_MS: i64 = 100_000_000_000;

/// Returns the arrival that the batches' greatest `timestamps` show, or `None` if they must count as new. That is so if one of
/// them cannot be a time of arrival: a source with the copy's `options` would already have deleted such a record.
pub(crate) fn estimate_arrival(
    timestamps: impl Iterator<Item = i64> + Clone,
    options: &LogOptions,
    now_ms: i64,
) -> Option<Arrival> {
    // A segment's first record waits for its last one.
    let age_max_ms = options.retention_ms.map(|ms| ms.saturating_add(options.segment_ms.unwrap_or(0)));
    let earliest_ms = age_max_ms.map_or(0, |ms| now_ms.saturating_sub(ms)).max(TIMESTAMP_MIN_MS);
    let first_ms = timestamps.clone().min().filter(|first_ms| *first_ms >= earliest_ms)?;
    Some(Arrival::new(0, first_ms, timestamps.max()?, now_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plausible_timestamps_age_a_copy() {
        const NOW_MS: i64 = 1_700_000_000_000;
        let estimate = |timestamps: &[i64], retention_ms| {
            let options = LogOptions { retention_ms, segment_ms: Some(50), ..LogOptions::default() };
            let arrival = estimate_arrival(timestamps.iter().copied(), &options, NOW_MS)?;
            Some([NOW_MS - arrival.first_ms, NOW_MS - arrival.last_ms])
        };
        assert_eq!(estimate(&[NOW_MS - 20, NOW_MS - 150], Some(100)), Some([150, 20]));
        assert_eq!(estimate(&[NOW_MS - 20, NOW_MS - 151], Some(100)), None);
        assert_eq!(estimate(&[NOW_MS - 151], None), Some([151, 151]));
        for timestamps in [&[][..], &[-1], &[NOW_MS / 1000], &[NOW_MS - 20, NOW_MS / 1000]] {
            assert_eq!(estimate(timestamps, None), None, "{timestamps:?}");
        }
    }
}
