//! Flattens a response into comparable fields: `topics[orders].partitions[0].error_code` is `NONE (0)`.
//! Broker-generated values (ids, times, addresses, messages) are replaced by placeholders. List elements are keyed by
//! their identity, not their position.
//!
//! The fields come from the message's pretty `Debug` form, so that every field of every API is compared without a line of
//! code for any of them.

use cairn_proto::kafka::ApiKey;
use std::collections::{BTreeMap, HashMap};

/// Path to value.
pub(crate) type Fields = BTreeMap<String, String>;

/// Fields that identify a list element. The first one that is present and has a meaningful value is used.
const IDENTITIES: [&str; 20] = [
    "transactional_id",
    "name",
    "topic",
    "topic_name",
    "resource_name",
    "key",
    "group_id",
    "group_instance_id",
    "partition_index",
    "partition",
    "partition_id",
    "index",
    "api_key",
    "log_dir",
    "batch_index",
    "topic_id",
    "member_id",
    "producer_id",
    "replica_id",
    "first_offset",
];
/// Broker-generated ids, which must recur in the same places. Fields in one row share their placeholders.
const GENERATED_IDS: [(&str, &[&str]); 5] = [
    ("topic", &["topic_id"]),
    ("producer", &["producer_id"]),
    ("member", &["member_id", "leader"]),
    ("session", &["session_id"]),
    ("cluster", &["cluster_id"]),
];
/// Fields for which only presence is compared.
const MASKED: [&str; 8] = [
    "host",
    "port",
    "log_dir",
    "total_bytes",
    "usable_bytes",
    "partition_size",
    "documentation",
    "client_host",
];
/// Epochs of KIP-848 groups. The brokers count them differently, so all positive values are equal.
const GROUP_EPOCHS: [&str; 3] = ["member_epoch", "group_epoch", "assignment_epoch"];
/// Not compared at all.
const DROPPED: [&str; 2] = ["error_message", "batch_index_error_message"];
/// Numbers from this value up are taken to be timestamps in milliseconds.
const TIME_MS_MIN: i64 = 1_000_000_000_000;

