//! `cairn quota`: manages the limits on clients' bytes, request time and connections.

use crate::support::{
    failure::Failure,
    session::Session,
    table::{self, Align, Table},
};
use cairn_client::{EntityName, QuotaEntity, QuotaKey};
use clap::{ArgGroup, Args, Subcommand};
use serde_json::{Map, Value, json};

/// Printed at the end of `cairn quota --help`.
pub(crate) const EXAMPLES: &str = "\
Examples:
  cairn quota set --user shop producer_byte_rate=10MiB
  cairn quota set --user '<default>' consumer_byte_rate=50MiB request_percentage=100
  cairn quota set --ip '<default>' connection_creation_rate=20 connections_max=500

Each broker applies a quota on its own. Rates are per second.
";

/// Stands for every user, client id or address without a quota of its own.
pub(crate) const DEFAULT: &str = "<default>";

/// Subcommands of `quota`.
#[derive(Debug, Subcommand)]
pub(crate) enum QuotaCommand {
    /// Set quotas
    Set {
        #[command(flatten)]
        entity: EntityArgs,
        /// producer_byte_rate, consumer_byte_rate, request_percentage, controller_mutation_rate, connection_creation_rate or connections_max
        #[arg(required = true, value_name = "QUOTA=VALUE", value_parser = quota)]
        values: Vec<(QuotaKey, f64)>,
    },
    /// Remove quotas
    #[command(visible_alias = "rm")]
    Delete {
        #[command(flatten)]
        entity: EntityArgs,
        /// The quotas to remove [default: all]
        #[arg(value_name = "QUOTA")]
        keys: Vec<QuotaKey>,
    },
    /// List all quotas
    #[command(visible_alias = "ls")]
    List,
}

/// The clients that a quota applies to.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("entity").required(true).multiple(true).args(["user", "client_id", "ip"])))]
pub(crate) struct EntityArgs {
    /// A user name, or '<default>' for each user without a quota
    #[arg(long, value_name = "NAME")]
    pub(crate) user: Option<String>,
    /// A client id, or '<default>'; may be combined with --user
    #[arg(long, value_name = "ID")]
    pub(crate) client_id: Option<String>,
    /// An IP address, or '<default>'
    #[arg(long, conflicts_with_all = ["user", "client_id"])]
    pub(crate) ip: Option<String>,
}

impl EntityArgs {
    pub(crate) fn entity(&self) -> Result<QuotaEntity, Failure> {
        let user = self.user.as_deref().map(|name| name.strip_prefix("User:").unwrap_or(name));
        let parts = [("user", user), ("client-id", self.client_id.as_deref()), ("ip", self.ip.as_deref())];
        let name = |name: &str| EntityName::from((name != DEFAULT).then(|| name.to_owned()));
        QuotaEntity::from_parts(
            parts.into_iter().filter_map(|(kind, given)| Some((kind.to_owned(), name(given?)))),
        )
        .map_err(Failure::usage)
    }
}

pub(crate) fn quota(text: &str) -> Result<(QuotaKey, f64), String> {
    let (name, value) = crate::support::values::key_value(text)?;
    let key = name.parse::<QuotaKey>().map_err(|unknown| unknown.to_string())?;
    let value = value.trim().trim_end_matches("/s");
    let number = match key {
        QuotaKey::ProducerByteRate | QuotaKey::ConsumerByteRate => {
            cairn_values::size(value).map_err(|error| error.to_string())?.to_string()
        }
        _ => value.trim_end_matches('%').to_owned(),
    };
    Ok((key, cairn_access::QuotaValue::try_from(number)?.get()))
}

/// Runs the subcommand.
pub(crate) async fn run(command: &QuotaCommand, session: &Session) -> Result<(), Failure> {
    let admin = session.client.admin();
    let output = session.output;
    match command {
        QuotaCommand::Set { entity, values } => {
            let entity = entity.entity()?;
            admin.alter_quotas(&entity, values, &[]).await?;
            let set: Map<String, Value> =
                values.iter().map(|(key, value)| (key.to_string(), (*value).into())).collect();
            output.print(&json!({ "entity": entity_json(&entity), "set": set }), || {
                format!("set {} of {entity}\n", table::counted(values.len() as u64, "quota"))
            })
        }
        QuotaCommand::Delete { entity, keys } => {
            let entity = entity.entity()?;
            let keys = if keys.is_empty() { QuotaKey::ALL } else { keys };
            admin.alter_quotas(&entity, &[], keys).await?;
            let names: Vec<&str> = keys.iter().map(|key| key.name()).collect();
            output.print(&json!({ "entity": entity_json(&entity), "removed": names }), || {
                format!("{entity} no longer has {}\n", names.join(", "))
            })
        }
        QuotaCommand::List => {
            let mut table =
                Table::new(&[("ENTITY", Align::Left), ("QUOTA", Align::Left), ("VALUE", Align::Right)]);
            let mut rows = Vec::new();
            for quota in admin.list_quotas().await? {
                rows.push(json!({ "entity": entity_json(&quota.entity), "values": quota.values }));
                quota
                    .values
                    .into_iter()
                    .for_each(|(key, value)| table.row([quota.entity.to_string(), key, value.to_string()]));
            }
            output.print_list(&rows, &table, "no quotas")
        }
    }
}

/// Maps each entity type to its name, or to null for the default.
fn entity_json(entity: &QuotaEntity) -> Map<String, Value> {
    entity.parts().map(|(kind, name)| (kind.replace('-', "_"), name.name().into())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_take_units_and_must_be_positive() {
        assert_eq!(quota("producer_byte_rate=2KiB/s"), Ok((QuotaKey::ProducerByteRate, 2048.0)));
        assert_eq!(quota("request-percentage=12.5%"), Ok((QuotaKey::RequestPercentage, 12.5)));
        for invalid in [
            "producer_byte_rate=0",
            "connections_max=-1",
            "request_percentage=NaN",
            "rate=1",
            "connections_max",
        ] {
            assert!(quota(invalid).is_err(), "{invalid}");
        }
    }
}
