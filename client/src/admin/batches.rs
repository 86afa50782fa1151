//! Makes many independent changes with few requests, whose changes share the broker's metadata commits.
//!
//! A change is sent alone if its batch did not make it: the broker rejected the batch as a whole, or rejected the change for
//! now. The request for a single change then waits for a quota, or finds a broker that has a quorum.

use super::{
    Admin, CreatedTopic, NewTopic, check_code,
    configuration::{Change, proposed},
    convert, is_batch_rejection,
};
use crate::{AdminError, ErrorCode, config::DECODED_MESSAGE_BYTES_MAX};
use cairn_proto::v1::{self, batches_client::BatchesClient};
use futures_util::future::join_all;
use std::collections::BTreeSet;

/// The most [`weight`] in one batch, so that it completes within the request timeout.
const BATCH_WEIGHT_MAX: u32 = 1000;

/// What a successful change reports.
#[derive(Clone, Default)]
struct Report {
    created: Option<CreatedTopic>,
    notes: BTreeSet<String>,
}

type Outcome = Result<Report, AdminError>;

impl Admin {
    /// Makes changes that do not depend on each other, in no particular order. This is much faster than one
    /// [`make_change`](Self::make_change) after another. Returns each change's notes or error, in the order of `changes`.
    ///
    /// A rejected change does not stop the others. If the cluster becomes unavailable, the changes that were not sent yet fail
    /// with [`AdminError::Unreachable`].
    ///
    /// # Examples
    /// ```no_run
    /// use cairn_client::{Change, TopicAlteration};
    ///
    /// # async fn example(admin: cairn_client::Admin) -> Result<(), cairn_client::Error> {
    /// let changes = ["orders", "refunds"].map(|name| Change::AlterTopic(TopicAlteration::of(name).partitions(8)));
    /// for result in admin.make_changes(&changes).await {
    ///     result?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn make_changes(&self, changes: &[Change]) -> Vec<Result<BTreeSet<String>, AdminError>> {
        self.outcomes(changes).await.into_iter().map(|outcome| Ok(outcome?.notes)).collect()
    }

    /// Creates topics as [`make_changes`](Self::make_changes) does. Returns one result for each topic, in order.
    pub async fn create_topics(&self, topics: Vec<NewTopic>) -> Vec<Result<CreatedTopic, AdminError>> {
        let changes = Vec::from_iter(topics.into_iter().map(Change::CreateTopic));
        let outcomes = self.outcomes(&changes).await;
        outcomes.into_iter().map(|outcome| outcome?.created.ok_or_else(incomplete_response)).collect()
    }

    /// Permanently deletes topics as [`make_changes`](Self::make_changes) does. Returns one result for each name, in order.
    pub async fn delete_topics(&self, names: &[String]) -> Vec<Result<(), AdminError>> {
        let changes = Vec::from_iter(names.iter().cloned().map(Change::DeleteTopic));
        self.outcomes(&changes).await.into_iter().map(|outcome| outcome.map(drop)).collect()
    }

    async fn outcomes(&self, changes: &[Change]) -> Vec<Outcome> {
        let mut outcomes = Vec::with_capacity(changes.len());
        let mut is_available = true;
        for batch in batches(changes) {
            let mut from_batch = Vec::new();
            if is_available && batch.len() > 1 {
                match Box::pin(self.send_batch(batch)).await {
                    Ok(outcomes) => from_batch = outcomes,
                    Err(error) if is_batch_rejection(&error) => {}
                    Err(error) => from_batch.resize(batch.len(), Err(error)),
                }
            }
            for (index, change) in batch.iter().enumerate() {
                let outcome = match from_batch.get(index) {
                    Some(outcome) if !outcome.as_ref().is_err_and(AdminError::retryable) => outcome.clone(),
                    _ if is_available => Box::pin(self.send_alone(change)).await,
                    outcome => outcome.cloned().unwrap_or_else(not_sent),
                };
                is_available &= outcome.as_ref().err().is_none_or(concerns_only_its_change);
                outcomes.push(outcome);
            }
        }
        outcomes
    }

    async fn send_alone(&self, change: &Change) -> Outcome {
        let mut report = Report::default();
        match change {
            Change::CreateTopic(topic) => report.created = Some(self.create_topic(topic.clone()).await?),
            change => report.notes = self.make_change(change).await?,
        }
        Ok(report)
    }

    async fn send_batch(&self, batch: &[Change]) -> Result<Vec<Outcome>, AdminError> {
        let changes: Vec<_> = batch.iter().cloned().map(proposed).collect::<Result<_, _>>()?;
        let call = self.request_with_quorum(false, |channel| {
            let request = v1::MakeChangesRequest { changes: changes.clone() };
            let mut client = BatchesClient::new(channel).max_decoding_message_size(DECODED_MESSAGE_BYTES_MAX);
            async move { client.make_changes(request).await }
        });
        let reply = call.await?;
        check_code("", reply.error, reply.message)?;
        if reply.results.len() != batch.len() {
            return Err(incomplete_response());
        }
        let mut outcomes = Vec::new();
        let mut refreshes = Vec::new();
        for (change, result) in batch.iter().zip(reply.results) {
            let outcome = outcome_of(change, result);
            if outcome.is_ok() && matches!(change, Change::CreateTopic(_) | Change::AlterTopic(_)) {
                refreshes.push(self.refresh_route(topic_of(change), reply.metadata_index));
            }
            outcomes.push(outcome);
        }
        join_all(refreshes).await;
        Ok(outcomes)
    }
}

