//! The cluster as one caller may see it. Listeners get topics only from here, and the view checks permission before existence,
//! so a denial does not reveal whether a topic exists.

use crate::{
    AdmissionError, Base, Context,
    security::{Access, Denial, Permissions},
};
use cairn_access::Operation;
use cairn_base::ids::{BrokerId, MetadataIndex, TopicId, TopicPartition};
use cairn_metadata::{BrokerRecord, ClusterState, Topic};
use std::{ops::Bound, sync::Arc};

/// Why a caller gets no topic.
#[derive(Clone, Debug, thiserror::Error)]
pub enum TopicAccessError {
    /// The topic does not exist.
    #[error("there is no such topic: refresh the metadata")]
    Unknown,
    /// The caller lacks the permission.
    #[error(transparent)]
    Denied(#[from] Box<Denial>),
}

/// One metadata image, with one caller's permissions.
pub struct ClusterView<'a> {
    pub(crate) image: Arc<ClusterState>,
    /// The caller's permissions.
    pub permissions: Permissions<'a>,
    /// The name of the listener that the caller uses.
    pub listener: &'a str,
}

impl Base {
    /// Returns the caller's view of the image that this broker has applied.
    pub(crate) fn view<'a>(&'a self, context: &'a Context) -> Result<ClusterView<'a>, AdmissionError> {
        self.admission.admit(context, Access::Authenticated)?;
        let permissions = self.security().permissions(&context.principal);
        Ok(ClusterView { image: self.image(), permissions, listener: context.principal.listener_name() })
    }

    /// Checks an operation on a topic that the caller names by id. Only a restricted caller needs the topic to be known.
    pub(crate) fn authorize_topic(
        &self,
        context: &Context,
        operation: Operation,
        topic: TopicId,
    ) -> Result<(), TopicAccessError> {
        let permissions = self.security().permissions(&context.principal);
        if permissions.is_unrestricted() {
            return Ok(());
        }
        ClusterView { image: self.newest_image(), permissions, listener: "" }
            .topic_by_id(operation, topic)
            .map(drop)
    }
}

impl ClusterView<'_> {
    /// Returns the named topic if the caller may perform `operation` on it.
    pub fn topic(&self, operation: Operation, name: &str) -> Result<&Arc<Topic>, TopicAccessError> {
        self.permissions.check(Access::topic(operation, name))?;
        self.image.topic_by_name(name).ok_or(TopicAccessError::Unknown)
    }

    /// Like `topic`. A denial names the topic only if the caller may describe it.
    pub fn topic_by_id(&self, operation: Operation, id: TopicId) -> Result<&Arc<Topic>, TopicAccessError> {
        let topic = self.image.topic(id).ok_or(TopicAccessError::Unknown)?;
        self.permissions.check(Access::topic(operation, &topic.name)).map_err(|mut denial| {
            if !self.is_visible(topic) {
                denial.name = id.to_string();
            }
            denial
        })?;
        Ok(topic)
    }

    /// Returns the topic if the caller may describe it, and records no denial.
    pub fn visible_topic(&self, name: &str) -> Option<&Arc<Topic>> {
        self.image.topic_by_name(name).filter(|topic| self.is_visible(topic))
    }

    /// Like `visible_topic`.
    pub fn visible_topic_by_id(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.image.topic(id).filter(|topic| self.is_visible(topic))
    }

    /// The topics that the caller may describe, by name, from `start` on.
    pub fn visible_topics(&self, start: Bound<&str>) -> impl Iterator<Item = &Arc<Topic>> {
        let names = self.image.names.range::<_, str>((start, Bound::Unbounded));
        names.filter_map(|(_, id)| self.visible_topic_by_id(*id))
    }

    fn is_visible(&self, topic: &Topic) -> bool {
        self.permissions.may_describe_topic(&topic.name)
    }

    /// The leader of a partition that the caller has already been given. The outer `None` means that it was deleted.
    pub fn leader_of(&self, partition: TopicPartition) -> Option<Option<BrokerId>> {
        self.image.partition(partition).map(|record| record.leader)
    }

    /// The groups that have settings and that the caller may describe.
    pub fn configured_groups(&self) -> impl Iterator<Item = &String> {
        self.image
            .group_configs
            .keys()
            .filter(|group| self.permissions.allows(Access::group(Operation::Describe, group)))
    }

    /// The settings of a queue that the caller may describe.
    pub fn share_settings(&self, group: &str) -> cairn_metadata::group_config::ShareSettings {
        self.image.share_settings(group)
    }

    /// Whether any group can exist yet.
    pub fn has_groups(&self) -> bool {
        self.image.names.contains_key(cairn_coordinator::OFFSETS_TOPIC)
    }

    /// Whether any schema can exist yet.
    pub fn has_schemas(&self) -> bool {
        self.image.names.contains_key(cairn_proto::schemas::TOPIC)
    }

    /// Returns a registered broker, fenced or not.
    pub fn broker(&self, id: BrokerId) -> Option<&BrokerRecord> {
        self.image.broker(id)
    }

    /// Returns all registered brokers, including the fenced ones.
    pub fn brokers(&self) -> impl Iterator<Item = (&BrokerId, &BrokerRecord)> {
        self.image.brokers.iter()
    }

    /// Returns the cluster id, which is empty until the cluster has formed.
    pub fn cluster_id(&self) -> String {
        self.image.cluster.map(|cluster| cluster.to_string()).unwrap_or_default()
    }

    /// The metadata index of the view.
    pub fn index(&self) -> MetadataIndex {
        self.image.index
    }
}
