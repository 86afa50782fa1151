//! A member's subscription, and how a running consumer changes it. The coordinator matches the pattern.

use super::{GroupConsumer, Inbound};
use crate::{ConsumeError, ConsumedRecord, GroupError};
use cairn_proto::v1::ErrorCode;
use std::collections::BTreeSet;
use tokio::sync::oneshot;

/// The maximum length of a topic name.
const NAME_LENGTH_MAX: usize = 249;

/// The topics that a member reads: those with one of the names, and those that match the pattern.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Subscription {
    pub(super) topics: BTreeSet<String>,
    pub(super) pattern: Option<String>,
}

impl Subscription {
    /// Rejects a subscription that could never match a topic. `pattern_method` names the method that takes a pattern.
    pub(super) fn check(&self, pattern_method: &str) -> Result<(), GroupError> {
        let problem = if let Some(name) = self.topics.iter().find(|name| !is_topic_name(name)) {
            format!(
                "{name:?} is not a topic name, which has 1 to {NAME_LENGTH_MAX} letters, digits, '.', '_' and '-': \
                 to subscribe by regular expression, call `{pattern_method}`"
            )
        } else if self.pattern.as_ref().is_some_and(String::is_empty) {
            "the pattern is empty".to_owned()
        } else if self.topics.is_empty() && self.pattern.is_none() {
            format!("no topic is subscribed: name at least one, or call `{pattern_method}`")
        } else {
            return Ok(());
        };
        Err(GroupError::InvalidOptions(problem))
    }

    /// Whether only the pattern can have selected this topic.
    pub(super) fn is_by_pattern(&self, topic: &str) -> bool {
        self.pattern.is_some() && !self.topics.contains(topic)
    }
}

fn is_topic_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    (1..=NAME_LENGTH_MAX).contains(&name.len()) && !matches!(name, "." | "..") && name.bytes().all(is_allowed)
}

/// A new subscription that the coordinator has not yet accepted.
#[derive(Debug)]
pub(super) struct Proposal {
    pub(super) subscription: Subscription,
    /// Dropped without a result if the member is outside the group, because it rejoins only at the next poll.
    pub(super) reply: Option<oneshot::Sender<Result<(), GroupError>>>,
}

impl Proposal {
    /// Sends the coordinator's decision to the caller. Returns whether the caller was still waiting.
    pub(super) fn decide(&mut self, result: Result<(), GroupError>) -> bool {
        self.reply.take().is_some_and(|reply| reply.send(result).is_ok())
    }
}

impl GroupConsumer {
    /// Replaces the subscription, including any pattern, with these topics.
    ///
    /// The assignment follows as in any rebalance: the partitions of removed topics return records until they are
    /// [revoked](super::GroupEvent::Revoked), and the others continue without interruption.
    ///
    /// # Errors
    /// Fails, and keeps the previous subscription, if there is no topic, a name is invalid, or the coordinator rejects
    /// the change. After [`GroupError::Unreachable`] the consumer keeps requesting the change.
    ///
    /// # Cancellation
    /// The change continues if the future is dropped. A rejection that this call cannot return ends the membership, and
    /// [`next_record`](Self::next_record) returns it.
    pub async fn subscribe<T: Into<String>>(
        &mut self,
        topics: impl IntoIterator<Item = T>,
    ) -> Result<(), GroupError> {
        let topics = topics.into_iter().map(Into::into).collect();
        self.propose(Subscription { topics, pattern: None }).await
    }

    /// Replaces the subscription with the topics that match a [pattern](super::GroupConsumerBuilder::pattern). Otherwise
    /// like [`subscribe`](Self::subscribe).
    ///
    /// # Errors
    /// Also fails if the pattern is invalid, or the coordinator is too old to support patterns.
    pub async fn subscribe_pattern(&mut self, pattern: impl Into<String>) -> Result<(), GroupError> {
        self.propose(Subscription { topics: BTreeSet::new(), pattern: Some(pattern.into()) }).await
    }

    /// Decides whether the application receives this result. Topics that match a pattern come and go, so it is not an error
    /// that one is deleted or may no longer be read. The coordinator revokes it at the next heartbeat.
    pub(super) fn admit(&mut self, next: &Result<ConsumedRecord, ConsumeError>) -> bool {
        let is_by_pattern = |topic: &str| self.shared.state.lock().subscription.is_by_pattern(topic);
        match next {
            Ok(_) => {
                self.shared.activity.on_record();
                true
            }
            Err(ConsumeError::UnknownTopic { topic }) => !is_by_pattern(topic),
            Err(error @ ConsumeError::Rejected { topic, partition, code: ErrorCode::NotAuthorized, .. })
                if is_by_pattern(topic) =>
            {
                tracing::debug!(%error, "waiting for the partition's revocation");
                // It stays assigned if the permission returns first, or if the leader has not applied a new ACL yet.
                self.consumer.retry_later(topic, *partition);
                false
            }
            Err(_) => true,
        }
    }

    async fn propose(&mut self, subscription: Subscription) -> Result<(), GroupError> {
        subscription.check("subscribe_pattern")?;
        let (reply, decision) = oneshot::channel();
        {
            let mut state = self.shared.state.lock();
            if let Some(Inbound::Failed(error)) = state.inbox.back() {
                return Err(error.clone());
            }
            if self.failed {
                return Err(GroupError::Closed);
            }
            state.proposal = Some(Proposal { subscription, reply: (!state.is_evicted).then_some(reply) });
        }
        self.shared.changed.notify_one();
        let timeout = self.shared.core().options.request_timeout;
        tokio::select! {
            () = self.shared.stop.cancelled() => Err(GroupError::Closed),
            decision = tokio::time::timeout(timeout, decision) => match decision {
                Ok(decision) => decision.unwrap_or(Ok(())),
                Err(_) => Err(GroupError::Unreachable(format!("the subscription was not confirmed within {timeout:?}"))),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn impossible_name_is_rejected_with_the_pattern_method() {
        let check =
            |name: &str| Subscription { topics: [name.to_owned()].into(), pattern: None }.check("pattern");
        for name in ["^orders.*", "orders-*", "a b", "", "..", &"a".repeat(250)] {
            assert!(check(name).unwrap_err().to_string().contains("`pattern`"), "{name}");
        }
        assert_eq!(check("Orders.eu_1-a"), Ok(()));
        assert!(Subscription::default().check("pattern").is_err());
    }
}
