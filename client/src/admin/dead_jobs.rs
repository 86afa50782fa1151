//! A queue's dead jobs: listing, redriving and discarding them.

use super::Admin;
use crate::{GroupError, connection::queues_client};
use cairn_proto::v1::{self, ErrorCode};

/// Selects dead jobs of a queue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeadJobSelection {
    topic: Option<String>,
    partition: Option<u32>,
    offsets: Option<Vec<i64>>,
    from_letters: bool,
    close_letters: Option<u64>,
    dry_run: bool,
}

impl DeadJobSelection {
    /// Selects the dead jobs of all topics that the caller may describe.
    #[must_use]
    pub fn all() -> Self {
        Self::default()
    }

    /// Selects the dead jobs of one topic. Every call rejects an empty name.
    #[must_use]
    pub fn topic(topic: impl Into<String>) -> Self {
        Self { topic: Some(topic.into()), ..Self::default() }
    }

    /// Selects the dead jobs of one partition.
    #[must_use]
    pub fn partition(topic: impl Into<String>, partition: u32) -> Self {
        Self { partition: Some(partition), ..Self::topic(topic) }
    }

    /// Selects the dead jobs at up to 10,000 offsets. An empty list selects none.
    #[must_use]
    pub fn offsets(topic: impl Into<String>, partition: u32, offsets: impl IntoIterator<Item = i64>) -> Self {
        Self { offsets: Some(offsets.into_iter().collect()), ..Self::partition(topic, partition) }
    }

    /// For a redrive: selects up to 10,000 records that dead letters name, and that the queue does not list.
    /// The queue ignores every offset up to the highest that it has reopened in this way, so pass a partition's offsets in
    /// ascending order over all calls. Needs feature level 6.
    #[must_use]
    pub fn from_letters(
        topic: impl Into<String>,
        partition: u32,
        offsets: impl IntoIterator<Item = i64>,
    ) -> Self {
        Self { from_letters: true, ..Self::offsets(topic, partition, offsets) }
    }

    /// For a redrive that has passed all of a partition's letters to [`from_letters`](Self::from_letters): makes the queue
    /// ignore them from now on. The result counts the jobs that no letter has reopened, which are lost.
    ///
    /// `version` is [`letters_version`](crate::QueuePartition::letters_version) from before the letters were read. If it has
    /// changed, the call does nothing.
    #[must_use]
    pub fn close_letters(topic: impl Into<String>, partition: u32, version: u64) -> Self {
        Self { close_letters: Some(version), ..Self::partition(topic, partition) }
    }

    /// Makes a redrive or a discard only count the jobs.
    #[must_use]
    pub fn dry_run(self, dry_run: bool) -> Self {
        Self { dry_run, ..self }
    }

    /// Returns the topic for a request, which would take an empty name for all topics.
    fn requested_topic(&self) -> Result<String, GroupError> {
        match self.topic.as_deref() {
            Some("") => Err(GroupError::Rejected {
                code: ErrorCode::InvalidRequest,
                reason: "the topic's name is empty: name a topic, or select all jobs".into(),
            }),
            topic => Ok(topic.unwrap_or_default().to_owned()),
        }
    }

    /// Returns `None` if no job is selected. The request would take an empty list for all offsets.
    fn request(&self, group: &str) -> Result<Option<v1::DeadJobsRequest>, GroupError> {
        let topic = self.requested_topic()?;
        Ok(self.offsets.as_ref().is_none_or(|offsets| !offsets.is_empty()).then(|| v1::DeadJobsRequest {
            group: group.to_owned(),
            topic,
            partition: self.partition,
            offsets: self.offsets.clone().unwrap_or_default(),
            dry_run: self.dry_run,
            from_letters: self.from_letters,
            close_letters: self.close_letters,
        }))
    }
}

/// A record that was rejected or reached the delivery limit.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeadJob {
    /// The topic name.
    pub topic: String,
    /// The partition number.
    pub partition: u32,
    /// The record's offset.
    pub offset: i64,
    /// How often it was delivered since its last redrive.
    pub delivery_count: u32,
    /// Whether a worker rejected it. Otherwise it reached the delivery limit.
    pub rejected: bool,
}

/// One page of [`Admin::list_dead_jobs`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeadJobPage {
    /// The jobs, sorted by topic, partition and offset.
    pub jobs: Vec<DeadJob>,
    /// The topic, partition and offset at which the next page starts. `None` on the last page.
    pub next: Option<(String, u32, i64)>,
}

