//! Links and promotes topics. Each change raises all of the topic's leader epochs, so within one epoch a partition accepts either
//! producers or imports (M2). Repeating a change has no effect.

use super::tiering::move_to_next_epoch;
use crate::{ClusterState, Command, Outcome, Rejection, SCHEMAS_TOPIC, Topic, TopicLink, is_topic_name};
use cairn_base::{
    ids::{LeaderEpoch, TopicId},
    levels::Feature,
};
use std::sync::Arc;

impl ClusterState {
    pub(super) fn create_linked_topic(&mut self, link: &str, create: &Command) -> Result<Outcome, Rejection> {
        let Command::CreateTopic { topic: id, internal: false, .. } = create else {
            return Err(Rejection::Invalid("a link can only create a topic that is not internal".into()));
        };
        self.check_link_change(link)?;
        let outcome = self.create_topic(create)?;
        let link =
            Some(TopicLink { name: link.to_owned(), is_promoted: false, leader_epoch: LeaderEpoch(0) });
        let topic = Topic { link, ..self.copy_of_topic(*id)? };
        self.put_topic(Arc::new(topic));
        Ok(outcome)
    }

    pub(super) fn link_topic(&mut self, id: TopicId, link: &str) -> Result<Outcome, Rejection> {
        self.check_link_change(link)?;
        let mut topic = self.copy_of_topic(id)?;
        let name = &topic.name;
        match topic.active_link() {
            Some(active) if active == link => return Ok(Outcome::Done),
            Some(active) => {
                return Err(Rejection::Invalid(format!(
                    "the topic {name:?} belongs to the link {active:?}: promote it from there first"
                )));
            }
            // This undoes the adoption, so the registry serves the topic read-only until the link promotes it.
            None if topic.internal
                && name == SCHEMAS_TOPIC
                && self.feature_level.allows(Feature::MetadataFormat6) =>
            {
                topic.internal = false;
                topic.defaults = self.defaults_for(false);
                self.reconfigure_partitions(&mut topic)?;
            }
            None if topic.internal => {
                return Err(Rejection::Invalid(format!(
                    "the topic {name:?} is internal, and cannot be linked"
                )));
            }
            None => {}
        }
        set_link(&mut topic, link, false);
        self.put_topic(Arc::new(topic));
        Ok(Outcome::Done)
    }

    pub(super) fn promote_topic(&mut self, id: TopicId, link: &str) -> Result<Outcome, Rejection> {
        self.check_link_change(link)?;
        let mut topic = self.copy_of_topic(id)?;
        let Some(last) = topic.link.as_ref().filter(|last| last.name == link) else {
            return Err(Rejection::Invalid(format!(
                "the topic {:?} does not belong to the link {link:?}: check the link's name",
                topic.name
            )));
        };
        if last.is_promoted {
            return Ok(Outcome::Done);
        }
        if topic.name == SCHEMAS_TOPIC {
            return Err(Rejection::Invalid(format!(
                "the schema registry promotes {SCHEMAS_TOPIC} when it adopts the topic: run cairn schema adopt"
            )));
        }
        promote_if_linked(&mut topic);
        self.put_topic(Arc::new(topic));
        Ok(Outcome::Done)
    }

    fn check_link_change(&self, link: &str) -> Result<(), Rejection> {
        if !is_topic_name(link) {
            return Err(Rejection::Invalid(
                "a link's name has 1 to 249 letters, digits, '.', '_' and '-', like a topic's".into(),
            ));
        }
        self.tiering.check_not_restoring()
    }

    fn copy_of_topic(&self, id: TopicId) -> Result<Topic, Rejection> {
        Ok(Topic::clone(self.topic(id).ok_or(Rejection::UnknownTopic { topic: id })?))
    }
}

/// Makes a linked topic accept producers.
pub(super) fn promote_if_linked(topic: &mut Topic) {
    if let Some(link) = topic.active_link().map(str::to_owned) {
        set_link(topic, &link, true);
    }
}

fn set_link(topic: &mut Topic, link: &str, is_promoted: bool) {
    let leader_epoch = move_to_next_epoch(topic);
    topic.link = Some(TopicLink { name: link.to_owned(), is_promoted, leader_epoch });
}

#[cfg(test)]
mod tests;
