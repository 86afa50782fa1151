//! The subjects of the schema registry, and the parts that this page shares with a subject's.

use super::{
    View,
    findings::{About, findings},
    format::{escape, number},
    forms::{Action, Kind, field, preset_choice},
    layout::{Tone, badge, heading},
    listing::{
        Column::{Extra, Number, Text},
        Listing,
    },
    payload::highlight,
};
use crate::{
    Need,
    caller::Caller,
    methods::{GET_SCHEMA_SETTINGS, LIST_SUBJECTS},
    problem::Result,
};
use axum::extract::Query;
use cairn_access::{Operation, ResourceType};
use cairn_proto::{v1, v2};
use cairn_schema::{Format, Level};
use maud::{Html, html};
use serde::Deserialize;

const GLOBAL_CONFIG: &str = "config";

#[derive(Deserialize)]
pub(super) struct SubjectsQuery {
    #[serde(default)]
    deleted: bool,
}

pub(super) fn subject_url(name: &str) -> String {
    format!("/console/subject?name={}", escape(name))
}

/// A format's name in prose.
pub(super) fn format_name(format: &str) -> &str {
    match format {
        "AVRO" => "Avro",
        "PROTOBUF" => "Protobuf",
        "JSON" => "JSON Schema",
        other => other,
    }
}

pub(super) async fn page(
    caller: Caller,
    listing: Listing,
    Query(query): Query<SubjectsQuery>,
) -> Result<View> {
    let request = v1::ListSubjectsRequest { include_deleted: query.deleted, ..Default::default() };
    let (listed, settings) = tokio::try_join!(
        caller.call_registry(LIST_SUBJECTS, request),
        caller.call_registry(GET_SCHEMA_SETTINGS, v1::GetSchemaSettingsRequest::default())
    )?;
    let page = listing.query.page(listed.subjects, |found| found.subject.clone())?;
    let columns = [
        Text("Subject"),
        Text("Format"),
        Extra(&Text("Compatibility")),
        Number("Latest version"),
        Extra(&Number("Schema id")),
        Extra(&Number("Versions")),
    ];
    let fields = html! {
        (field("Subject", "subject", Kind::Required, "orders-value"))
        (schema_fields(&v2::Schema::default()))
    };
    let register = register_action("{subject}")
        .needs(&caller, Need::Any(Operation::Write, ResourceType::Topic, ""))
        .dialog("Register schema", "Register a schema", fields);
    let filter = html! { label.check { input type="checkbox" name="deleted" value="true" checked[query.deleted]; "Show deleted subjects" } };
    let empty = "There are no subjects yet. One appears when a producer registers its schema.";
    let config = caller.may(Need::cluster(Operation::AlterConfigs)).then_some(GLOBAL_CONFIG);
    let body = html! {
        (heading("Schemas", "The subjects in the schema registry.", register))
        (findings(&caller, About::Schemas, ""))
        (settings_strip("Default compatibility", config, &settings))
        (listing.search("subjects", filter))
        (listing.card("subjects", empty, &page, &columns, row))
    };
    Ok(View::new("Schemas", body))
}

fn row(subject: &v1::SubjectSummary) -> Html {
    html! {
        td.wide {
            a href=(subject_url(&subject.subject)) { (subject.subject) }
            @if subject.deleted { " " (badge(Tone::Warning, "deleted")) }
        }
        td { (format_name(&subject.format)) }
        td.extra { (subject.compatibility) }
        td.number { (subject.latest_version) }
        td.number.extra { (subject.latest_id) }
        td.number.extra { (number(subject.versions)) }
    }
}

pub(super) fn register_action(escaped_subject: &str) -> Action {
    Action::registry("POST", &format!("subjects/{escaped_subject}/versions"))
        .builder("schema")
        .compare(format!("/subjects/{escaped_subject}/versions"))
        .next(format!("/console/subject?name={escaped_subject}"))
        .done("The schema is registered.")
}

/// A reference as the form takes it.
pub(super) fn reference_line(reference: &v1::SchemaReference) -> String {
    format!("{}={}:{}\n", reference.name, reference.subject, reference.version)
}

pub(super) fn schema_fields(start: &v2::Schema) -> Html {
    html! {
        (preset_choice("Format", "format", Format::ALL.map(Format::as_str), &start.format))
        label { span { "Schema" } textarea name="schema" rows="12" spellcheck="false" required { (start.text) } }
        label {
            span { "References, one on each line" }
            textarea name="references" rows="2" placeholder="NAME=SUBJECT:VERSION" {
                @for reference in &start.references { (reference_line(reference)) }
            }
        }
    }
}

/// Shows the level and the mode in force. `path` is the route that changes the level, if the caller may use it.
pub(super) fn settings_strip(label: &str, path: Option<&str>, settings: &v2::SchemaSettingsResponse) -> Html {
    let effective = settings.effective.clone().unwrap_or_default();
    let is_own =
        path != Some(GLOBAL_CONFIG) && settings.own.as_ref().is_some_and(|own| own.compatibility.is_some());
    let levels =
        preset_choice("Level", "compatibility", Level::ALL.map(Level::as_str), effective.compatibility());
    html! {
        @if settings.external {
            p.notice.warning {
                "The registry is read-only, because another registry or a mirror writes its topic. To take it over, stop that writer and run "
                code { "cairn schema adopt" } "."
            }
        }
        div.card.strip {
            p {
                (label) ": " strong { (effective.compatibility()) }
                @if effective.mode() != "READWRITE" { " " (badge(Tone::Warning, format!("mode {}", effective.mode()))) }
            }
            @if let Some(path) = path { div.actions {
                @if is_own {
                    (Action::registry("DELETE", path).done("The configuration was reset.").dialog("Reset", "Reset this configuration", html! {
                        p { "The level " (effective.compatibility()) " and any further settings of its own are deleted. The defaults then apply." }
                    }))
                }
                (Action::registry("PUT", path).compare(format!("/{path}")).done("The level was changed.").dialog("Change", label, levels))
            } }
        }
        @if let Some(json) = &effective.extended { section.card.schema {
            header { h2 { "Further settings" } }
            pre { code { (highlight(&cairn_schema::pretty(json))) } }
        } }
    }
}
