//! One subject: its versions, one version's schema, and its difference from another.

use super::{
    View,
    difference::difference,
    format::escape,
    forms::Action,
    layout::{Tone, badge, heading},
    payload::highlight,
    subjects::{format_name, reference_line, register_action, schema_fields, settings_strip, subject_url},
};
use crate::{
    Need,
    caller::Caller,
    codec,
    methods::{GET_SCHEMA_SETTINGS, GET_SCHEMA_VERSION},
    problem::{Problem, Result},
};
use axum::{
    extract::{Path, Query},
    response::Redirect,
};
use cairn_access::Operation;
use cairn_proto::{
    record::subject::{qualify, split},
    v1,
    v2::{self, SchemaVersion, list_schema_versions_request::Filter},
};
use cairn_schema::Format;
use maud::{Html, html};
use serde::Deserialize;

/// A page shows a schema up to this size, after indentation. A larger one is available as a download.
const TEXT_BYTES_MAX: usize = 256 << 10;
const REFERRERS_SHOWN_MAX: usize = 100;

#[derive(Deserialize)]
pub(super) struct SubjectQuery {
    name: String,
    /// By default the latest.
    version: Option<i32>,
    /// The version to compare with; by default the preceding one.
    base: Option<i32>,
}

#[derive(Deserialize)]
pub(super) struct IdQuery {
    /// The subject to open, if it has the id. It also selects the id's context.
    subject: Option<String>,
}

struct Subject {
    /// Without their schemas.
    versions: Vec<SchemaVersion>,
    shown: SchemaVersion,
    base: Option<SchemaVersion>,
    referrers: Vec<SchemaVersion>,
    settings: v2::SchemaSettingsResponse,
    /// What the caller may do with the subject.
    allowed: Vec<Operation>,
}

fn version_url(subject: &str, version: i32) -> String {
    format!("{}&version={version}", subject_url(subject))
}

/// Leads from a record's schema id or GUID to a version that has it.
pub(super) async fn by_id(
    caller: Caller,
    Path(id): Path<String>,
    Query(query): Query<IdQuery>,
) -> Result<Redirect> {
    let subject = query.subject.unwrap_or_default();
    let versions = match id.parse::<i32>() {
        Ok(number) => caller.versions_with_id(number, subject.clone(), true).await?,
        Err(_) => caller.schema_versions(Filter::Guid(id.clone()), true).await?,
    };
    let best = versions
        .iter()
        .min_by_key(|found| (found.subject != subject, split(&found.subject).1 != subject, found.deleted));
    let best = best.ok_or_else(|| Problem::not_found(format!("no subject has schema {id}")))?;
    Ok(Redirect::to(&version_url(&best.subject, best.version)))
}

pub(super) async fn page(caller: Caller, Query(query): Query<SubjectQuery>) -> Result<View> {
    let subject = load(&caller, &query).await?;
    Ok(View::new(query.name, codec::run(&caller, move || subject.render()).await?))
}

async fn load(caller: &Caller, query: &SubjectQuery) -> Result<Subject> {
    let name = || query.name.clone();
    let get = |version| {
        let request = v2::GetSchemaVersionRequest {
            subject: name(),
            version,
            include_deleted: true,
            ..Default::default()
        };
        caller.call_registry(GET_SCHEMA_VERSION, request)
    };
    let versions = caller.schema_versions(Filter::Subject(name()), true).await?;
    let latest_up_to = |limit: i32| {
        let candidates = versions.iter().filter(|found| found.version <= limit);
        candidates.max_by_key(|found| (!found.deleted, found.version)).map(|found| found.version)
    };
    let version = query.version.or(latest_up_to(i32::MAX)).unwrap_or(1);
    let shown = get(version).await?.version.unwrap_or_default();
    let base = match query.base.filter(|base| *base != shown.version).or(latest_up_to(shown.version - 1)) {
        Some(base) => get(base).await?.version,
        None => None,
    };
    let reference = v1::SchemaReference { subject: name(), version: shown.version, ..Default::default() };
    let referrers = caller.schema_versions(Filter::Referencing(reference), true).await?;
    let request = v1::GetSchemaSettingsRequest { subject: Some(shown.subject.clone()) };
    let settings = caller.call_registry(GET_SCHEMA_SETTINGS, request).await?;
    let mut allowed = vec![Operation::Write, Operation::Delete, Operation::AlterConfigs];
    allowed.retain(|operation| caller.may(Need::Subject(*operation, &shown.subject)));
    Ok(Subject { versions, shown, base, referrers, settings, allowed })
}

/// Returns a version's schema with indented text, which is empty if it is too large.
fn indented(version: &SchemaVersion) -> v2::Schema {
    let fits = |text: &String| text.len() <= TEXT_BYTES_MAX;
    let schema = version.schema.clone().unwrap_or_default();
    let text = Some(schema.text).filter(fits).map(|text| cairn_schema::pretty(&text)).filter(fits);
    v2::Schema { text: text.unwrap_or_default(), ..schema }
}

/// Returns the heading and the indented JSON of a schema's metadata and rules.
fn contract(schema: &v2::Schema) -> Vec<(&'static str, String)> {
    let parts = [("Metadata", &schema.metadata), ("Rules", &schema.rule_set)];
    let indent = |json: &String| match json.len() <= TEXT_BYTES_MAX {
        true => cairn_schema::pretty(json),
        false => "too large to show here".to_owned(),
    };
    parts.into_iter().filter_map(|(name, json)| Some((name, indent(json.as_ref()?)))).collect()
}

