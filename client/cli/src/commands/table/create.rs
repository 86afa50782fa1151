//! `cairn table create`: defines a table, or changes the settings of an existing one.

use super::target::read_no_worker_note;
use crate::{
    commands::function::target::PoolArg,
    support::{
        failure::Failure,
        session::Session,
        values::{self, DurationArg},
    },
};
use cairn_function::{CreatedTable, Effect, NewTable, parse_column};
use cairn_pool::{COMMIT_INTERVAL_DEFAULT, PartitionBy, StartFrom, TableFormat, TableSpec};
use clap::Args;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// Arguments of `table create`.
#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    /// Table name within the pool
    pub(crate) name: String,
    /// Input topic
    #[arg(long, value_name = "TOPIC")]
    pub(crate) from: String,
    /// URL of the table's folder, below the workers' --warehouse; with --catalog, NAMESPACE.NAME
    #[arg(long, value_name = "DESTINATION")]
    pub(crate) to: String,
    /// URL of a REST catalog, as in the workers' --catalog
    #[arg(long, value_name = "URL")]
    pub(crate) catalog: Option<String>,
    /// Where the columns come from: json, registry for Avro, Protobuf and JSON Schema, or raw for the bytes alone
    #[arg(long, value_name = "FORMAT", value_parser = parse_format)]
    pub(crate) format: TableFormat,
    /// Type of a top-level field, such as amount:double or price:decimal(9,2); can be repeated
    #[arg(long = "column", value_name = "NAME:TYPE", value_parser = parse_column)]
    pub(crate) columns: Vec<(String, String)>,
    /// Partition new rows by their timestamp: day, hour or none [default: day for a new Iceberg table, otherwise unchanged]
    #[arg(long, value_name = "UNIT", value_parser = parse_partition_by)]
    pub(crate) partition_by: Option<PartitionBy>,
    /// Time between two commits; after 60 small files in a row, small files wait 15 times as long [default: 1m]
    #[arg(long, value_name = "DURATION")]
    pub(crate) commit_interval: Option<DurationArg>,
    /// Where to continue if the destination has the rows of another topic: beginning, or positions for a link's copy
    #[arg(long, value_name = "WHERE", value_parser = parse_start)]
    pub(crate) start: Option<StartFrom>,
    #[command(flatten)]
    pub(crate) pool: PoolArg,
}

/// Parses the value of `--format`.
pub(crate) fn parse_format(text: &str) -> Result<TableFormat, String> {
    let found = TableFormat::ALL.into_iter().find(|format| format.name().eq_ignore_ascii_case(text.trim()));
    found.ok_or_else(|| "expected json, registry or raw".to_owned())
}

/// Parses the value of `--partition-by`.
pub(crate) fn parse_partition_by(text: &str) -> Result<PartitionBy, String> {
    let found = PartitionBy::ALL.iter().find(|unit| unit.name().eq_ignore_ascii_case(text.trim()));
    found.copied().ok_or_else(|| "expected day, hour or none".to_owned())
}

/// Parses the value of `--start`.
pub(crate) fn parse_start(text: &str) -> Result<StartFrom, String> {
    let found = StartFrom::ALL.into_iter().find(|start| start.name().eq_ignore_ascii_case(text.trim()));
    found.ok_or_else(|| "expected beginning or positions".to_owned())
}

impl CreateArgs {
    /// Returns the valid table that the options describe.
    pub(crate) fn table(&self) -> Result<NewTable, String> {
        let mut columns = BTreeMap::new();
        for (name, kind) in &self.columns {
            if columns.insert(name.clone(), kind.clone()).is_some() {
                return Err(format!("column {name} appears twice"));
            }
        }
        let interval = self.commit_interval.map_or(COMMIT_INTERVAL_DEFAULT, |interval| interval.0);
        let spec = TableSpec {
            catalog: self.catalog.clone(),
            columns,
            partition_by: self.partition_by,
            commit_interval_ms: u64::try_from(interval.as_millis()).unwrap_or(u64::MAX),
            ..TableSpec::new(self.from.clone(), self.to.clone(), self.format)
        };
        let table =
            NewTable { pool: self.pool.pool.clone(), name: self.name.clone(), spec, start: self.start };
        table.validate().map_err(|invalid| invalid.to_string())?;
        Ok(table)
    }
}

/// Stores the table, and returns what the user should know besides the result.
pub(crate) async fn create(
    table: &NewTable,
    session: &Session,
) -> Result<(CreatedTable, BTreeSet<String>), Failure> {
    let created = Box::pin(table.create(&session.client, values::now_ms())).await?;
    let pool = PoolArg { pool: table.pool.clone() };
    let is_new_pool = !created.created_topics.is_empty();
    let notes =
        BTreeSet::from_iter(Box::pin(read_no_worker_note(&pool, &table.name, is_new_pool, session)).await);
    Ok((created, notes))
}

pub(super) async fn run(args: &CreateArgs, session: &Session) -> Result<(), Failure> {
    let table = args.table().map_err(Failure::usage)?;
    let (created, mut notes) = create(&table, session).await?;
    let CreatedTable { effect, paused, created_topics } = created;
    let name = &args.name;
    let resume = format!("cairn table resume {name}{}", args.pool.option());
    if paused {
        notes.insert(format!("the table is paused; resume it with: {resume}"));
    }
    if let Some(start) = args.start.filter(|_| effect != Effect::Created) {
        notes.insert(format!(
            "--start has no effect on an existing table; run: {resume} --start {}",
            start.name()
        ));
    }
    let value =
        json!({ "table": name, "pool": table.pool, "result": effect, "created_topics": created_topics });
    session.output.print_with_notes(value, &notes, || {
        let topics: Vec<_> =
            created_topics.iter().map(|topic| format!("created topic '{topic}'\n")).collect();
        topics.concat()
            + &match effect {
                Effect::Created => format!("created table '{name}': {} -> {}\n", args.from, args.to),
                Effect::Updated => format!("updated table '{name}'\n"),
                Effect::Unchanged => format!("table '{name}' is unchanged\n"),
            }
    })
}
