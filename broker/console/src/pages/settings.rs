//! A topic's settings, with durations and sizes in the units that people use.

use super::{
    View,
    format::escape,
    forms::Action,
    layout::{Tone, badge},
    listing::{
        Column::{Actions, Extra, Text},
        table,
    },
    topic::frame,
};
use crate::{
    api::settings::{Setting, Source},
    caller::Caller,
    methods::DESCRIBE_TOPIC,
    problem::{Problem, Result},
};
use axum::extract::Path;
use cairn_proto::v1;
use cairn_values::{
    format::{bytes, counted, duration},
    setting::with_exact_unit,
};
use maud::{Markup, html};
use serde_json::json;

const TIME_UNITS: [(u64, &str); 4] =
    [(86_400_000, "day"), (3_600_000, "hour"), (60_000, "minute"), (1000, "second")];

/// Formats the value of a setting that is a duration, a size or no limit.
pub(super) fn readable(name: &str, value: &str) -> Option<String> {
    let number: i64 = value.parse().ok()?;
    if number == i64::MAX || (number == -1 && name.starts_with("retention.")) {
        return Some("unlimited".into());
    }
    match (name.rsplit('.').next()?, u64::try_from(number).ok()?) {
        ("bytes", size) => Some(bytes(size).replace(".0 ", " ")),
        ("ms", ms) => Some(match TIME_UNITS.into_iter().find(|(size, _)| ms >= *size) {
            Some((size, unit)) if ms.is_multiple_of(size) => counted(ms / size, unit),
            _ if ms < 60_000 => format!("{ms} ms"),
            _ => duration(ms),
        }),
        _ => None,
    }
}

pub(super) async fn page(caller: Caller, Path(name): Path<String>) -> Result<View> {
    let described = caller.call(DESCRIBE_TOPIC, v1::DescribeTopicRequest { name: name.clone() }).await?;
    let mut settings: Vec<Setting> = described.configs.into_iter().map(Into::into).collect();
    if settings.is_empty() {
        return Err(Problem::forbidden(
            "you need the operation describe-configs on this topic to see its settings",
        ));
    }
    settings.sort_by_key(|setting| setting.source != Source::Topic);
    let rows = html! { @for setting in &settings { tr { (setting_row(&name, setting)) } } };
    let content = html! { div.card.settings { (table("Settings", &[Text("Setting"), Text("Value"), Extra(&Text("Source")), Actions], rows)) } };
    Ok(frame(&name, "Settings", html! {}, content))
}

fn setting_row(topic: &str, setting: &Setting) -> Markup {
    let change =
        || Action::new("PATCH", format!("topics/{}", escape(topic))).done("The setting was changed.");
    let fields = html! {
        p { (setting.documentation) }
        label { span { "Value" } input name="set" data-kind="entry" data-key=(setting.name) value=(with_exact_unit(&setting.name, &setting.value)); }
        @if setting.name.ends_with(".ms") { p.muted { "You can add a unit, as in 30s, 12h or 7d." } }
        @if setting.name.ends_with(".bytes") { p.muted { "You can add a unit, as in 512MiB or 10GB." } }
    };
    html! {
        td.wide { code { (setting.name) } p.muted.extra { (setting.documentation) } }
        td.whole {
            @if let Some(text) = readable(&setting.name, &setting.value) { (text) p.muted.extra { (setting.value) } }
            @else { (setting.value) }
        }
        td.extra {
            @match setting.source {
                Source::Topic => { (badge(Tone::Good, "topic")) }
                Source::Cluster => { (badge(Tone::Neutral, "cluster")) }
                Source::Default => { span.muted { "default" } }
            }
        }
        td { div.actions {
            @if setting.source == Source::Topic { (change().body(json!({"reset": [setting.name]})).button("Reset")) }
            (change().dialog("Change", &setting.name, fields))
        } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_sizes_and_missing_limits_are_readable() {
        let times =
            ["604800000", "5400000", "1500", "0", "-1"].map(|value| readable("retention.ms", value).unwrap());
        assert_eq!(times, ["7 days", "1h 30m", "1500 ms", "0 ms", "unlimited"]);
        assert_eq!(readable("segment.bytes", "268435456").unwrap(), "256 MiB");
        assert_eq!(
            [readable("local.retention.ms", "-2"), readable("min.insync.replicas", "2")],
            [None, None]
        );
    }
}
