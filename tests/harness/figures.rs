//! Medians, percentiles, and the one-line format that compares a result with its baseline.

use std::time::Duration;

/// Returns the median, or zero for an empty slice. With an even count, returns the lower of the two middle values.
pub fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted.get(sorted.len().saturating_sub(1) / 2).copied().unwrap_or(0.0)
}

/// The smallest value that at least this share (0 to 1) of the durations do not exceed, in microseconds.
pub fn percentile_us(durations: &mut [Duration], quantile: f64) -> f64 {
    durations.sort_unstable();
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a share of a length is an index"
    )]
    let index = ((durations.len() as f64 * quantile).ceil() as usize).saturating_sub(1);
    durations.get(index).map_or(0.0, |duration| duration.as_secs_f64() * 1e6)
}

/// Formats one result: the measurement and its baseline (each a name and a value), their ratio, and the target.
pub fn row(name: &str, value: f64, baseline_name: &str, baseline: f64, unit: &str, target: &str) -> String {
    let ratio = if baseline == 0.0 { f64::NAN } else { value / baseline };
    format!(
        "{name}: {value:.1} {unit} = {ratio:.2} x {baseline_name} ({baseline:.1} {unit}); to reach: {target}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_is_the_middle_one() {
        assert_eq!(median(&[3.0, 1.0, 2.0]), 2.0);
        assert_eq!(median(&[4.0, 1.0, 3.0, 2.0]), 2.0);
        assert_eq!(median(&[]), 0.0);
    }

    #[test]
    fn percentiles_count_from_below() {
        let mut durations: Vec<_> = (1..=100).rev().map(Duration::from_micros).collect();
        assert_eq!(percentile_us(&mut durations, 0.5).round(), 50.0);
        assert_eq!(percentile_us(&mut durations, 0.99).round(), 99.0);
        assert_eq!(percentile_us(&mut durations, 1.0).round(), 100.0);
    }
}