/// Two versions may differ only in their references, metadata or rules, so those are compared too.
fn compare(old: &v2::Schema, new: &v2::Schema) -> Html {
    let lines = |schema: &v2::Schema| {
        let references = schema.references.iter().map(|found| format!("reference {}", reference_line(found)));
        let contract =
            contract(schema).into_iter().map(|(name, json)| format!("{name} {}\n", json.trim_end()));
        references.chain(contract).collect::<String>() + &schema.text
    };
    match old.text.is_empty() || new.text.is_empty() {
        true => html! { p.state { "These schemas are too large to compare here." } },
        false => difference(&lines(old), &lines(new)),
    }
}

/// A soft deletion, or the permanent one after it.
fn deletion(noun: &str, path: &str, name: &str, is_deleted: bool, next: &str) -> Html {
    let (label, consequence) = match is_deleted {
        false => (
            format!("Delete {noun}"),
            "Consumers can still read its records. A topic with validation rejects new ones.",
        ),
        true => (
            format!("Delete {noun} permanently"),
            "Its records can no longer be decoded, unless another subject has the same schema.",
        ),
    };
    let action = Action::registry("DELETE", &format!("{path}?permanent={is_deleted}"));
    action.next(next).done("Deleted.").confirmed(&label, &label, name, consequence)
}

impl Subject {
    /// The subject as a path segment, if the caller may do `operation`. A browser would resolve `.` and `..` to another route.
    fn segment(&self, operation: Operation) -> Option<String> {
        Some(escape(&self.shown.subject))
            .filter(|name| name != "." && name != ".." && self.allowed.contains(&operation))
    }

    fn render(&self) -> Html {
        let name = &self.shown.subject;
        let schema = indented(&self.shown);
        let is_deleted = self.versions.iter().all(|found| found.deleted);
        let actions = html! {
            @if let Some(segment) = self.segment(Operation::Delete) {
                (deletion("subject", &format!("subjects/{segment}"), name, is_deleted, "/console/schemas"))
            }
            @if let Some(segment) = self.segment(Operation::Write) {
                (register_action(&segment).dialog("Add version", "Register a version", schema_fields(&schema)))
            }
        };
        let config = self.segment(Operation::AlterConfigs).map(|segment| format!("config/{segment}"));
        html! {
            (heading(name, html! { a href="/console/schemas" { "All subjects" } }, actions))
            (settings_strip("Compatibility", config.as_deref(), &self.settings))
            @if self.versions.len() > 1 { (self.selection()) }
            @if let Some(base) = &self.base {
                @let (old, new) = if base.version < self.shown.version { (base, &self.shown) } else { (&self.shown, base) };
                section.card.schema {
                    header { h2 { "Changes from version " (old.version) " to " (new.version) } }
                    (compare(&indented(old), &indented(new)))
                }
            }
            (self.version(&schema))
        }
    }

    fn selection(&self) -> Html {
        let base = self.base.as_ref().unwrap_or(&self.shown);
        html! {
            form.toolbar {
                input type="hidden" name="name" value=(self.shown.subject);
                @for (label, name, selected) in [("Version", "version", self.shown.version), ("Compare with", "base", base.version)] {
                    label { span { (label) } select name=(name) { @for found in self.versions.iter().rev() {
                        option value=(found.version) selected[found.version == selected] {
                            (found.version) " (id " (found.id) @if found.deleted { ", deleted" } ")"
                        }
                    } } }
                }
                button { "Show" }
            }
        }
    }

    fn version(&self, schema: &v2::Schema) -> Html {
        let SchemaVersion { subject, version, id, deleted, guid, .. } = &self.shown;
        let link = |subject: &str, version| html! { a href=(version_url(subject, version)) { (subject) ", version " (version) } };
        let extension = match schema.format.parse() {
            Ok(Format::Avro) => "avsc",
            Ok(Format::Protobuf) => "proto",
            _ => "json",
        };
        html! {
            section.card.schema {
                header {
                    h2 {
                        "Version " (version) " " span.muted { (format_name(&schema.format)) ", schema id " (id) @if let Some(guid) = guid { ", GUID " (guid) } }
                        @if *deleted { " " (badge(Tone::Warning, "deleted")) }
                    }
                    div.actions {
                        a.button href={ "/schemas/ids/" (id) "/schema?subject=" (escape(subject)) } download={ (subject) "-" (version) "." (extension) } { "Download" }
                        @if let Some(segment) = self.segment(Operation::Delete).filter(|_| self.versions.len() > 1) {
                            @let path = format!("subjects/{segment}/versions/{version}");
                            (deletion("version", &path, &version.to_string(), *deleted, &subject_url(subject)))
                        }
                    }
                }
                @if !schema.references.is_empty() || !self.referrers.is_empty() { dl.facts {
                    @if !schema.references.is_empty() { div {
                        dt { "References" }
                        @for found in &schema.references { dd { code { (found.name) } ": " (link(&qualify(subject, &found.subject), found.version)) } }
                    } }
                    @if !self.referrers.is_empty() { div {
                        dt { "Referenced by" }
                        @for found in self.referrers.iter().take(REFERRERS_SHOWN_MAX) { dd { (link(&found.subject, found.version)) } }
                        @if self.referrers.len() > REFERRERS_SHOWN_MAX { dd { "and " (self.referrers.len() - REFERRERS_SHOWN_MAX) " more" } }
                    } }
                } }
                @if schema.text.is_empty() { p.state { "This schema is too large to show here." } }
                @else { pre #schema { code { @if extension == "proto" { (schema.text) } @else { (highlight(&schema.text)) } } } }
            }
            @for (name, json) in contract(schema) { section.card.schema {
                header { h2 { (name) } }
                pre { code { (highlight(&json)) } }
            } }
        }
    }
}
