//! [`GroupConsumerBuilder`]: the options of a group consumer.

use super::{GroupConsumer, Options, session, subscription::Subscription};
use crate::{
    ConsumeError, GroupError, Isolation, OffsetReset, OutOfRange, StartAt, client_core::Handle,
    consumer::ReadOptions,
};
use std::{collections::HashMap, sync::Arc, time::Duration};

const SESSION_TIMEOUT_DEFAULT: Duration = Duration::from_secs(45);
const REBALANCE_TIMEOUT_DEFAULT: Duration = Duration::from_secs(300);
const PROCESSING_TIMEOUT_DEFAULT: Duration = Duration::from_secs(300);
const AUTO_COMMIT_INTERVAL_DEFAULT: Duration = Duration::from_secs(5);

/// Configures and creates a [`GroupConsumer`].
///
/// ```no_run
/// use cairn_client::OffsetReset;
///
/// # async fn example(client: cairn_client::Client) -> Result<(), cairn_client::Error> {
/// // A static member keeps its partitions across a restart. A new group skips the existing records.
/// let builder = client.consumer().group("billing").topics(["orders", "refunds"]);
/// let consumer = builder.instance_id("billing-1").offset_reset(OffsetReset::Latest).build().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until `build` is called"]
pub struct GroupConsumerBuilder {
    client: Arc<Handle>,
    group: String,
    read_options: ReadOptions,
    options: Options,
    subscription: Subscription,
    /// The policy that the application chose before it called `group`. It overrides that of `offset_reset`.
    out_of_range: Option<OutOfRange>,
    /// Why an option from before the call of `group` does not apply to a group.
    conflict: Option<&'static str>,
}

impl GroupConsumerBuilder {
    /// Continues with the options of a [`ConsumerBuilder`](crate::ConsumerBuilder).
    pub(crate) fn new(
        client: Arc<Handle>,
        group: String,
        read_options: ReadOptions,
        start: Option<StartAt>,
        out_of_range: Option<OutOfRange>,
        has_partitions: bool,
    ) -> Self {
        let conflict = match start {
            _ if has_partitions => Some(
                "a group assigns the partitions itself: call `topics` instead of `assign`, `assign_all` or `assign_at`",
            ),
            None | Some(StartAt::Beginning | StartAt::End) => None,
            Some(StartAt::Offset(_) | StartAt::FromEnd(_) | StartAt::Timestamp(_)) => Some(
                "`from` takes only `Beginning` or `End` in a group: to start elsewhere, set the group's offsets, or \
                 call `seek` when partitions are assigned",
            ),
        };
        let options = Options {
            instance_id: None,
            session_timeout: SESSION_TIMEOUT_DEFAULT,
            rebalance_timeout: REBALANCE_TIMEOUT_DEFAULT,
            processing_timeout: PROCESSING_TIMEOUT_DEFAULT,
            auto_commit: Some(AUTO_COMMIT_INTERVAL_DEFAULT),
            reset: if start == Some(StartAt::End) { OffsetReset::Latest } else { OffsetReset::default() },
            existing: (start == Some(StartAt::End)).then(HashMap::new),
        };
        // `from` chooses only the start. It must not skip the retained records after an expired committed offset.
        let policy = out_of_range.unwrap_or(OffsetReset::default().out_of_range_policy());
        let read_options = ReadOptions { policy, ..read_options };
        Self {
            client,
            group,
            read_options,
            options,
            subscription: Subscription::default(),
            out_of_range,
            conflict,
        }
    }

    /// Subscribes to these topics. A topic that does not exist yet is consumed once it is created.
    pub fn topics<T: Into<String>>(mut self, topics: impl IntoIterator<Item = T>) -> Self {
        self.subscription.topics.extend(topics.into_iter().map(Into::into));
        self
    }

    /// Also subscribes to every topic whose whole name matches a regular expression in RE2's syntax, such as
    /// `orders\..*`. A later call replaces the pattern.
    ///
    /// The coordinator matches new topics within about a second. It skips internal topics and those that the client may
    /// not read. A new topic starts at its beginning, unless you set [`offset_reset`](Self::offset_reset). A topic that is
    /// deleted or may no longer be read is revoked without an error. More than 1,000 topics end the membership.
    pub fn pattern(mut self, pattern: impl Into<String>) -> Self {
        self.subscription.pattern = Some(pattern.into());
        self
    }

