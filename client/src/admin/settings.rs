//! Changes of topic settings and their defaults that report the records which they delete.

use super::{Admin, TopicAlteration, alteration_request, check_code};
use crate::AdminError;
use cairn_proto::v1::{self, change_settings_request::Change, settings_client::SettingsClient};

/// A change for [`Admin::change_settings`].
///
/// ```no_run
/// use cairn_client::{SettingsChange, TopicAlteration};
///
/// # async fn example(admin: cairn_client::Admin) -> Result<(), cairn_client::Error> {
/// // Count the records that a retention of one hour would delete.
/// let alteration = TopicAlteration::of("orders").config("retention.ms", "3600000");
/// for deletion in admin.change_settings(SettingsChange::topic(alteration).dry_run(true)).await? {
///     println!("{} would lose up to {} records", deletion.topic, deletion.records);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, PartialEq)]
#[must_use = "this has no effect until it is passed to `change_settings`"]
pub struct SettingsChange {
    target: Target,
    dry_run: bool,
    allow_data_loss: bool,
}

#[derive(Clone, Debug, PartialEq)]
enum Target {
    Topic(TopicAlteration),
    Defaults(v1::AlterTopicDefaultsRequest),
}

impl SettingsChange {
    /// The change that [`Admin::alter_topic`] would make.
    pub fn topic(alteration: TopicAlteration) -> Self {
        Self { target: Target::Topic(alteration), dry_run: false, allow_data_loss: false }
    }

    /// The change that [`Admin::alter_topic_defaults`] would make.
    pub fn defaults(set: &[(&str, &str)], reset: &[&str]) -> Self {
        let request = v1::AlterTopicDefaultsRequest {
            set: set.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
            reset: reset.iter().map(|name| (*name).to_owned()).collect(),
        };
        Self { target: Target::Defaults(request), dry_run: false, allow_data_loss: false }
    }

    /// Only checks the change and counts the records.
    pub fn dry_run(mut self, dry_run: bool) -> Self {
        self.dry_run = dry_run;
        self
    }

    /// Allows the change to delete records. Otherwise the broker rejects a change that would.
    pub fn allow_data_loss(mut self, is_allowed: bool) -> Self {
        self.allow_data_loss = is_allowed;
        self
    }
}

/// The existing records of one topic that a change lets the brokers delete.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecordDeletion {
    /// The topic name.
    pub topic: String,
    /// At most this many records. For `retention.bytes` it is an estimate.
    pub records: u64,
    /// The partitions that `records` omits, because their leaders did not respond.
    pub uncounted_partitions: u32,
    /// The settings that cause the deletion.
    pub settings: Vec<String>,
    /// Whether the change needs [`SettingsChange::allow_data_loss`].
    pub needs_consent: bool,
}

impl Admin {
    /// Changes a topic or the defaults atomically, and returns the topics that lose records.
    ///
    /// # Errors
    /// The change would delete records without consent, or see [`AdminError`].
    pub async fn change_settings(&self, change: SettingsChange) -> Result<Vec<RecordDeletion>, AdminError> {
        let SettingsChange { target, dry_run, allow_data_loss } = change;
        let (topic, change) = match &target {
            Target::Topic(topic) => (topic.name.as_str(), Change::Topic(alteration_request(topic.clone())?)),
            Target::Defaults(defaults) => ("", Change::Defaults(defaults.clone())),
        };
        let request = v1::ChangeSettingsRequest { change: Some(change), dry_run, allow_data_loss };
        let call = self.request_with_quorum(dry_run, |channel| {
            let request = request.clone();
            async move { SettingsClient::new(channel).change_settings(request).await }
        });
        let reply = call.await?;
        check_code(topic, reply.error, reply.message)?;
        if !dry_run && !topic.is_empty() {
            self.refresh_route(topic, reply.metadata_index).await;
        }
        Ok(reply.deletions.into_iter().map(convert).collect())
    }
}

fn convert(deletion: v1::RecordDeletion) -> RecordDeletion {
    let v1::RecordDeletion { topic, records, uncounted_partitions, settings, needs_consent } = deletion;
    RecordDeletion { topic, records, uncounted_partitions, settings, needs_consent }
}
