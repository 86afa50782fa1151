//! Creates, links, promotes and lists linked topics.

use crate::{Access, Admin, Context, CreatedTopic, NewTopic, TopicError, with_timeout};
use cairn_access::Operation;
use cairn_base::ids::TopicId;
use cairn_metadata::{Command, SCHEMAS_TOPIC, Topic};
use std::{ops::Bound, sync::Arc};

/// The number of topics per response.
const LIST_LIMIT: usize = 1000;

/// A topic to link or to promote.
#[derive(Clone, Debug)]
pub struct LinkChange {
    /// The link's name.
    pub link: String,
    /// The topic's name.
    pub name: String,
    /// The id that the topic must have.
    pub topic: TopicId,
}

impl Admin {
    /// Creates a topic that accepts only the imports of `link`.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub async fn create_linked_topic(
        &self,
        context: &Context,
        link: &str,
        new: NewTopic,
    ) -> Result<CreatedTopic, TopicError> {
        self.create(context, new, Some(link)).await
    }

    /// Makes an existing topic accept only imports. That needs `Delete` too, because an import can delete records.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub async fn link_topic(&self, context: &Context, change: &LinkChange) -> Result<Arc<Topic>, TopicError> {
        self.base.admission.admit(context, Access::topic(Operation::Delete, &change.name))?;
        // Like an adoption, this decides who writes the registry.
        if change.name == SCHEMAS_TOPIC && self.topic_to_change(context, change).await?.internal {
            self.base.admission.admit(context, Access::cluster(Operation::Alter))?;
        }
        let command = Command::LinkTopic { topic: change.topic, link: change.link.clone() };
        self.change_link(context, change, command).await
    }

    /// Makes a linked topic accept producers. For `_schemas`, it only confirms that the registry has adopted the topic.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub async fn promote_topic(
        &self,
        context: &Context,
        change: &LinkChange,
    ) -> Result<Arc<Topic>, TopicError> {
        let command = Command::PromoteTopic { topic: change.topic, link: change.link.clone() };
        self.change_link(context, change, command).await
    }

    /// Returns the topic of a change, if the caller may alter it and it has the expected id.
    ///
    /// # Errors
    /// See [`TopicError`].
    pub async fn topic_to_change(
        &self,
        context: &Context,
        change: &LinkChange,
    ) -> Result<Arc<Topic>, TopicError> {
        let timeout = self.base.admission.admit(context, Access::topic(Operation::Alter, &change.name))?;
        if let Ok(topic) = self.topic_with_id(change) {
            return Ok(topic);
        }
        // The topic may just have been created through another broker.
        with_timeout(timeout, self.topics.catch_up()).await.ok_or(TopicError::TimedOut)??;
        self.topic_with_id(change)
    }

    fn topic_with_id(&self, change: &LinkChange) -> Result<Arc<Topic>, TopicError> {
        let topic = self.topics.topic_named(&change.name)?;
        if topic.id == change.topic {
            Ok(topic)
        } else {
            Err(TopicError::Unknown { name: change.topic.to_string() })
        }
    }

    /// Returns the topic after the change.
    async fn change_link(
        &self,
        context: &Context,
        change: &LinkChange,
        command: Command,
    ) -> Result<Arc<Topic>, TopicError> {
        self.topic_to_change(context, change).await?;
        let timeout = self.base.admission.admit(context, Access::Authenticated)?;
        with_timeout(timeout, self.topics.commit(command)).await.ok_or(TopicError::TimedOut)??;
        self.topic_with_id(change)
    }

    /// Lists the linked and promoted topics whose names sort after `after`, and whether there are more.
    ///
    /// # Errors
    /// The broker is shutting down.
    pub fn list_linked_topics(
        &self,
        context: &Context,
        after: &str,
    ) -> Result<(Vec<Arc<Topic>>, bool), TopicError> {
        let view = self.base.view(context)?;
        let mut linked = view.visible_topics(Bound::Excluded(after)).filter(|topic| topic.link.is_some());
        let topics = linked.by_ref().take(LIST_LIMIT).cloned().collect();
        Ok((topics, linked.next().is_some()))
    }
}
