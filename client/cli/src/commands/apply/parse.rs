//! Parses a declaration file. Does no I/O.

use super::{
    document::{
        AclEntry, Document, EXPORT_END, EXPORT_START, QuotaEntry, SchemaEntry, TopicEntry, UserEntry,
    },
    function_entry::{FunctionEntry, label},
    group_entry::GroupEntry,
    state::{PasswordSource, State, Topic, User},
    table_entry::TableEntry,
    unique_keys::UniqueKeys,
    value::text,
};
use crate::{
    commands::{acl, quota, topic::config::plain_value},
    support::{credentials::FILE_BYTES_MAX, schemas::copy::RegistryCopy},
};
use cairn_client::{Acl, Operation, Permission, QuotaEntity, QuotaKey};
use cairn_proto::record::subject::{normalize, qualify};
use cairn_values::text::syntax_problem;
use serde_json::{Map, Value};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    path::Path,
};

/// Returns the copy of a registry that the file has, if any.
pub(super) fn registry(bytes: &[u8]) -> Result<Option<RegistryCopy>, String> {
    Ok(document(bytes)?.registry)
}

/// Returns what else the file declares, or its first problem.
pub(super) fn parse(bytes: &[u8]) -> Result<State, String> {
    let Document { topics, users, acls, quotas, schemas, functions, tables, groups, registry: _ } =
        document(bytes)?;
    Ok(State {
        topics: topics.map(|entries| section("topics", entries, topic)).transpose()?,
        users: users.map(|entries| section("users", entries, user)).transpose()?,
        acls: acls.map(acl_section).transpose()?,
        quotas: quotas.map(|entries| section("quotas", entries, limits)).transpose()?,
        schemas: schema_section(schemas.unwrap_or_default())?,
        functions: functions.map(function_section).transpose()?,
        tables: tables.map(table_section).transpose()?,
        groups: groups.map(|entries| section("groups", entries, group)).transpose()?,
    })
}

fn document(bytes: &[u8]) -> Result<Document, String> {
    // The reader stops at this size, and the start of a file may be valid on its own.
    if bytes.len() as u64 >= FILE_BYTES_MAX {
        return Err(format!("it must be smaller than {FILE_BYTES_MAX} bytes"));
    }
    let text = &cairn_values::file::text(bytes).map_err(|error| error.to_string())?;
    if text.trim_start().starts_with('{') {
        return serde_json::from_str(text)
            .map_err(|error| syntax_problem(text, error.line(), &error))
            .and_then(|UniqueKeys| serde_json::from_str(text).map_err(|error| error.to_string()));
    }
    let [has_start, has_end] = [EXPORT_START, EXPORT_END].map(|marker| text.contains(marker));
    if has_start && !has_end {
        return Err(format!("it looks truncated: it has the line '{EXPORT_START}', but not '{EXPORT_END}'"));
    }
    let document = toml_document(text)?;
    if !has_start && document == Document::default() {
        return Err("it declares no topics, schemas, functions, tables, groups, users, acls or quotas".into());
    }
    Ok(document)
}

fn toml_document(text: &str) -> Result<Document, String> {
    toml::from_str(text).map_err(|error| {
        if text.lines().any(|line| {
            ["---", "topics:", "schemas:", "functions:", "tables:", "groups:", "users:", "acls:", "quotas:"]
                .contains(&line.trim_end())
        }) {
            return "it looks like YAML; write TOML or JSON".into();
        }
        let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
        let line = before.matches('\n').count() + 1;
        format!("line {line}: {}", syntax_problem(text, line, &error.message()))
    })
}

fn section<Entry, Key: Ord + Display, Item>(
    name: &str,
    entries: Vec<Entry>,
    convert: impl Fn(Entry) -> Result<(Key, Item), String>,
) -> Result<BTreeMap<Key, Item>, String> {
    let mut items = BTreeMap::new();
    for (number, entry) in (1_usize..).zip(entries) {
        let inserted = convert(entry).and_then(|(key, item)| insert_once(&mut items, key, item));
        inserted.map_err(|problem| format!("entry {number} of {name}: {problem}"))?;
    }
    Ok(items)
}

fn insert_once<Key: Ord + Display, Item>(
    items: &mut BTreeMap<Key, Item>,
    key: Key,
    item: Item,
) -> Result<(), String> {
    if items.contains_key(&key) {
        return Err(format!("{key} appears twice"));
    }
    items.insert(key, item);
    Ok(())
}

fn topic(entry: TopicEntry) -> Result<(String, Topic), String> {
    let TopicEntry { name, partitions, replication_factor, config: settings } = entry;
    let mut config = BTreeMap::new();
    flatten("", settings, &mut config)?;
    Ok((name, Topic { partitions, replication_factor, config }))
}

