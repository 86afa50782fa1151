//! `cairn queue config`: shows and changes a queue's settings.

use crate::{
    commands::topic::config::{ChangeArgs, changes_text, with_units},
    support::{
        failure::Failure,
        session::Session,
        table::{Align, Table},
    },
};
use cairn_client::{AdminError, NewTopic, TopicAlteration};
use serde_json::{Value, json};

const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
const COPY_RECORDS: &str = "errors.deadletterqueue.copy.record.enable";
/// The topic setting that allows dead letters.
const DEAD_LETTERS_ENABLE: &str = "errors.deadletterqueue.group.enable";

/// Arguments of `queue config`.
#[derive(Debug, clap::Args)]
pub(crate) struct ConfigArgs {
    /// Group name of the queue
    name: String,
    #[command(flatten)]
    change: ChangeArgs,
    /// Also copy each job that dies to this topic; creates it or allows dead letters in it
    #[arg(long, value_name = "TOPIC")]
    dead_letter_topic: Option<String>,
}

pub(super) async fn run(args: &ConfigArgs, session: &Session) -> Result<(), Failure> {
    let mut values = args.change.values()?;
    if let Some(topic) = &args.dead_letter_topic {
        prepare_topic(topic, session).await?;
        values.insert(DEAD_LETTER_TOPIC, topic.clone());
        values.entry(COPY_RECORDS).or_insert_with(|| "true".into());
    }
    if values.is_empty() && args.change.reset.is_empty() {
        return show(&args.name, session).await;
    }
    let set: Vec<(&str, &str)> = values.iter().map(|(name, value)| (*name, value.as_str())).collect();
    let reset: Vec<&str> = args.change.reset.iter().map(String::as_str).collect();
    session.client.admin().alter_queue_settings(&args.name, &set, &reset).await?;
    session.output.print(&json!({ "group": args.name, "set": values, "reset": reset }), || {
        changes_text("", &values, &args.change.reset)
    })
}

/// Creates the dead-letter topic, or allows dead letters in an existing one.
async fn prepare_topic(topic: &str, session: &Session) -> Result<(), AdminError> {
    let admin = session.client.admin();
    match admin.describe_topic(topic).await {
        Ok(found)
            if found
                .configs
                .iter()
                .any(|entry| entry.name == DEAD_LETTERS_ENABLE && entry.value == "true") =>
        {
            Ok(())
        }
        Ok(_) => admin.alter_topic(TopicAlteration::of(topic).config(DEAD_LETTERS_ENABLE, "true")).await,
        Err(AdminError::UnknownTopic { .. }) => {
            admin.create_topic(NewTopic::named(topic).config(DEAD_LETTERS_ENABLE, "true")).await.map(drop)
        }
        Err(error) => Err(error),
    }
}

async fn show(name: &str, session: &Session) -> Result<(), Failure> {
    let settings = session.client.admin().queue_settings(name).await?;
    let mut table = Table::new(&["CONFIG", "VALUE", "SOURCE"].map(|column| (column, Align::Left)));
    let mut rows: Vec<Value> = Vec::new();
    for setting in settings {
        let source = if setting.is_default { "default" } else { "group" };
        table.row([setting.name.clone(), with_units(&setting.name, &setting.value), source.into()]);
        rows.push(json!({
            "group": name,
            "name": setting.name,
            "value": setting.value,
            "source": source,
            "documentation": setting.documentation,
        }));
    }
    session.output.print_list(&rows, &table, "the queue has no settings")
}
