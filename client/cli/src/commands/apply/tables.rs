//! Plans, creates and exports the tables of a declaration.
//!
//! As with functions, pruning affects only the pools that the file names. It deletes a table's definition, and none of its files.

use super::{
    difference::{Action, Difference},
    function_entry::label,
    table_entry::TableEntry,
};
use crate::{
    commands::table::create::create,
    support::{failure::Failure, session::Session},
};
use cairn_client::Client;
use cairn_function::{NewTable, delete_table, read_definitions};
use cairn_pool::{DEFAULT_POOL, Pool, TableDefinition, TableSpec};
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct TableStep {
    pub(super) difference: Difference,
    change: TableChange,
}

enum TableChange {
    Create(Box<NewTable>),
    Delete { pool: String, name: String },
}

impl TableStep {
    /// Makes the change, and returns the notes for the user.
    pub(super) async fn execute(&self, session: &Session) -> Result<BTreeSet<String>, Failure> {
        match &self.change {
            TableChange::Create(table) => Ok(create(table, session).await?.1),
            TableChange::Delete { pool, name } => {
                Box::pin(delete_table(&session.client, pool, name)).await?;
                Ok(BTreeSet::new())
            }
        }
    }
}

#[derive(Default)]
pub(super) struct TablePlan {
    pub(super) steps: Vec<TableStep>,
    /// The tables that the file lacks, and only pruning would delete.
    pub(super) kept: Vec<String>,
    pub(super) problems: Vec<String>,
}

/// Plans the entries. `topics` are those that exist after the run.
pub(super) async fn plan(
    entries: &[TableEntry],
    topics: &BTreeSet<String>,
    prune: bool,
    client: &Client,
) -> Result<TablePlan, Failure> {
    let mut pools: BTreeSet<&str> = entries.iter().map(TableEntry::pool).collect();
    pools.extend(entries.is_empty().then_some(DEFAULT_POOL));
    let mut plan = TablePlan::default();
    for pool in pools {
        let declared = entries.iter().filter(|entry| entry.pool() == pool).map(TableEntry::table);
        let declared: Vec<NewTable> = declared.collect::<Result<_, String>>().map_err(Failure::usage)?;
        for new in declared.iter().filter(|new| !topics.contains(&new.spec.input)) {
            let label = label(pool, &new.name);
            plan.problems.push(format!(
                "table {label}: it needs topic {}; add that to the file's topics",
                new.spec.input
            ));
        }
        plan.add_pool(pool, read_definitions(client, pool).await?, declared, prune);
    }
    Ok(plan)
}

impl TablePlan {
    /// Deletes first, so that a table under a new name can continue the destination of a pruned one. Does no I/O.
    fn add_pool(&mut self, pool: &str, mut state: Pool, declared: Vec<NewTable>, prune: bool) {
        state.tables.retain(|name, _| {
            if declared.iter().any(|new| new.name == *name) {
                return true;
            }
            if prune {
                let change = TableChange::Delete { pool: pool.to_owned(), name: name.clone() };
                let difference = Difference::new(Action::Delete, "table", label(pool, name));
                self.steps.push(TableStep { difference, change });
            } else {
                self.kept.push(format!("table {}", label(pool, name)));
            }
            !prune
        });
        for new in declared {
            if let Err(conflict) = state.check_table(&new.name, &new.spec) {
                self.problems.push(format!("table {}: {conflict}", label(pool, &new.name)));
                continue;
            }
            let old = state.tables.insert(new.name.clone(), Ok(TableDefinition::first(new.spec.clone(), 0)));
            let old = old.and_then(Result::ok).map(|old| old.spec);
            if old.as_ref() != Some(&new.spec) {
                let difference = difference(&new, old.as_ref());
                self.steps.push(TableStep { difference, change: TableChange::Create(Box::new(new)) });
            }
        }
    }
}

fn difference(NewTable { pool, name, spec, .. }: &NewTable, old: Option<&TableSpec>) -> Difference {
    let fields = |spec: &TableSpec| TableEntry::of(pool, name, spec).into_fields();
    let (action, from) = old.map_or((Action::Create, BTreeMap::new()), |old| (Action::Update, fields(old)));
    let to = fields(spec);
    let mut difference = Difference::new(action, "table", label(pool, name));
    for key in from.keys().chain(to.keys()).copied().collect::<BTreeSet<&str>>() {
        difference.field(key, from.get(key), to.get(key));
    }
    difference
}

/// Returns an entry for each table of every pool. Fails on an unreadable definition, which the result would lack.
pub(super) async fn export(client: &Client) -> Result<Vec<TableEntry>, Failure> {
    let topics = client.admin().list_topics().await?;
    let mut entries = Vec::new();
    for pool in topics.iter().filter_map(|topic| cairn_pool::pool_of_topic(&topic.name)) {
        for (name, stored) in read_definitions(client, pool).await?.tables {
            let unreadable =
                |reason| Failure::failed(format!("cannot read table {}: {reason}", label(pool, &name)));
            entries.push(TableEntry::of(pool, &name, &stored.map_err(unreadable)?.spec));
        }
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::{super::parse::parse, *};

    fn tables(entries: &str) -> Vec<NewTable> {
        let entries = parse(format!("tables = [{entries}]").as_bytes()).unwrap().tables.unwrap();
        entries.iter().map(|entry| entry.table().unwrap()).collect()
    }

    /// Returns the differences, and then the problems.
    fn planned(declared: &str, current: &str, prune: bool) -> Vec<String> {
        let mut state = Pool::default();
        for old in tables(current) {
            state.tables.insert(old.name, Ok(TableDefinition::first(old.spec, 0)));
        }
        let mut plan = TablePlan::default();
        plan.add_pool(DEFAULT_POOL, state, tables(declared), prune);
        plan.steps.iter().map(|step| step.difference.to_string()).chain(plan.problems).collect()
    }

    #[test]
    fn table_changes_its_settings_and_moves_only_through_pruning() {
        let table = |name, keys| format!("{{name = '{name}', from = 'a', to = 'file:///l/t', {keys}}}");
        let old = table("t", "format = 'json'");
        assert!(planned(&table("t", "format = 'JSON', start = 'positions'"), &old, true).is_empty());
        assert_eq!(
            planned(&table("t", "format = 'raw'"), &old, false),
            ["~ table t\n    format: json -> raw\n"]
        );
        let renamed = table("u", "format = 'json'");
        assert_eq!(planned(&renamed, &old, false), ["table u: table t already writes to this destination"]);
        let expected = ["- table t\n", "+ table u\n    format: json\n    from: a\n    to: file:///l/t\n"];
        assert_eq!(planned(&renamed, &old, true), expected);
    }

    #[test]
    fn exported_entry_declares_the_same_table() {
        for interval in ["1500ms", "10m"] {
            let declared = tables(&format!(
                "{{name = 't', pool = 'p', from = 'a', to = 'shop.t', catalog = 'https://c', format = 'json', \
                 columns = ['price:decimal(9,2)', 'a:b:long'], partition-by = 'hour', commit-interval = '{interval}'}}"
            ));
            let exported = serde_json::to_string(&TableEntry::of("p", "t", &declared[0].spec)).unwrap();
            assert_eq!(serde_json::from_str::<TableEntry>(&exported).unwrap().table().unwrap(), declared[0]);
        }
    }
}
