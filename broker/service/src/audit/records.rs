//! Describes the records that define functions, tables and links. Does no I/O.
//!
//! Every producer can write them, so the broker reads them from the batch, and trusts no tool to report its change. A description
//! omits whatever may hold a secret: code, the values of variables, and a catalog's URL.

use super::text::{name, quoted};
use aws_lc_rs::digest::{SHA256, digest};
use cairn_base::ids::{PartitionIndex, TopicId};
use cairn_durable::TopicRole;
use cairn_link_state::Entry;
use cairn_metadata::ClusterState;
use cairn_pool::{Code, DEFINITIONS_PARTITION, Definition, TableDefinition};
use cairn_proto::record::{Batch, DecompressLimit};
use data_encoding::HEXLOWER;
use serde::Deserialize;

/// These limits bound the work for a batch that is not validated yet. One line stands for whatever exceeds them.
const DECOMPRESS_LIMIT: DecompressLimit = DecompressLimit { bytes_max: 4 << 20 };
const CHANGES_PER_BATCH_MAX: usize = 1000;
const UNREADABLE: &str = "unreadable";

/// What one line says about a change.
pub(super) struct Change {
    pub(super) action: &'static str,
    pub(super) resource: String,
    pub(super) detail: Option<String>,
}

/// Whether a partition's records can be administrative changes. A module's chunks are not: its definition has their digest.
pub(super) fn holds_definitions(topic: &str, partition: PartitionIndex) -> bool {
    match TopicRole::of(topic, false) {
        TopicRole::Functions(_) => partition.get() == DEFINITIONS_PARTITION,
        TopicRole::Link(_) | TopicRole::Schemas => true,
        _ => false,
    }
}

/// Returns the changes in a batch for a partition that [holds definitions](holds_definitions).
pub(super) fn changes(image: &ClusterState, topic: &str, batch: &Batch) -> Vec<Change> {
    let mut changes = Vec::new();
    if describe_all(image, TopicRole::of(topic, false), batch, &mut changes).is_none() {
        changes.push(Change {
            action: "write_definitions",
            resource: format!("topic:{topic}"),
            detail: None,
        });
    }
    changes
}

/// Returns `None` if some records remain undescribed.
fn describe_all(
    image: &ClusterState,
    role: TopicRole<'_>,
    batch: &Batch,
    changes: &mut Vec<Change>,
) -> Option<()> {
    for record in batch.records(DECOMPRESS_LIMIT).ok()? {
        let record = record.ok().filter(|_| changes.len() < CHANGES_PER_BATCH_MAX)?;
        let key = record.key.unwrap_or_default();
        let key = str::from_utf8(&key).unwrap_or_default();
        changes.extend(match role {
            TopicRole::Functions(pool) => of_pool(pool, key, record.value.as_deref()),
            TopicRole::Link(link) => of_link(image, link, key, record.value.as_deref()),
            _ => return None,
        });
    }
    Some(())
}

/// Returns `None` for a record that the workers ignore.
fn of_pool(pool: &str, key: &str, value: Option<&[u8]>) -> Option<Change> {
    if let Some(table) = cairn_pool::table_of_key(key) {
        let action = value.map_or("delete_table", |_| "set_table");
        return Some(Change {
            action,
            resource: format!("table:{pool}/{table}"),
            detail: value.map(table_detail),
        });
    }
    let (function, action, detail) = match key.strip_prefix(&cairn_pool::redrive_request_key("")) {
        Some(function) => (function, value.map_or("delete_redrive_request", |_| "redrive_function"), None),
        None => (key, value.map_or("delete_function", |_| "set_function"), value.map(function_detail)),
    };
    cairn_pool::check_function_name(function).ok()?;
    Some(Change { action, resource: format!("function:{pool}/{function}"), detail })
}

fn function_detail(value: &[u8]) -> String {
    let Ok(Definition { version, revision, paused, spec, .. }) = Definition::decode(value) else {
        return UNREADABLE.into();
    };
    let sha256: String = match &spec.code {
        Code::Wasm(module) => name(&module.sha256),
        Code::Jq(jq) => HEXLOWER.encode(digest(&SHA256, jq.expression.as_bytes()).as_ref()),
    };
    format!(
        "version={version} revision={revision} paused={paused} from={} to={} on_error={} engine={} sha256={sha256} env={}",
        name(&spec.input),
        Vec::from_iter(spec.written_topics().map(name)).join(","),
        spec.on_error.name(),
        spec.code.engine(),
        Vec::from_iter(spec.env.keys().map(|variable| name(variable))).join(","),
    )
}

fn table_detail(value: &[u8]) -> String {
    let Ok(TableDefinition { revision, paused, start, spec, .. }) = TableDefinition::decode(value) else {
        return UNREADABLE.into();
    };
    format!(
        "revision={revision} paused={paused} from={} to={} format={} start={}",
        name(&spec.input),
        quoted(&spec.destination),
        spec.format.name(),
        start.map_or("none", |start| start.from.name()),
    )
}

#[derive(Deserialize)]
struct LinkValue {
    entry: Entry,
}

/// Returns `None` for the status and the progress that a running link writes.
fn of_link(image: &ClusterState, link: &str, key: &str, value: Option<&[u8]>) -> Option<Change> {
    let (scope, rest) = key.split_once('/')?;
    if !matches!(rest.split('/').next()?, "link" | "topic" | "acl" | "cutover" | "loss") {
        return None;
    }
    let state = match value.map(|value| serde_json::from_slice::<LinkValue>(value).map(|stored| stored.entry))
    {
        None => "removed".to_owned(),
        Some(Err(_)) => UNREADABLE.to_owned(),
        Some(Ok(Entry::Link(definition))) => format!("source={}", name(&definition.source_cluster)),
        Some(Ok(Entry::Cutover(cutover))) => {
            format!("phase={:?} forced={}", cutover.phase, cutover.is_forced)
        }
        Some(Ok(Entry::Loss(loss))) => loss.acknowledged.then(|| "acknowledged".to_owned())?,
        Some(Ok(_)) => "set".to_owned(),
    };
    let topic = scope.parse().ok().and_then(|id| image.topic(TopicId(id)));
    let key = topic.map_or_else(|| key.to_owned(), |topic| format!("{}/{rest}", topic.name));
    let detail = Some(format!("{} {state}", name(&key)));
    Some(Change { action: "alter_link", resource: format!("link:{link}"), detail })
}
