//! The dialog that deploys a jq function, or a new version of one.

use super::{
    format::{escape, function_url, list},
    forms::{Action, Kind, field, preset_choice},
};
use crate::{
    Need,
    api::functions::{Function, FunctionCode},
    caller::Caller,
    editor::change_needs,
};
use cairn_pool::{DEFAULT_POOL, OnError};
use maud::{Html, html};

fn action(path: &str, next: String) -> Action {
    Action::new("PUT", format!("functions/{path}"))
        .builder("function")
        .next(next)
        .done("The function is deployed.")
}

pub(super) fn new_function(caller: &Caller) -> Html {
    let fields = html! {
        div.pair {
            (field("Name", "name", Kind::Required, ""))
            label { span { "Pool" } input name="pool" value=(DEFAULT_POOL) required autocomplete="off"; }
        }
        div.pair { (field("Input topic", "from", Kind::Required, "")) (field("Start at", "start", Kind::Text, "beginning or end")) }
        input type="hidden" name="new" value="true";
        (version_fields(&[], &FunctionCode::default(), "", ""))
    };
    let deploy = action("{pool}/{name}", "/console/functions/{pool}/{name}".into());
    // The user chooses the pool, so each permission must hold for some pool.
    let needs = change_needs("");
    let deploy = deploy.only_if(needs.iter().all(|need| caller.may(Need::Any(need.0, need.1, &need.2))));
    deploy.dialog("Deploy function", "Deploy a jq function", fields)
}

/// Shows nothing for a function without jq code.
pub(super) fn new_version(function: &Function, is_allowed: bool) -> Html {
    let summary = &function.summary;
    let fields = html! {
        input type="hidden" name="from" value=[&summary.from];
        input type="hidden" name="expected_version_id" value=[&function.version_id];
        input type="hidden" name="env_names" value=(function.env_names.join("\n"));
        (version_fields(&summary.to, &function.code, function.on_error.unwrap_or_default(), "unchanged"))
        @if !function.env_names.is_empty() { p.muted { "Any line here replaces all current variables: " (list(&function.env_names)) "." } }
    };
    let path = format!("{}/{}", escape(&summary.pool), escape(&summary.name));
    let deploy = action(&path, function_url(&summary.pool, &summary.name));
    deploy.only_if(is_allowed && function.code.jq.is_some()).dialog(
        "Deploy version",
        "Deploy a new version",
        fields,
    )
}

fn version_fields(outputs: &[String], code: &FunctionCode, on_error: &str, empty_env: &str) -> Html {
    // An input would drop the line breaks of an expression.
    let text = |label: &str, name: &str, value: Option<&str>, placeholder: &str| {
        html! {
            label { span { (label) } textarea name=(name) rows="1" spellcheck="false" placeholder=(placeholder) { (value.unwrap_or_default()) } }
        }
    };
    html! {
        label { span { "Output topics, separated by commas" } input name="to" value=(outputs.join(", ")) required autocomplete="off"; }
        label {
            span { "Code in jq" }
            textarea name="jq" rows="5" spellcheck="false" required placeholder="select(.amount > 100)" { (code.jq.as_deref().unwrap_or_default()) }
        }
        div.pair {
            (text("Key expression", "key", code.key.as_deref(), "the input's key"))
            (text("Route expression", "route", code.route.as_deref(), "every output topic"))
        }
        div.pair {
            (text("Schema of the outputs", "schema", code.schema.as_deref(), "plain JSON"))
            (text("Protobuf message", "message", code.message.as_deref(), "the first"))
        }
        (preset_choice("Failed records", "on_error", OnError::ALL.map(OnError::name), on_error))
        (field("Environment, one NAME=VALUE on each line", "env", Kind::Pairs, empty_env))
    }
}
