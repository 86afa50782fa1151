//! A topic's settings, with durations and sizes in the units that people use.

use super::{
    View,
    format::{escape, readable},
    forms::Action,
    layout::{Tone, badge},
    listing::{
        Column::{Actions, Extra, Text},
        table,
    },
    topic::frame,
};
use crate::{
    Need,
    api::settings::{Setting, Source},
    caller::Caller,
    methods::DESCRIBE_TOPIC,
    problem::{Problem, Result},
};
use axum::extract::Path;
use cairn_access::Operation;
use cairn_proto::v1;
use cairn_values::setting::with_exact_unit;
use maud::{Html, html};
use serde_json::json;

pub(super) async fn page(caller: Caller, Path(name): Path<String>) -> Result<View> {
    let described = caller.call(DESCRIBE_TOPIC, v1::DescribeTopicRequest { name: name.clone() }).await?;
    let mut settings: Vec<Setting> = described.configs.into_iter().map(Into::into).collect();
    if settings.is_empty() {
        return Err(Problem::forbidden(
            "you need the operation describe-configs on this topic to see its settings",
        ));
    }
    settings.sort_by_key(|setting| setting.source != Source::Topic);
    let may_change = caller.may(Need::topic(Operation::AlterConfigs, &name));
    let rows = html! { @for setting in &settings { tr { (setting_row(&name, setting, may_change)) } } };
    let content = html! { div.card.settings { (table("Settings", &[Text("Setting"), Text("Value"), Extra(&Text("Source")), Actions], rows)) } };
    Ok(frame(&caller, &name, "Settings", html! {}, content))
}

fn setting_row(topic: &str, setting: &Setting, may_change: bool) -> Html {
    let change = || {
        Action::new("PATCH", format!("topics/{}", escape(topic)))
            .only_if(may_change)
            .compare(format!("/api/v1/topics/{}", escape(topic)))
            .done("The setting was changed.")
    };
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
