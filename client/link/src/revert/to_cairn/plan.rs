//! Decides how a revert to Cairn continues from what the source has now. Changes nothing.

use super::{Reversal, Start, diverged, ends_at};
use crate::{
    error::LinkError,
    revert::Promoted,
    route::copy_of,
    source::{Bound, bounds, cairn::topic_of},
    unlinking::imported_ends,
};
use cairn_client::{ConfigSource, TopicDescription};
use cairn_link_state::{Binding, Cutover, Phase, Replaced};

pub(super) struct Plan {
    pub(super) topic: Promoted,
    pub(super) start: Start,
    /// The stored phase, if `topic` describes a newer promotion than the state.
    pub(super) outdated: Option<Phase>,
}

impl Reversal<'_> {
    pub(super) async fn plan(&self, stored: &Promoted) -> Result<Plan, LinkError> {
        let name = &stored.binding.topic;
        let Some(old) = self.source.description(name).await? else {
            return Ok(Plan { topic: stored.clone(), start: Start::Ready, outdated: None });
        };
        let rebased = Box::pin(self.rebase(stored, &old.summary.topic_id)).await?;
        let outdated = rebased.as_ref().map(|_| stored.cutover.phase);
        let mut topic = rebased.unwrap_or_else(|| stored.clone());
        let start = Box::pin(self.start(&topic, &old, outdated)).await?;
        if start == Start::Replace {
            if old.configs.iter().any(|entry| entry.name == "deletion.protection" && entry.value == "true") {
                let reason =
                    format!("the source's {name} has deletion.protection, so --replace cannot delete it");
                return Err(LinkError::blocked(reason, "turn that setting off, and repeat the command"));
            }
            if old.summary.topic_id == topic.binding.source_id {
                let own = old.configs.into_iter().filter(|entry| entry.source == ConfigSource::Topic);
                let settings = own.map(|entry| (entry.name, entry.value)).collect();
                topic.cutover.replaced =
                    Some(Replaced { replication_factor: old.summary.replication_factor, settings });
            }
        }
        Ok(Plan { topic, start, outdated })
    }

    /// An earlier revert may have opened the source although the copy has more records or is writable, because an operator forced
    /// one side open. That equals a promotion at the offsets which had returned, and this returns that promotion.
    async fn rebase(&self, topic: &Promoted, source_id: &str) -> Result<Option<Promoted>, LinkError> {
        let Self { context, back, .. } = self;
        let name = &topic.binding.topic;
        let known = back
            .binding(name)
            .filter(|known| topic.has_begun() && known.copy_id == source_id && !self.is_damaged(known));
        let Some(known) = known else { return Ok(None) };
        let Some(opened) = back.linked_topics().await?.remove(name).filter(|linked| linked.is_promoted)
        else {
            return Ok(None);
        };
        let ends = match back.cutover(&known) {
            Some(Cutover { phase: Phase::Promoted, has_estimated_ends: false, ends, .. }) => ends,
            _ => Box::pin(imported_ends(back, &known, &opened)).await?,
        };
        let copy = topic_of(&copy_of(context, &topic.binding).await?);
        if context.linked_topics().await?.get(name).is_some_and(|linked| !linked.is_promoted)
            && ends_at(&ends, &bounds(&context.target, &copy, Bound::End).await?)
        {
            return Ok(None);
        }
        Ok(Some(Promoted {
            binding: Binding { source_id: known.copy_id, ..topic.binding.clone() },
            cutover: Cutover { phase: Phase::Promoted, ends, returned_ends: None, ..topic.cutover.clone() },
        }))
    }

    async fn start(
        &self,
        topic: &Promoted,
        old: &TopicDescription,
        outdated: Option<Phase>,
    ) -> Result<Start, LinkError> {
        let Promoted { binding, cutover } = topic;
        let name = &binding.topic;
        let old = topic_of(old);
        let known = self.back.binding(name).filter(|_| topic.has_begun());
        if topic.has_begun() {
            let is_bound =
                known.as_ref().is_some_and(|known| known.copy_id == old.id && !self.is_damaged(known));
            let is_linked =
                self.back.linked_topics().await?.get(name).is_some_and(|linked| !linked.is_promoted);
            if is_bound || (old.id != binding.source_id && is_linked && known.is_none()) {
                return Ok(Start::Ready);
            }
        }
        let is_continued = old.id == binding.source_id
            && (outdated.is_some() || !self.context.store.with(|state| state.is_damaged(&binding.copy_id)))
            && !known.is_some_and(|known| self.is_damaged(&known))
            && ends_at(&bounds(self.source, &old, Bound::Stable).await?, &cutover.ends)
            && ends_at(&bounds(self.source, &old, Bound::End).await?, &cutover.ends);
        match is_continued {
            true => Ok(Start::Reuse),
            false if self.options.replaces => Ok(Start::Replace),
            false => Err(diverged(name)),
        }
    }

    /// Whether the copy on the source has stopped, or differs.
    fn is_damaged(&self, back: &Binding) -> bool {
        self.back.store.with(|state| state.is_damaged(&back.copy_id))
    }
}