    /// Makes this consumer a static member.
    ///
    /// If its process restarts within the session timeout, it gets the same partitions back and no rebalance occurs.
    /// Two processes must not share an id: the later one replaces the earlier one.
    pub fn instance_id(mut self, instance_id: impl Into<String>) -> Self {
        self.options.instance_id = Some(instance_id.into());
        self
    }

    /// Sets how long the coordinator waits for a heartbeat before it reassigns this member's partitions. Default 45 s.
    /// By default, brokers allow 6 s to 30 min.
    pub fn session_timeout(mut self, timeout: Duration) -> Self {
        self.options.session_timeout = timeout;
        self
    }

    /// Sets how long the application may take to request the next record while partitions are being revoked. After
    /// that, the coordinator removes this member from the group. Default 5 min; at least the session timeout.
    pub fn rebalance_timeout(mut self, timeout: Duration) -> Self {
        self.options.rebalance_timeout = timeout;
        self
    }

    /// Sets how long the application may take to request the next record after it has received one. Default 5 min.
    /// This is Kafka's `max.poll.interval.ms`. Waiting inside [`next_record`](GroupConsumer::next_record) does not count.
    ///
    /// After the timeout, the member logs a warning and leaves the group without committing, even if it is static. At
    /// the next request it reports [`GroupEvent::Lost`](super::GroupEvent::Lost) and rejoins. The third timeout in a row
    /// ends the membership with an error, because the same records would be delivered indefinitely. Handling records
    /// for as long as the timeout resets that count.
    pub fn processing_timeout(mut self, timeout: Duration) -> Self {
        self.options.processing_timeout = timeout;
        self
    }

    /// Commits automatically at this interval, before partitions are released, and on [`close`](GroupConsumer::close).
    /// Default every 5 s.
    ///
    /// These commits cover only [finished](GroupConsumer#when-a-record-is-finished) records.
    pub fn auto_commit(mut self, interval: Duration) -> Self {
        self.options.auto_commit = Some(interval);
        self
    }

    /// Disables automatic commits. The application calls [`commit`](GroupConsumer::commit) or
    /// [`Transaction::commit_offsets`](crate::Transaction::commit_offsets) instead.
    pub fn manual_commit(mut self) -> Self {
        self.options.auto_commit = None;
        self
    }

    /// Sets where to start in a partition that has no committed offset. Default [`OffsetReset::Earliest`].
    ///
    /// As in Kafka, `Latest` also skips the first records of topics and partitions that are created later.
    /// [`from(StartAt::End)`](crate::ConsumerBuilder::group) does not.
    pub fn offset_reset(mut self, reset: OffsetReset) -> Self {
        self.options.reset = reset;
        self.options.existing = None;
        self.read_options.policy = self.out_of_range.unwrap_or(reset.out_of_range_policy());
        self
    }

    /// Sets which records of transactions the consumer returns. Default [`Isolation::ReadCommitted`].
    pub fn isolation(mut self, isolation: Isolation) -> Self {
        self.read_options.isolation = isolation;
        self
    }

    /// Sets how many bytes brokers may push ahead of the application. Default 16 MiB.
    pub fn buffer_bytes(mut self, buffer_bytes: usize) -> Self {
        self.read_options.buffer_bytes = buffer_bytes;
        self
    }

    /// Sets the consumer's rack, matching the brokers' `rack` setting. The consumer reads from in-sync replicas in that
    /// rack if there are any. By default it reads from the leaders.
    pub fn rack(mut self, rack: impl Into<String>) -> Self {
        self.read_options.rack = rack.into();
        self
    }

    /// Joins the group. Assignments arrive as [`GroupEvent::Assigned`](super::GroupEvent::Assigned).
    ///
    /// # Errors
    /// Fails if the options are invalid, the group rejects this member, or no coordinator responds within the request
    /// timeout.
    pub async fn build(self) -> Result<GroupConsumer, ConsumeError> {
        let invalid = |text: &str| Err(GroupError::InvalidOptions(text.to_owned()).into());
        if let Some(conflict) = self.conflict {
            return invalid(conflict);
        }
        self.subscription.check("pattern")?;
        if self.options.processing_timeout.is_zero() {
            return invalid("processing_timeout must be greater than 0");
        }
        if self.read_options.buffer_bytes == 0 {
            return invalid("buffer_bytes must be at least 1");
        }
        if self.options.auto_commit.is_some_and(|interval| interval.is_zero()) {
            return invalid(
                "the auto_commit interval must be greater than 0; call `manual_commit` to disable it",
            );
        }
        session::join(self.client, self.group, self.read_options, self.options, self.subscription).await
    }
}
