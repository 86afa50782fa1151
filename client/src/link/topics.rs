//! Creates, links, promotes and lists linked topics.

use super::Link;
use crate::{
    Admin, AdminError, CreatedTopic, NewTopic, OffsetAt,
    admin::{check_code, convert, creation_request, invalid, offsets_with_timeout},
};
use bytes::Bytes;
use cairn_proto::v1::{
    self, ChangeLinkRequest, CreateLinkedTopicRequest, ListLinkedTopicsRequest, links_client::LinksClient,
};
use std::{sync::Arc, time::Duration};

/// How long a promotion waits for the leaders to apply it.
const LEADERS_TIMEOUT: Duration = Duration::from_secs(5);

/// A topic that is linked, or was linked and has been promoted.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LinkedTopic {
    /// The topic's name.
    pub name: String,
    /// The topic's id, as a hyphenated UUID.
    pub topic_id: String,
    /// The number of partitions.
    pub partitions: u32,
    /// The link's name.
    pub link: String,
    /// Whether the topic accepts producers, and no imports.
    pub is_promoted: bool,
    /// The leader epoch in which the topic was last linked or promoted; 0 if it has been linked since its creation. In every
    /// partition, [`OffsetAt::EpochEnd`] of the epoch before this one is the offset at which that happened, or the log start
    /// if that is higher. A restore of a compacted topic loses that offset, so store it if you need it later.
    pub leader_epoch: i32,
}

impl Link {
    /// Creates a topic that is linked from the start, so that no producer ever writes to it.
    ///
    /// # Errors
    /// See [`AdminError`]. After `TopicExists` or an unknown outcome, [`Admin::linked_topics`] shows whose topic it is.
    pub async fn create_topic(&self, topic: NewTopic) -> Result<CreatedTopic, AdminError> {
        let admin = self.admin();
        let topic = creation_request(topic)?;
        let name = topic.name.clone();
        let request = CreateLinkedTopicRequest { link: self.name.clone(), topic: Some(topic) };
        let send = |channel| {
            let request = request.clone();
            async move { LinksClient::new(channel).create_linked_topic(request).await }
        };
        let reply = admin.request_with_quorum(false, send).await?;
        check_code(&name, reply.error, reply.message)?;
        admin.refresh_route(&name, reply.metadata_index).await;
        Ok(CreatedTopic {
            topic_id: convert::topic_id(&reply.topic_id),
            partitions: reply.partitions,
            replication_factor: reply.replication_factor,
        })
    }

    /// Links an existing topic, which makes it read-only. It is safe to repeat. Needs `alter` and `delete` on the topic.
    ///
    /// Writes stop as each leader learns of the change, and open transactions still get their markers. [`ends`](Self::ends) waits
    /// for both. Imports continue at those ends, so check first that the source has the same records before them.
    ///
    /// # Errors
    /// `UnknownTopic` if the topic has another id. `Rejected` if it is internal, or another link has it. See [`AdminError`].
    pub async fn link_topic(&self, topic: &str, topic_id: &str) -> Result<LinkedTopic, AdminError> {
        self.change(topic, topic_id, false).await
    }

    /// Makes a linked topic writable, whatever it has copied so far. It is safe to repeat. Needs `alter` on the topic.
    ///
    /// Each leader aborts the imported transactions that are still open, before it accepts writes. The call waits up to 5 s for
    /// all leaders, and succeeds even if one is unavailable. Promote several topics concurrently.
    ///
    /// The schema registry adopts the topic `_schemas` in the same step, which needs `alter` on the cluster. That fails if
    /// Cairn cannot serve all of its contents. [`adopt_accepting_data_loss`](crate::SchemaRegistry::adopt_accepting_data_loss)
    /// then promotes the topic anyway.
    ///
    /// # Errors
    /// `UnknownTopic` if the topic has another id. `Rejected` if its last link is not this one. See [`AdminError`].
    pub async fn promote(&self, topic: &str, topic_id: &str) -> Result<LinkedTopic, AdminError> {
        let promoted = self.change(topic, topic_id, true).await?;
        // A leader that has not applied the promotion fails a producer permanently. It rejects these queries, which have the
        // new leader epoch.
        let queries: Vec<_> =
            (0..promoted.partitions).map(|partition| (partition, OffsetAt::Latest)).collect();
        let wait = Box::pin(offsets_with_timeout(&self.handle.core, topic, &queries, LEADERS_TIMEOUT));
        let _ = tokio::time::timeout(LEADERS_TIMEOUT, wait).await;
        Ok(promoted)
    }

    async fn change(&self, topic: &str, topic_id: &str, promotes: bool) -> Result<LinkedTopic, AdminError> {
        let admin = self.admin();
        let id = uuid::Uuid::try_parse(topic_id)
            .map_err(|error| invalid(format!("the topic id {topic_id:?} is not a UUID: {error}")))?;
        let request = ChangeLinkRequest {
            link: self.name.clone(),
            topic: topic.to_owned(),
            topic_id: Bytes::copy_from_slice(id.as_bytes()),
        };
        let send = |channel| {
            let request = request.clone();
            async move {
                let mut client = LinksClient::new(channel);
                if promotes { client.promote_topic(request).await } else { client.link_topic(request).await }
            }
        };
        // A hedged copy of the request could arrive after a later change, and undo it.
        let reply = admin.request_with_quorum(false, send).await?;
        check_code(topic, reply.error, reply.message)?;
        admin.refresh_route(topic, reply.metadata_index).await;
        Ok(linked_topic(reply.topic.unwrap_or_default()))
    }

    fn admin(&self) -> Admin {
        Admin::new(Arc::clone(&self.handle))
    }
}

impl Admin {
    /// Lists the linked and the promoted topics of all links, sorted by name. The list comes from any broker, and may lack a
    /// change of the last moments.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn linked_topics(&self) -> Result<Vec<LinkedTopic>, AdminError> {
        let mut topics: Vec<LinkedTopic> = Vec::new();
        loop {
            let after = topics.last().map(|topic| topic.name.clone()).unwrap_or_default();
            let send = |channel| {
                let request = ListLinkedTopicsRequest { after: after.clone() };
                async move { LinksClient::new(channel).list_linked_topics(request).await }
            };
            let page = self.request_with_quorum(true, send).await?;
            check_code("", page.error, page.message)?;
            // Stop at a page that makes no progress, or the loop would never end.
            let has_advanced = page.topics.last().is_some_and(|last| last.name > after);
            topics.extend(page.topics.into_iter().map(linked_topic));
            if !page.more || !has_advanced {
                return Ok(topics);
            }
        }
    }
}

fn linked_topic(topic: v1::LinkedTopic) -> LinkedTopic {
    LinkedTopic {
        name: topic.name,
        topic_id: convert::topic_id(&topic.topic_id),
        partitions: topic.partitions,
        link: topic.link,
        is_promoted: topic.is_promoted,
        leader_epoch: topic.leader_epoch,
    }
}