fn group(entry: GroupEntry) -> Result<(String, BTreeMap<String, String>), String> {
    let mut config = BTreeMap::new();
    flatten("", entry.config, &mut config)?;
    Ok((entry.name, config))
}

/// TOML reads an unquoted `retention.ms` as the key `ms` in a table `retention`.
fn flatten(
    prefix: &str,
    settings: Map<String, Value>,
    config: &mut BTreeMap<String, String>,
) -> Result<(), String> {
    for (name, value) in settings {
        let name = format!("{prefix}{name}");
        match value {
            Value::Object(nested) if !nested.is_empty() => flatten(&format!("{name}."), nested, config)?,
            value => {
                let value = plain_value(&name, &text(&name, &value)?).map_err(|failure| failure.message)?;
                insert_once(config, name, value)?;
            }
        }
    }
    Ok(())
}

fn user(entry: UserEntry) -> Result<(String, User), String> {
    let password = match (entry.password_file, entry.password_env) {
        (Some(_), Some(_)) => return Err("set only one of password-file and password-env".into()),
        (file, variable) => file.map(PasswordSource::File).or(variable.map(PasswordSource::Variable)),
    };
    Ok((entry.name, User { password, is_super_user: false }))
}

/// Orders the entries so that each follows those whose declared schemas it references.
fn schema_section(entries: Vec<SchemaEntry>) -> Result<Vec<SchemaEntry>, String> {
    let mut waiting = section("schemas", entries, |entry| Ok((normalize(&entry.subject), entry)))?;
    let mut ordered = Vec::new();
    while let Some(first) = waiting.keys().next() {
        let ready = waiting.values().filter(|entry| {
            entry.references.iter().all(|to| {
                to.version.is_some() || !waiting.contains_key(&qualify(&entry.subject, &to.subject))
            })
        });
        let ready: Vec<String> = ready.map(|entry| normalize(&entry.subject)).collect();
        if ready.is_empty() {
            return Err(format!("the references of schema {first} lead to a cycle"));
        }
        ordered.extend(ready.iter().filter_map(|subject| waiting.remove(subject)));
    }
    Ok(ordered)
}

fn function_section(entries: Vec<FunctionEntry>) -> Result<Vec<FunctionEntry>, String> {
    let checked = section("functions", entries, |entry| {
        entry.options(Path::new(""))?;
        Ok((label(entry.pool(), &entry.name), entry))
    });
    Ok(checked?.into_values().collect())
}

fn table_section(entries: Vec<TableEntry>) -> Result<Vec<TableEntry>, String> {
    let checked = section("tables", entries, |entry| {
        entry.table()?;
        Ok((label(entry.pool(), &entry.name), entry))
    });
    Ok(checked?.into_values().collect())
}

fn acl_section(entries: Vec<AclEntry>) -> Result<BTreeSet<Acl>, String> {
    let mut acls = BTreeSet::new();
    for (number, entry) in (1_usize..).zip(entries) {
        acls.extend(expand(entry).map_err(|problem| format!("entry {number} of acls: {problem}"))?);
    }
    Ok(acls)
}

fn expand(entry: AclEntry) -> Result<Vec<Acl>, String> {
    let AclEntry { principal, allow, deny, topics, groups, transactional_ids, cluster, prefixed, host } =
        entry;
    let patterns = acl::Resources {
        topic: topics,
        group: groups,
        transactional_id: transactional_ids,
        cluster,
        prefixed,
    }
    .patterns();
    let principal = acl::principal(&principal)?;
    let host = host.as_deref().unwrap_or("*");
    let mut acls = Vec::new();
    for (permission, names) in [(Permission::Allow, allow), (Permission::Deny, deny)] {
        for name in names {
            let operation = name.parse::<Operation>().map_err(|unknown| format!("{name:?}: {unknown}"))?;
            acls.extend(
                patterns
                    .iter()
                    .map(|pattern| Acl::new(permission, &principal, operation, pattern.clone()).host(host)),
            );
        }
    }
    if acls.is_empty() {
        return Err("it needs allow or deny, and one of topics, groups, transactional-ids and cluster".into());
    }
    acls.iter().try_for_each(Acl::check)?;
    Ok(acls)
}

fn limits(entry: QuotaEntry) -> Result<(QuotaEntity, BTreeMap<QuotaKey, f64>), String> {
    let QuotaEntry { user, client_id, ip, limits } = entry;
    let entity = quota::EntityArgs { user, client_id, ip }.entity().map_err(|failure| failure.message)?;
    let mut values = BTreeMap::new();
    for (name, value) in limits {
        let (key, value) = quota::quota(&format!("{name}={}", text(&name, &value)?))
            .map_err(|problem| format!("{name}: {problem}"))?;
        insert_once(&mut values, key, value)?;
    }
    Ok((entity, values))
}
