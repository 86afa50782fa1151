//! Counts the records that a command deletes, and adds them to its output.

use crate::support::{failure::Failure, prompt, session::Session};
use cairn_client::{AdminError, RecordDeletion, SettingsChange, TopicDescription};
use cairn_values::{setting::describe_deletion, text::printable};
use serde::Serialize;
use serde_json::{Value, json};

/// The flags of a command that changes settings.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct ConsentArgs {
    /// Check the change and count the records that it would delete, but change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Allow the change to delete records, without a prompt
    #[arg(long)]
    pub(crate) allow_data_loss: bool,
}

impl ConsentArgs {
    /// Makes or checks the change, and returns what it deletes. At a terminal, it prompts before deleting records.
    pub(crate) async fn run(
        self,
        change: SettingsChange,
        session: &Session,
    ) -> Result<Vec<Deletion>, Failure> {
        let may_prompt = !self.allow_data_loss && !self.dry_run && prompt::is_interactive();
        let is_allowed =
            self.allow_data_loss || (may_prompt && Box::pin(confirm_change(&change, session)).await?);
        let change = change.dry_run(self.dry_run).allow_data_loss(is_allowed);
        let deletions = Box::pin(session.client.admin().change_settings(change)).await?;
        Ok(deletions.into_iter().map(Deletion::from).collect())
    }
}

/// Prompts if the change would delete records, and fails unless the user agrees. Returns `false` if there was nothing to confirm.
async fn confirm_change(change: &SettingsChange, session: &Session) -> Result<bool, Failure> {
    // If the dry run fails, the change itself reports the error.
    let counted = session.client.admin().change_settings(change.clone().dry_run(true)).await;
    let deletions: Vec<_> = counted.into_iter().flatten().map(Deletion::from).collect();
    if deletions.is_empty() {
        return Ok(false);
    }
    confirm(&deletions).await.map(|()| true)
}

/// Shows the deletions, and fails unless the user agrees.
pub(crate) async fn confirm(deletions: &[Deletion]) -> Result<(), Failure> {
    let warning = |deletion: &Deletion| {
        format!("warning: this permanently deletes {}\n", printable(&deletion.describe()))
    };
    let warnings: String = deletions.iter().map(warning).collect();
    match prompt::confirm(format!("{warnings}Continue? [y/N] ")).await {
        true => Ok(()),
        false => Err(Failure::failed("the change was not confirmed; nothing was changed")),
    }
}

/// The records of one topic that a command deletes.
#[derive(Debug, Serialize)]
pub(crate) struct Deletion {
    pub(crate) topic: String,
    records: u64,
    uncounted_partitions: u32,
    settings: Vec<String>,
    pub(crate) needs_consent: bool,
}

impl From<RecordDeletion> for Deletion {
    fn from(deletion: RecordDeletion) -> Self {
        let RecordDeletion { topic, records, uncounted_partitions, settings, needs_consent, .. } = deletion;
        Self { topic, records, uncounted_partitions, settings, needs_consent }
    }
}

impl Deletion {
    /// Counts the records of whole topics. An entry is `None` if its topic has none, or if this user cannot describe it.
    pub(crate) async fn of_topics(topics: &[String], session: &Session) -> Vec<Option<Self>> {
        Self::of_descriptions(&session.client.admin().describe_partitions(topics).await)
    }

    /// Like [`Self::of_topics`], for topics that are described already.
    pub(crate) fn of_descriptions(topics: &[Result<TopicDescription, AdminError>]) -> Vec<Option<Self>> {
        topics.iter().map(|described| Self::count(described.as_ref().ok()?, None, None)).collect()
    }

    /// Like [`Self::of_topics`], for the records of one `partition` and those `before` an offset.
    pub(crate) async fn of_records(
        topic: &str,
        partition: u32,
        before: Option<i64>,
        session: &Session,
    ) -> Option<Self> {
        let described = Box::pin(session.client.admin().describe_topic(topic)).await.ok()?;
        Self::count(&described, Some(partition), before)
    }

    fn count(described: &TopicDescription, partition: Option<u32>, before: Option<i64>) -> Option<Self> {
        let mut records = 0;
        let mut uncounted_partitions = 0;
        for found in
            described.partitions.iter().filter(|found| partition.is_none_or(|one| one == found.partition))
        {
            match found.log_start_offset.zip(found.high_watermark).filter(|_| found.leader.is_some()) {
                Some((start, end)) => {
                    records += u64::try_from(end.min(before.unwrap_or(end)) - start).unwrap_or(0)
                }
                None => uncounted_partitions += 1,
            }
        }
        (records > 0 || uncounted_partitions > 0).then(|| Self {
            topic: described.summary.name.clone(),
            records,
            uncounted_partitions,
            settings: Vec::new(),
            needs_consent: false,
        })
    }

    /// Describes the records, as in `up to 3 records of topic 't' (retention.ms)`.
    pub(crate) fn describe(&self) -> String {
        let settings = Vec::from_iter(self.settings.iter().map(String::as_str));
        describe_deletion(&self.topic, self.records, self.uncounted_partitions, &settings)
    }
}

/// Returns one line for each deletion.
pub(crate) fn lines(deletions: &[Deletion], dry_run: bool) -> String {
    let verb = if dry_run { "would delete" } else { "deletes" };
    deletions.iter().map(|deletion| format!("this {verb} {}\n", deletion.describe())).collect()
}

/// Prints a command's result and its deletions. A dry run prints only the deletions instead of `text`.
pub(crate) fn print(
    session: &Session,
    mut value: Value,
    deletions: &[Deletion],
    dry_run: bool,
    text: impl FnOnce() -> String,
) -> Result<(), Failure> {
    if let Some(object) = value.as_object_mut() {
        object.insert("dry_run".into(), dry_run.into());
        object.insert("deletions".into(), json!(deletions));
    }
    session.output.print(&value, || {
        let summary = match (dry_run, deletions) {
            (false, _) => text(),
            (true, []) => "dry run: this would delete no records\n".into(),
            (true, _) if deletions.iter().any(|deletion| deletion.needs_consent) => {
                "dry run: the change needs --allow-data-loss\n".into()
            }
            (true, _) => "dry run: nothing was changed\n".into(),
        };
        summary + &lines(deletions, dry_run)
    })
}