/// The placeholders assigned so far to broker-generated values, by kind and value.
#[derive(Debug, Default)]
pub(crate) struct Placeholders(HashMap<(&'static str, String), String>);

#[derive(Debug)]
enum Tree {
    Leaf(String),
    Struct(Vec<(String, Tree)>),
    List(Vec<Tree>),
}

/// The fields of a reply.
pub(crate) fn fields(reply: &impl std::fmt::Debug, ids: &mut Placeholders) -> Fields {
    let text = format!("{reply:#?}");
    let mut lines = text.lines().map(str::trim_start);
    let first = lines.next().unwrap_or_default();
    let tree = parse(first, &mut lines);
    let mut fields = Fields::new();
    flatten("", "", &tree, ids, &mut fields);
    fields
}

/// Parses a value from its first line, consuming the following lines that belong to it.
fn parse<'a>(first: &str, lines: &mut impl Iterator<Item = &'a str>) -> Tree {
    match first {
        opening if opening.ends_with('{') => {
            let mut rows = Vec::new();
            while let Some(line) = lines.next().filter(|line| !line.starts_with('}')) {
                if let Some((name, value)) = line.split_once(": ") {
                    rows.push((name.to_owned(), parse(value, lines)));
                }
            }
            Tree::Struct(rows)
        }
        opening if opening.ends_with('[') => {
            let mut elements = Vec::new();
            while let Some(line) = lines.next().filter(|line| !line.starts_with(']')) {
                elements.push(parse(line, lines));
            }
            Tree::List(elements)
        }
        opening if opening.ends_with('(') => {
            let value = lines.next().map(|line| parse(line, lines));
            lines.next();
            value.unwrap_or(Tree::Leaf(String::new()))
        }
        leaf => Tree::Leaf(leaf.strip_suffix(',').unwrap_or(leaf).to_owned()),
    }
}

fn flatten(path: &str, name: &str, tree: &Tree, ids: &mut Placeholders, out: &mut Fields) {
    match tree {
        Tree::Leaf(value) => {
            if let Some(value) = normalize(name, value, ids) {
                out.insert(path.to_owned(), value);
            }
        }
        Tree::Struct(rows) => {
            for (name, value) in rows {
                let path = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
                flatten(&path, name, value, ids, out);
            }
        }
        Tree::List(elements) => flatten_list(path, elements, ids, out),
    }
}

fn flatten_list(path: &str, elements: &[Tree], ids: &mut Placeholders, out: &mut Fields) {
    if elements.iter().all(|element| matches!(element, Tree::Leaf(_))) {
        let leaves = elements.iter().filter_map(|element| match element {
            Tree::Leaf(value) => Some(value.as_str()),
            _ => None,
        });
        out.insert(path.to_owned(), format!("[{}]", leaves.collect::<Vec<_>>().join(", ")));
        return;
    }
    let mut keyed: Vec<(String, &Tree)> =
        elements.iter().map(|element| (key(element, ids), element)).collect();
    // Sort elements that have an identity, so that both sides encounter ids in the same order.
    keyed.sort_by(|(left, _), (right, _)| left.cmp(right));
    let mut seen: BTreeMap<String, usize> = BTreeMap::new();
    for (key, element) in keyed {
        let count = seen.entry(key.clone()).or_default();
        *count += 1;
        let mut fields = Fields::new();
        flatten(&format!("{path}[{key}]"), "", element, ids, &mut fields);
        // Merge two elements of one topic that have different partitions. An exact repeat stays a separate element.
        let adds = fields.keys().any(|field| !out.contains_key(field));
        if *count > 1
            && (!adds
                || fields
                    .iter()
                    .any(|(field, value)| out.get(field).is_some_and(|existing| existing != value)))
        {
            fields.clear();
            flatten(&format!("{path}[{key} #{count}]"), "", element, ids, &mut fields);
        }
        out.extend(fields);
    }
}

fn key(element: &Tree, ids: &mut Placeholders) -> String {
    let Tree::Struct(rows) = element else { return "element".into() };
    let identity = |field: &&str| {
        let (name, value) = rows.iter().find(|(name, _)| name == field)?;
        let Tree::Leaf(value) = value else { return None };
        let empty = matches!(value.as_str(), "None" | "\"\"") || is_nil(value);
        (!empty).then(|| normalize(name, value, ids)).flatten()
    };
    let found = IDENTITIES.iter().find_map(identity);
    found.map_or_else(|| "nameless".into(), |found| found.trim_matches('"').to_owned())
}

fn is_nil(value: &str) -> bool {
    value == "00000000-0000-0000-0000-000000000000"
}

/// Returns whether a test case generated this value.
fn is_test_uuid(value: &str) -> bool {
    value.starts_with("00000000-0000-0000-0000-")
}

/// Returns an API's name, or its number if Cairn does not know it.
pub(crate) fn api_name(number: i16) -> String {
    ApiKey::from_number(number).map_or_else(|| number.to_string(), |api| api.name().into())
}

/// Returns a field's normalised value, or `None` if the field is not compared.
fn normalize(name: &str, value: &str, ids: &mut Placeholders) -> Option<String> {
    if DROPPED.contains(&name) {
        return None;
    }
    if name == "records" {
        return Some(if matches!(value, "None" | "b\"\"") { value.to_owned() } else { "batches".into() });
    }
    if name == "api_key" {
        return Some(value.parse().map_or_else(|_| value.to_owned(), api_name));
    }
    let number = value.parse::<i64>().ok();
    if MASKED.contains(&name) && !matches!(value, "None" | "\"\"" | "-1" | "0") {
        return Some("(one)".into());
    }
    if GROUP_EPOCHS.contains(&name) && number.is_some_and(|number| number > 0) {
        return Some("(positive)".into());
    }
    let kind = GENERATED_IDS.iter().find(|(_, fields)| fields.contains(&name)).map(|(kind, _)| *kind);
    let is_generated = match number {
        Some(number) => number > 0 || kind == Some("producer") && number == 0,
        None => value.len() >= 22 && !is_test_uuid(value),
    };
    match kind.filter(|_| is_generated) {
        Some(kind) => Some(ids.placeholder(kind, value)),
        None if number.is_some_and(|number| number >= TIME_MS_MIN) => Some("(a time)".into()),
        None => Some(value.to_owned()),
    }
}

impl Placeholders {
    /// Uses a topic's name as the placeholder for its id.
    pub(crate) fn register_topic(&mut self, id: uuid::Uuid, name: &str) {
        self.0.insert(("topic", id.to_string()), format!("(id of {name})"));
    }

    /// Uses a transactional id as the placeholder for its producer id.
    pub(crate) fn register_producer(&mut self, id: i64, transactional_id: &str) {
        self.0.insert(("producer", id.to_string()), format!("(id of {transactional_id})"));
    }

    fn placeholder(&mut self, kind: &'static str, value: &str) -> String {
        let number = self.0.keys().filter(|(other, _)| *other == kind).count() + 1;
        self.0.entry((kind, value.to_owned())).or_insert_with(|| format!("({kind} {number})")).clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use cairn_proto::kafka::{
        ErrorCode,
        fetch::{FetchResponse, FetchableTopicResponse, PartitionData},
        metadata::{MetadataResponse, MetadataResponseTopic},
    };
    use uuid::Uuid;

    #[test]
    fn list_elements_are_keyed_by_identity() {
        let topic = |name: &str, error_code| MetadataResponseTopic {
            error_code,
            name: Some(name.into()),
            topic_id: Uuid::new_v4(),
            ..Default::default()
        };
        let topics = vec![topic("b", ErrorCode::NONE), topic("a", ErrorCode::UNKNOWN_TOPIC_ID)];
        let response = MetadataResponse { topics, cluster_id: None, ..Default::default() };
        let fields = fields(&response, &mut Placeholders::default());
        assert_eq!(fields["topics[a].error_code"], "UNKNOWN_TOPIC_ID (100)");
        assert_eq!(fields["topics[a].topic_id"], "(topic 1)");
        assert_eq!(fields["topics[b].topic_id"], "(topic 2)");
        assert_eq!(fields["topics[b].partitions"], "[]");
        assert_eq!(fields["cluster_id"], "None");
        assert_eq!(fields["controller_id"], "-1");
    }

    #[test]
    fn generated_value_keeps_its_placeholder() {
        let mut ids = Placeholders::default();
        let topic_id = Uuid::new_v4();
        let partitions =
            vec![PartitionData { records: Some(Bytes::from_static(b"x")), ..Default::default() }];
        let topic = FetchableTopicResponse { topic_id, partitions, ..Default::default() };
        let response = FetchResponse { session_id: 77, responses: vec![topic], ..Default::default() };
        let first = fields(&response, &mut ids);
        assert_eq!(first["session_id"], "(session 1)");
        assert_eq!(first["responses[(topic 1)].partitions[0].records"], "batches");
        assert_eq!(fields(&response, &mut ids), first);
        let other = FetchResponse { session_id: 78, ..Default::default() };
        assert_eq!(fields(&other, &mut ids)["session_id"], "(session 2)");
        assert_eq!(fields(&FetchResponse::default(), &mut ids)["session_id"], "0");
    }
}
