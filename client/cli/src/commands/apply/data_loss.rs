//! Counts the records that a plan deletes, and gets the consent for that.

use super::{changes::CONCURRENT_REQUESTS, groups::DATA_LOSS_PREFIX, plan::Plan};
use crate::support::{deletions::Deletion, failure::Failure, prompt, session::Session, table::counted};
use cairn_client::{Change, SettingsChange};
use cairn_values::text::{printable, shell_word};
use futures_util::{StreamExt as _, stream};
use serde_json::json;
use std::collections::BTreeSet;

/// Returns what the plan deletes, and adds the topics that lose records to its `data_loss`.
pub(super) async fn count(plan: &mut Plan, session: &Session) -> Vec<Deletion> {
    let admin = session.client.admin();
    let mut previews = Vec::new();
    let mut deleted = Vec::new();
    for step in &plan.steps {
        match &step.change {
            Change::AlterTopic(alteration) => {
                previews.push(SettingsChange::topic(alteration.clone()).dry_run(true))
            }
            Change::DeleteTopic(name) => deleted.push(name.clone()),
            _ => {}
        }
    }
    let previews = stream::iter(previews).map(|preview| admin.change_settings(preview));
    let previewed: Vec<_> = previews.buffered(CONCURRENT_REQUESTS).collect().await;
    // The plan is valid. A preview can still fail, as when an earlier step grants the permission. The plan's own list of
    // settings then decides the consent.
    let mut deletions = Vec::from_iter(previewed.into_iter().flatten().flatten().map(Deletion::from));
    deletions.extend(Deletion::of_topics(&deleted, session).await.into_iter().flatten());
    let mut listed: BTreeSet<String> = plan.data_loss.iter().cloned().collect();
    for deletion in &mut deletions {
        if listed.insert(deletion.topic.clone()) {
            plan.data_loss.push(deletion.topic.clone());
        }
        deletion.needs_consent = true;
    }
    deletions
}

pub(super) fn warning(plan: &Plan) -> String {
    let queues = plan.data_loss.iter().filter(|name| name.starts_with(DATA_LOSS_PREFIX)).count() as u64;
    let topics = plan.data_loss.len() as u64 - queues;
    let effects = [
        (topics > 0).then(|| format!("permanently delete the records of {}", counted(topics, "topic"))),
        (queues > 0).then(|| format!("make {} stop writing dead letters", counted(queues, "queue"))),
    ];
    format!("the changes can {}", effects.into_iter().flatten().collect::<Vec<_>>().join(", and "))
}

pub(super) fn advice(plan: &Plan) -> String {
    format!(
        "if the file is complete and meant for this cluster, add --allow-data-loss={}",
        shell_word(plan.data_loss.join(","))
    )
}

/// No option confirms for all topics, because a script would keep it and one day apply a wrong or truncated file.
pub(super) async fn confirm(plan: &Plan, deletions: &[Deletion]) -> Result<(), Failure> {
    let warning = warning(plan);
    let names = printable(&plan.data_loss.join(", "));
    if prompt::is_interactive()
        && prompt::confirm(format!("warning: {warning}: {names}\nContinue? [y/N] ")).await
    {
        return Ok(());
    }
    Err(Failure::failed(format!("{warning}; nothing was changed"))
        .advise(advice(plan))
        .detail("data_loss", plan.data_loss.clone())
        .detail("deletions", json!(deletions)))
}
