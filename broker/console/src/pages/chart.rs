//! Line charts as inline SVG.

use super::format::{NONE, UNKNOWN, rounded, time};
use crate::api::history::{LagPoint, Point, float};
use maud::{Html, html};
use std::fmt::Write as _;

/// One line: its legend, and its value at a point.
type Line<P> = (&'static str, fn(&P) -> Option<f64>);

/// The smallest of 1, 2 or 5 times a power of ten that is at least `value`.
fn axis_top(value: f64) -> f64 {
    let tops = (-1..20).flat_map(|exponent| [1.0, 2.0, 5.0].map(|factor| factor * 10_f64.powi(exponent)));
    tops.into_iter().find(|top| value > 0.0 && *top >= value).unwrap_or(1.0)
}

/// Draws values in a square of 100 units. An absent value is a gap, and a value between two gaps is a dot.
fn path(values: &[Option<f64>], top: f64) -> String {
    let mut path = String::new();
    let mut is_drawing = false;
    let last = float(values.len().saturating_sub(1).max(1) as u64);
    for (index, value) in (0..).zip(values) {
        if let Some(value) = value {
            let x = 100.0 * float(index) / last;
            let y = 100.0 - 100.0 * value / top;
            // Writing to a String cannot fail.
            let _ =
                if is_drawing { write!(path, "L{x:.1} {y:.1}") } else { write!(path, "M{x:.1} {y:.1}h0") };
        }
        is_drawing = value.is_some();
    }
    path
}

/// The throughput and latency of the cluster or of one broker.
pub(super) fn activity(points: &[Point], is_complete: bool) -> Html {
    let throughput: &[Line<Point>] = &[("", |point| Some(point.records_per_second))];
    let latency: &[Line<Point>] =
        &[("produce", |point| point.produce_latency_ms), ("sync", |point| point.sync_latency_ms)];
    html! {
        (chart("Throughput", "records/s", throughput, points, |point| point.time_ms, is_complete))
        (chart("Mean latency", "ms", latency, points, |point| point.time_ms, is_complete))
    }
}

pub(super) fn lag(points: &[LagPoint]) -> Html {
    let is_complete = points.last().is_none_or(|point| point.lag.is_some());
    chart(
        "Consumer lag",
        "records",
        &[("", |point: &LagPoint| point.lag.map(float))],
        points,
        |point| point.time_ms,
        is_complete,
    )
}

/// Unless the data `is_complete`, the lines are grey and the current value is unknown.
fn chart<P>(
    title: &str,
    unit: &str,
    lines: &[Line<P>],
    points: &[P],
    time_of: fn(&P) -> i64,
    is_complete: bool,
) -> Html {
    let series: Vec<Vec<_>> = lines.iter().map(|(_, value)| points.iter().map(value).collect()).collect();
    let peak = series.iter().flatten().flatten().copied().fold(0.0, f64::max);
    let top = axis_top(peak);
    let latest = series.first().and_then(|values| *values.last()?).map_or_else(|| NONE.into(), rounded);
    let filled = series.first().filter(|values| values.len() > 1 && values.iter().all(Option::is_some));
    html! {
        figure.card.chart.partial[!is_complete] {
            figcaption { h3 { (title) } p { @if is_complete { strong { (latest) } " " (unit) } @else { strong { (UNKNOWN) } } } }
            @if let [first, .., last] = points {
                div.plot {
                    div.axis aria-hidden="true" { span { (rounded(top)) } span { (rounded(top / 2.0)) } span { "0" } }
                    svg viewBox="0 0 100 100" preserveAspectRatio="none" role="img"
                        aria-label={ (title) ", with a peak of " (rounded(peak)) " " (unit) } {
                        path.grid d="M0 0H100M0 50H100M0 100H100" {}
                        @if let Some(values) = filled { path.area d={ (path(values, top)) "V100H0Z" } {} }
                        @for (index, values) in series.iter().enumerate().rev() {
                            path.line.second[index > 0] d=(path(values, top)) {}
                        }
                    }
                    div.times {
                        span { (time(time_of(first), "%H:%M:%S")) }
                        @for (index, (legend, _)) in lines.iter().enumerate().filter(|_| lines.len() > 1) {
                            span.key.second[index > 0] { (legend) }
                        }
                        span { (time(time_of(last), "%H:%M:%S")) }
                    }
                }
            } @else {
                p.state { (if is_complete { "There are not enough samples yet." } else { "No samples are available." }) }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn axis_labels_and_gaps() {
        assert_eq!([0.0, 0.3, 1.0, 1200.0].map(axis_top), [1.0, 0.5, 1.0, 2000.0]);
        assert_eq!([0.0, 0.25, 10.0, 12_345.6, 2e6].map(rounded), ["0", "0.25", "10", "12,346", "2M"]);
        assert_eq!(
            path(&[Some(0.0), Some(1.0), None, Some(2.0), None], 2.0),
            "M0.0 100.0h0L25.0 50.0M75.0 0.0h0"
        );
    }
}
