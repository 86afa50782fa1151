//! `cairn cluster config`: shows and changes the cluster-wide topic defaults.

use crate::{
    commands::topic::config::{plain_value, with_units},
    support::{
        deletions::{self, ConsentArgs},
        failure::Failure,
        session::Session,
        table::{self, Align, Table},
        values::key_value,
    },
};
use cairn_client::{SettingsChange, TopicDefault, TopicDefaultSource, TopicDefaults};
use serde_json::{Value, json};

/// Arguments of the command.
#[derive(Debug, clap::Args)]
pub(crate) struct ConfigArgs {
    #[command(subcommand)]
    command: Option<ConfigCommand>,
}

#[derive(Debug, clap::Subcommand)]
enum ConfigCommand {
    /// Show each default and where it comes from; the default subcommand
    #[command(visible_aliases = ["list", "ls", "describe"])]
    Show,
    /// Set defaults; they apply at once to every topic that does not set the setting itself
    Set {
        /// A topic setting or Kafka's broker setting, such as retention.ms=30d or message.max.bytes=10MiB
        #[arg(required = true, value_name = "KEY=VALUE", value_parser = key_value)]
        values: Vec<(String, String)>,
        #[command(flatten)]
        consent: ConsentArgs,
    },
    /// Remove defaults that were set at run time; the brokers' configuration or the built-in value applies again
    #[command(visible_alias = "unset")]
    Reset {
        /// A topic setting or Kafka's broker setting
        #[arg(required = true, value_name = "KEY")]
        names: Vec<String>,
        #[command(flatten)]
        consent: ConsentArgs,
    },
}

/// Runs the command.
pub(super) async fn run(args: &ConfigArgs, session: &Session) -> Result<(), Failure> {
    let admin = session.client.admin();
    match &args.command {
        None | Some(ConfigCommand::Show) => {
            let described = admin.topic_defaults().await?;
            let defaults: Vec<Value> = described.defaults.iter().map(default_json).collect();
            session
                .output
                .print(&json!({ "defaults": defaults, "pending": described.pending }), || text(&described))
        }
        Some(ConfigCommand::Set { values, consent }) => {
            let plain = values.iter().map(|(name, value)| Ok((name.as_str(), plain_value(name, value)?)));
            let plain: Vec<(&str, String)> = plain.collect::<Result<_, Failure>>()?;
            let set: Vec<(&str, &str)> = plain.iter().map(|(name, value)| (*name, value.as_str())).collect();
            change(session, &set, &[], *consent).await
        }
        Some(ConfigCommand::Reset { names, consent }) => {
            let reset: Vec<&str> = names.iter().map(String::as_str).collect();
            change(session, &[], &reset, *consent).await
        }
    }
}

async fn change(
    session: &Session,
    set: &[(&str, &str)],
    reset: &[&str],
    consent: ConsentArgs,
) -> Result<(), Failure> {
    let deletions = consent.run(SettingsChange::defaults(set, reset), session).await?;
    let values: serde_json::Map<String, Value> =
        set.iter().map(|(name, value)| ((*name).to_owned(), (*value).into())).collect();
    deletions::print(session, json!({ "set": values, "reset": reset }), &deletions, consent.dry_run, || {
        let set = set
            .iter()
            .map(|(name, value)| format!("set the default of {name} to {}", with_units(name, value)));
        let reset = reset.iter().map(|name| format!("reset the default of {name}"));
        set.chain(reset).map(|line| table::printable(&line) + "\n").collect()
    })
}

fn default_json(default: &TopicDefault) -> Value {
    json!({
        "name": default.name,
        "broker_name": default.broker_name,
        "value": default.value,
        "source": source(default.source),
        "default": default.built_in_value,
        "documentation": default.documentation,
    })
}

fn source(source: TopicDefaultSource) -> &'static str {
    match source {
        TopicDefaultSource::Cluster => "cluster",
        TopicDefaultSource::Configuration => "configuration",
        _ => "default",
    }
}

fn text(described: &TopicDefaults) -> String {
    let left = |name| (name, Align::Left);
    let mut table = Table::new(&[left("CONFIG"), left("VALUE"), left("SOURCE"), left("KAFKA BROKER NAME")]);
    for default in &described.defaults {
        table.row([
            default.name.clone(),
            with_units(&default.name, &default.value),
            source(default.source).into(),
            default.broker_name.clone(),
        ]);
    }
    let pending =
        described.pending.iter().flat_map(|reason| ["\n".into(), table::printable(reason), "\n".into()]);
    std::iter::once(table.render()).chain(pending).collect()
}
