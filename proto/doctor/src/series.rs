//! Forecasts and anomaly detection on a broker's history. Everything rests on quantiles, so single outliers have no effect.
//! `series/tests.rs` measures detection delays and false alarms on generated series.

use cairn_proto::v1::HistorySample;
use std::time::Duration;

/// A level shift must last this many samples (30 s).
const SHIFT_SAMPLES_MIN: usize = 6;
/// A level shift must follow this many samples (5 min) at the earlier level.
const BASELINE_SAMPLES_MIN: usize = 60;
/// Less traffic than this, in records per second, is too noisy to judge.
const TRAFFIC_MIN: f64 = 10.0;
/// Traffic has dropped if it is below this fraction of the baseline's 10th percentile.
const DROP_RATIO: f64 = 0.5;
/// Latency has risen if it is above this multiple of the baseline's 90th percentile, and above `LATENCY_MIN_MS`.
const RISE_RATIO: f64 = 3.0;
const LATENCY_MIN_MS: f64 = 100.0;
const DAY_MS: u64 = 86_400_000;
/// The distance from exactly one day ago that still counts as the same time of day.
const TIME_OF_DAY_MARGIN_MS: u64 = 900_000;

/// A disk's sync time is the median over this many samples (40 s), of which at least half must contain a sync.
const SYNC_SAMPLES: usize = 8;

/// A forecast reaches this many times as far as the period that it is based on, and at most one day.
const REACH: f64 = 10.0;
/// The reach of periods of 30 minutes or more, until the history covers a day.
const FIRST_DAY_REACH: f64 = 1.5;

/// Converts a count for statistics, where rounding does not matter.
pub(super) fn float(count: u64) -> f64 {
    count as f64
}

/// Converts a result back. Saturates, and maps negative values to 0.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the cast saturates")]
pub(super) fn whole(value: f64) -> u64 {
    value.round() as u64
}

/// The value that `percent` of the others are below. With an even count, the median is the lower middle value.
pub(super) fn percentile(values: impl IntoIterator<Item = f64>, percent: usize) -> Option<f64> {
    let mut values: Vec<f64> = values.into_iter().collect();
    let rank = values.len().checked_sub(1)? * percent / 100;
    Some(*values.select_nth_unstable_by(rank, f64::total_cmp).1)
}

pub(super) fn median(values: impl IntoIterator<Item = f64>) -> Option<f64> {
    percentile(values, 50)
}

fn last<T>(values: &[T], count: usize) -> Option<&[T]> {
    values.get(values.len().checked_sub(count)?..)
}

/// Records per second.
pub(super) fn record_rate(sample: &HistorySample) -> f64 {
    float(sample.records) * 1000.0 / float(sample.interval_ms.max(1))
}

fn mean_ms(total_us: u64, count: u64) -> Option<f64> {
    (count > 0).then(|| float(total_us) / float(count) / 1000.0)
}

/// The typical duration of a recent sync in milliseconds, or `None` if the broker has synced too rarely.
pub(super) fn sync_time_ms(history: &[HistorySample]) -> Option<f64> {
    let recent = history.iter().rev().take(SYNC_SAMPLES);
    let means: Vec<f64> = recent.filter_map(|sample| mean_ms(sample.sync_us, sample.syncs)).collect();
    (means.len() * 2 >= SYNC_SAMPLES).then(|| median(means))?
}

/// A series that has left its earlier level and stayed away.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Shift {
    /// The median before the shift.
    pub(super) before: f64,
    /// The median since.
    pub(super) after: f64,
}

/// Splits a series before its trailing run of shifted values. Returns `None` if either part is too short.
fn split_at_shift(values: &[f64], is_shifted: impl Fn(f64) -> bool) -> Option<(&[f64], &[f64])> {
    let start = values.iter().rposition(|value| !is_shifted(*value))? + 1;
    let (before, after) = values.split_at_checked(start)?;
    (before.len() >= BASELINE_SAMPLES_MIN && after.len() >= SHIFT_SAMPLES_MIN).then_some((before, after))
}