/// The result of a redrive or a discard in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeadJobsResult {
    /// The topic name.
    pub topic: String,
    /// The partition number.
    pub partition: u32,
    /// How many jobs were redriven or discarded.
    pub jobs: u64,
    /// Why the partition failed, or why selected jobs are still dead. The change may have taken effect, and the call is safe to repeat.
    pub error: Option<String>,
}

impl Admin {
    /// Lists up to `limit` dead jobs of a queue, at most 10,000. `from` is [`DeadJobPage::next`] of the previous page. Only the
    /// selection's topic and partition apply.
    ///
    /// # Errors
    /// See [`GroupError`].
    pub async fn list_dead_jobs(
        &self,
        name: &str,
        selection: &DeadJobSelection,
        from: Option<(String, u32, i64)>,
        limit: u32,
    ) -> Result<DeadJobPage, GroupError> {
        let request = v1::ListDeadJobsRequest {
            group: name.to_owned(),
            topic: selection.requested_topic()?,
            partition: selection.partition,
            from: from.map(|(topic, partition, offset)| v1::QueueOffset { topic, partition, offset }),
            limit,
        };
        let (coordinator, deadline) = self.coordinator(name);
        let call = coordinator.call(deadline, |channel| {
            let request = request.clone();
            async move { queues_client(channel).list_dead_jobs(request).await }
        });
        let response = Box::pin(call).await.map_err(|error| coordinator.queue_error(error))?;
        let job = |v1::DeadJob { topic, partition, offset, delivery_count, rejected }| DeadJob {
            topic,
            partition,
            offset,
            delivery_count,
            rejected,
        };
        Ok(DeadJobPage {
            jobs: response.jobs.into_iter().map(job).collect(),
            next: response.next.map(|next| (next.topic, next.partition, next.offset)),
        })
    }

    /// Makes dead jobs available again in this queue alone, with new delivery counts. Appends nothing to their topics, and
    /// ignores a job that is not dead. Returns the partitions that had such jobs or have failed.
    ///
    /// # Errors
    /// See [`GroupError`]. Check each [`DeadJobsResult::error`] too.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(admin: cairn_client::Admin) -> Result<(), cairn_client::Error> {
    /// for result in admin.redrive_dead_jobs("workers", &cairn_client::DeadJobSelection::all()).await? {
    ///     println!("{}/{}: {} jobs, error: {:?}", result.topic, result.partition, result.jobs, result.error);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn redrive_dead_jobs(
        &self,
        name: &str,
        selection: &DeadJobSelection,
    ) -> Result<Vec<DeadJobsResult>, GroupError> {
        let Some(request) = selection.request(name)? else { return Ok(Vec::new()) };
        let (coordinator, deadline) = self.coordinator(name);
        let call = coordinator.call(deadline, |channel| {
            let request = request.clone();
            async move { queues_client(channel).redrive_dead_jobs(request).await }
        });
        Box::pin(call).await.map(results).map_err(|error| coordinator.queue_error(error))
    }

    /// Finishes dead jobs without delivering them. Leaves those whose dead letters are not written yet. Returns the partitions
    /// that had such jobs or have failed.
    ///
    /// # Errors
    /// See [`GroupError`]. Check each [`DeadJobsResult::error`] too.
    pub async fn discard_dead_jobs(
        &self,
        name: &str,
        selection: &DeadJobSelection,
    ) -> Result<Vec<DeadJobsResult>, GroupError> {
        let Some(request) = selection.request(name)? else { return Ok(Vec::new()) };
        let (coordinator, deadline) = self.coordinator(name);
        let call = coordinator.call(deadline, |channel| {
            let request = request.clone();
            async move { queues_client(channel).discard_dead_jobs(request).await }
        });
        Box::pin(call).await.map(results).map_err(|error| coordinator.queue_error(error))
    }
}

fn results(response: v1::DeadJobsResponse) -> Vec<DeadJobsResult> {
    let result = |entry: v1::DeadJobsResult| DeadJobsResult {
        error: (entry.error != i32::from(ErrorCode::None)).then_some(entry.message),
        topic: entry.topic,
        partition: entry.partition,
        jobs: entry.jobs,
    };
    response.partitions.into_iter().map(result).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_topic_does_not_select_all_topics() {
        assert!(matches!(DeadJobSelection::topic("").request("workers"), Err(GroupError::Rejected { .. })));
        assert!(matches!(DeadJobSelection::all().request("workers"), Ok(Some(_))));
    }
}
