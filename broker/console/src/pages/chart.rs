//! Line charts as inline SVG.

use super::format::{NONE, number, time};
use crate::api::history::{Point, float};
use maud::{Markup, html};
use std::fmt::Write as _;

/// One line: its legend, and its value at a point.
pub(super) type Line = (&'static str, fn(&Point) -> Option<f64>);

/// The smallest of 1, 2 or 5 times a power of ten that is at least `value`.
fn axis_top(value: f64) -> f64 {
    let tops = (-1..20).flat_map(|exponent| [1.0, 2.0, 5.0].map(|factor| factor * 10_f64.powi(exponent)));
    tops.into_iter().find(|top| value > 0.0 && *top >= value).unwrap_or(1.0)
}

fn label(value: f64) -> String {
    match value {
        1e9.. => format!("{:.1}B", value / 1e9).replace(".0", ""),
        1e6.. => format!("{:.1}M", value / 1e6).replace(".0", ""),
        100.0.. => number(format!("{value:.0}")),
        1.0.. => format!("{value:.1}").replace(".0", ""),
        _ => format!("{:.2}", value.abs()).trim_end_matches('0').trim_end_matches('.').to_owned(),
    }
}

/// Draws values in a square of 100 units. An absent value is a gap, and a value between two gaps is a dot.
fn path(values: &[Option<f64>], top: f64) -> String {
    let (mut path, mut is_drawing) = (String::new(), false);
    let last = float(values.len().saturating_sub(1).max(1) as u64);
    for (index, value) in (0..).zip(values) {
        if let Some(value) = value {
            let (x, y) = (100.0 * float(index) / last, 100.0 - 100.0 * value / top);
            // Writing to a String cannot fail.
            let _ =
                if is_drawing { write!(path, "L{x:.1} {y:.1}") } else { write!(path, "M{x:.1} {y:.1}h0") };
        }
        is_drawing = value.is_some();
    }
    path
}

pub(super) fn chart(title: &str, unit: &str, lines: &[Line], points: &[Point]) -> Markup {
    let series: Vec<Vec<_>> = lines.iter().map(|(_, value)| points.iter().map(value).collect()).collect();
    let peak = series.iter().flatten().flatten().copied().fold(0.0, f64::max);
    let top = axis_top(peak);
    let latest = series.first().and_then(|values| *values.last()?).map_or_else(|| NONE.into(), label);
    let filled = series.first().filter(|values| values.len() > 1 && values.iter().all(Option::is_some));
    html! {
        figure.card.chart {
            figcaption { h3 { (title) } p { strong { (latest) } " " (unit) } }
            @if let (Some(first), Some(last)) = (points.first(), points.last()) {
                div.plot {
                    div.axis aria-hidden="true" { span { (label(top)) } span { (label(top / 2.0)) } span { "0" } }
                    svg viewBox="0 0 100 100" preserveAspectRatio="none" role="img"
                        aria-label={ (title) ", with a peak of " (label(peak)) " " (unit) } {
                        path.grid d="M0 0H100M0 50H100M0 100H100" {}
                        @if let Some(values) = filled { path.area d={ (path(values, top)) "V100H0Z" } {} }
                        @for (index, values) in series.iter().enumerate().rev() {
                            path.line.second[index > 0] d=(path(values, top)) {}
                        }
                    }
                    div.times {
                        span { (time(first.time_ms, "%H:%M:%S")) }
                        @for (index, (legend, _)) in lines.iter().enumerate().filter(|_| lines.len() > 1) {
                            span.key.second[index > 0] { (legend) }
                        }
                        span { (time(last.time_ms, "%H:%M:%S")) }
                    }
                }
            } @else {
                p.state { "The first samples appear ten seconds after startup." }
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
        assert_eq!([0.0, 0.25, 10.0, 12_345.6, 2e6].map(label), ["0", "0.25", "10", "12,346", "2M"]);
        assert_eq!(
            path(&[Some(0.0), Some(1.0), None, Some(2.0), None], 2.0),
            "M0.0 100.0h0L25.0 50.0M75.0 0.0h0"
        );
    }
}