/// Finds a drop in `rates`, the records per second of each recent sample. `yesterday` is the lowest rate at this time on
/// the previous day, if known: a drop to a similar rate is a daily cycle.
pub(super) fn traffic_drop(rates: &[f64], yesterday: Option<f64>) -> Option<Shift> {
    let level = percentile(rates.iter().copied(), 75)?;
    let (before, after) = split_at_shift(rates, |rate| rate < level * DROP_RATIO)?;
    let usual_low = percentile(before.iter().copied(), 10).filter(|low| *low >= TRAFFIC_MIN)?;
    let shift = Shift { before: median(before.iter().copied())?, after: median(after.iter().copied())? };
    (shift.after < usual_low.min(yesterday.unwrap_or(f64::MAX)) * DROP_RATIO).then_some(shift)
}

/// The samples of a long history that are from this time on the previous day.
pub(super) fn same_time_yesterday(long: &[HistorySample]) -> impl Iterator<Item = &HistorySample> {
    long.iter().filter(|sample| sample.age_ms.abs_diff(DAY_MS) <= TIME_OF_DAY_MARGIN_MS)
}

/// Finds a rise in the mean produce latency, in milliseconds, that did not also happen at this time on the previous day.
pub(super) fn latency_rise(recent: &[HistorySample], long: &[HistorySample]) -> Option<Shift> {
    let latency = |sample: &HistorySample| mean_ms(sample.produce_us, sample.produces);
    // Without recent requests, the end of the series would describe the past.
    last(recent, SHIFT_SAMPLES_MIN)?.iter().find_map(latency)?;
    let latencies: Vec<f64> = recent.iter().filter_map(latency).collect();
    let level = percentile(latencies.iter().copied(), 25)?;
    let (before, after) = split_at_shift(&latencies, |value| value > level * RISE_RATIO)?;
    let usual_high = percentile(before.iter().copied(), 90)?;
    let usual_high = same_time_yesterday(long).filter_map(latency).fold(usual_high, f64::max);
    let shift = Shift { before: median(before.iter().copied())?, after: median(after.iter().copied())? };
    (shift.after > LATENCY_MIN_MS.max(usual_high * RISE_RATIO)).then_some(shift)
}

/// A prediction that free space runs out.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Forecast {
    pub(super) remaining: Duration,
    pub(super) bytes_per_second: f64,
    /// The period that the prediction is based on.
    pub(super) basis: Duration,
}

/// Predicts when the disk is full, from the longest of these periods that gives a prediction: 24 h, 3 h, 30 min, 5 min, 45 s.
pub(super) fn disk_forecast(
    recent: &[HistorySample],
    long: &[HistorySample],
    free_bytes: u64,
) -> Option<Forecast> {
    // Disk use follows the daily cycle of the traffic, which only a comparison with the previous day tells from a slow decline.
    let slow_reach = match same_time_yesterday(long).map(|sample| sample.free_bytes).min() {
        Some(yesterday) if free_bytes < yesterday / 2 => REACH,
        Some(_) => 0.0,
        None => FIRST_DAY_REACH,
    };
    let slow = [last(long, 288), last(long, 36), last(recent, 360)].map(|window| (window, slow_reach));
    let fast = [last(recent, 60), last(recent, 9)].map(|window| (window, REACH));
    slow.into_iter().chain(fast).find_map(|(window, reach)| extrapolate(window?, free_bytes, reach))
}

fn extrapolate(window: &[HistorySample], free_bytes: u64, reach: f64) -> Option<Forecast> {
    let basis = Duration::from_millis(window.iter().map(|sample| sample.interval_ms).sum());
    // One large write or a fill that has ended is not a trend, so each half must show the decline by itself.
    let (first, second) = window.split_at_checked(window.len() / 2)?;
    let bytes_per_second = fill_rate(first)?.min(fill_rate(second)?);
    let horizon = (basis.as_secs_f64() * reach).min(float(DAY_MS) / 1000.0);
    let remaining = Duration::try_from_secs_f64(float(free_bytes) / bytes_per_second).ok()?;
    (bytes_per_second > 0.0 && remaining.as_secs_f64() < horizon).then_some(Forecast {
        remaining,
        bytes_per_second,
        basis,
    })
}

/// The median slope between the samples that are half the window apart, in bytes per second.
fn fill_rate(window: &[HistorySample]) -> Option<f64> {
    let pairs = window.iter().zip(window.iter().skip(window.len().div_ceil(2)));
    median(pairs.map(|(earlier, later)| {
        let seconds = float(earlier.age_ms.saturating_sub(later.age_ms).max(1)) / 1000.0;
        (float(earlier.free_bytes) - float(later.free_bytes)) / seconds
    }))
}

#[cfg(test)]
mod tests;