/// Splits the changes in order. A batch has one change, or at most [`BATCH_WEIGHT_MAX`].
fn batches(mut changes: &[Change]) -> Vec<&[Change]> {
    let mut batches = Vec::new();
    while !changes.is_empty() {
        let mut total = 0_u32;
        let fitting = changes.iter().take_while(|change| {
            total = total.saturating_add(weight(change));
            total <= BATCH_WEIGHT_MAX
        });
        let (batch, rest) = changes.split_at(fitting.count().max(1));
        batches.push(batch);
        changes = rest;
    }
    batches
}

/// Estimates the broker's work, in partitions to create.
fn weight(change: &Change) -> u32 {
    match change {
        Change::CreateTopic(topic) => topic.partitions.unwrap_or(4).max(1),
        Change::AlterTopic(alteration) => alteration.partitions.unwrap_or(1).max(1),
        Change::DeleteTopic(_) => 4,
        // The broker derives verifiers, and commits changes of users one at a time.
        Change::CreateUser(..) | Change::SetPassword(..) | Change::DeleteUser(_) => 50,
        // This is a batch already, and its own request splits a long list.
        Change::CreateAcls(_) => BATCH_WEIGHT_MAX,
        Change::DeleteAcl(_) | Change::AlterQuotas(..) | Change::AlterGroup(..) => 1,
    }
}

/// Returns the name of the changed topic, or an empty one.
fn topic_of(change: &Change) -> &str {
    match change {
        Change::CreateTopic(topic) => &topic.name,
        Change::AlterTopic(alteration) => &alteration.name,
        Change::DeleteTopic(name) => name,
        _ => "",
    }
}

fn outcome_of(change: &Change, result: v1::ChangeResult) -> Outcome {
    let v1::ChangeResult { error, message, topic_id, partitions, replication_factor } = result;
    let notes = message.lines().map(str::to_owned).collect();
    check_code(topic_of(change), error, message)?;
    let created = (!topic_id.is_empty()).then(|| CreatedTopic {
        topic_id: convert::topic_id(&topic_id),
        partitions,
        replication_factor,
    });
    Ok(Report { created, notes })
}

/// Whether later changes can still succeed. After any other error, each of them would wait for its own timeout.
fn concerns_only_its_change(error: &AdminError) -> bool {
    match error {
        AdminError::UnknownTopic { .. } | AdminError::TopicExists { .. } => true,
        AdminError::Rejected { code, retryable, .. } => !retryable && *code != ErrorCode::Unauthenticated,
        _ => false,
    }
}

fn not_sent() -> Outcome {
    Err(AdminError::Unreachable("the change was not sent, because an earlier request failed".into()))
}

fn incomplete_response() -> AdminError {
    AdminError::OutcomeUnknown { reason: "the broker's response is incomplete".into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_is_bounded_by_its_partitions_and_has_at_least_one_change() {
        let changes = [400, 600, 1, u32::MAX, 1, 1]
            .map(|partitions| Change::CreateTopic(NewTopic::named("t").partitions(partitions)));
        assert_eq!(Vec::from_iter(batches(&changes).into_iter().map(<[Change]>::len)), [2, 1, 1, 2]);
    }
}
