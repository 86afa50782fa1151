//! The one path by which a client's change of settings is committed. It counts the records that the change deletes, and
//! rejects a change that deletes any unless the request consents to that (decision 078).

use crate::{Admin, ConfigChangeError, TopicError};
use cairn_base::ids::TopicPartition;
use cairn_metadata::{Command, DeletionRisk, ProposeError, Rejection, Topic};
use cairn_values::setting::describe_deletion;
use futures_util::future::BoxFuture;
use std::collections::BTreeSet;

/// The topics that a rejection names.
const NAMED_TOPICS_MAX: usize = 5;

/// Whether a request allows its change to delete records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consent {
    /// The change is rejected if it would delete a record, or if a leader does not count.
    Withheld,
    /// The change may delete records. Kafka's requests have no field for consent, so they have this.
    Given,
}

/// The existing records of one topic that a change lets the brokers delete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordDeletion {
    /// The topic's name.
    pub topic: String,
    /// At most this many records.
    pub records: u64,
    /// The partitions that `records` omits, because their leaders did not respond.
    pub uncounted_partitions: u32,
    /// The settings that cause the deletion.
    pub settings: BTreeSet<&'static str>,
}

impl RecordDeletion {
    /// Sums up a topic. `counts` has, for each partition in turn, one count for each of the `risks`.
    fn of(topic: &str, risks: &[DeletionRisk], counts: &[Option<u64>]) -> Option<Self> {
        let mut deletion =
            Self { topic: topic.to_owned(), records: 0, uncounted_partitions: 0, settings: BTreeSet::new() };
        for counts in counts.chunks(risks.len()) {
            // Every rule takes the oldest records, so the largest count includes the others.
            deletion.records += counts.iter().flatten().max().unwrap_or(&0);
            deletion.uncounted_partitions += u32::from(counts.contains(&None));
            for (risk, _) in risks.iter().zip(counts).filter(|(_, count)| **count != Some(0)) {
                deletion.settings.insert(risk.setting);
            }
        }
        (!deletion.settings.is_empty()).then_some(deletion)
    }

    fn describe(&self) -> String {
        let settings = Vec::from_iter(self.settings.iter().copied());
        describe_deletion(&self.topic, self.records, self.uncounted_partitions, &settings)
    }
}

impl Admin {
    /// Commits a change of a topic or of the defaults, or with `validate_only` checks it. Returns what it deletes. Topics
    /// that are not `is_visible` stay anonymous.
    pub(crate) fn commit_settings<'a>(
        &'a self,
        command: Command,
        consent: Consent,
        validate_only: bool,
        is_visible: &'a (dyn Fn(&str) -> bool + Sync),
    ) -> BoxFuture<'a, Result<Vec<RecordDeletion>, TopicError>> {
        Box::pin(async move {
            let deletions = match self.deletions_by(&command).await {
                Err(rejection) if validate_only => return Err(ProposeError::Rejected(rejection).into()),
                // The quorum decides whether the change is valid, and the audit log records its rejection.
                deletions => deletions.unwrap_or_default(),
            };
            let mut shown = deletions.clone();
            for hidden in shown.iter_mut().filter(|deletion| !is_visible(&deletion.topic)) {
                hidden.topic = Rejection::HIDDEN_TOPIC.into();
            }
            if validate_only {
                return Ok(shown);
            }
            check_consent(&shown, consent)?;
            self.topics.commit(command).await?;
            for deletion in deletions {
                tracing::info!(
                    topic = deletion.topic,
                    "a change of settings deletes {}",
                    deletion.describe()
                );
            }
            Ok(shown)
        })
    }

    async fn deletions_by(&self, command: &Command) -> Result<Vec<RecordDeletion>, Rejection> {
        let image = self.base.image();
        let risks = image.deletion_risks(command)?;
        let mut topics: Vec<(&Topic, &[DeletionRisk])> = Vec::new();
        let mut queries = Vec::new();
        for risks in risks.chunk_by(|first, second| first.topic == second.topic) {
            let Some(topic) = risks.first().and_then(|risk| image.topic(risk.topic)) else { continue };
            for (partition, _) in topic.numbered() {
                let partition = TopicPartition { topic: topic.id, partition };
                queries.extend(risks.iter().map(|risk| (partition, risk.rule)));
            }
            topics.push((topic, risks));
        }
        let mut counts = self.count_deletions(&queries).await.into_iter();
        let sum_up = |(topic, risks): (&Topic, &[DeletionRisk])| {
            let counts: Vec<_> = counts.by_ref().take(topic.partitions.len() * risks.len()).collect();
            RecordDeletion::of(&topic.name, risks, &counts)
        };
        Ok(topics.into_iter().filter_map(sum_up).collect())
    }
}

fn check_consent(deletions: &[RecordDeletion], consent: Consent) -> Result<(), ConfigChangeError> {
    if deletions.is_empty() || consent == Consent::Given {
        return Ok(());
    }
    let mut parts: Vec<_> = deletions.iter().take(NAMED_TOPICS_MAX).map(RecordDeletion::describe).collect();
    if deletions.len() > NAMED_TOPICS_MAX {
        parts.push(format!("and records of {} more", deletions.len() - NAMED_TOPICS_MAX));
    }
    Err(ConfigChangeError::NeedsConsent { deletions: parts.join("; ") })
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_base::ids::TopicId;
    use cairn_metadata::DeletionRule;

    fn sum_up(counts: &[Option<u64>]) -> Vec<RecordDeletion> {
        let topic = TopicId::from_slice(&[1; 16]).expect("an id");
        let risk = |setting| DeletionRisk { topic, setting, rule: DeletionRule::Any };
        Vec::from_iter(RecordDeletion::of("t", &[risk("first"), risk("second")], counts))
    }

    #[test]
    fn change_needs_consent_only_if_it_may_delete_a_record() {
        assert_eq!(check_consent(&sum_up(&[Some(0); 4]), Consent::Withheld), Ok(()));
        for (counts, records) in
            [([Some(3), Some(5), Some(4), Some(1)], 9), ([Some(0), Some(0), Some(0), None], 0)]
        {
            let deletions = sum_up(&counts);
            assert_eq!(deletions[0].records, records);
            assert!(check_consent(&deletions, Consent::Withheld).is_err());
            assert_eq!(check_consent(&deletions, Consent::Given), Ok(()));
        }
    }
}
