//! Completes the copies after the fence, and moves their groups and other state once the source has stopped changing.

use super::{Promotion, observation::Observation};
use crate::{
    error::LinkError,
    groups::{self, Ends, OFFSETS_AGE_MAX},
    locate::locate,
    occupied, phases,
    report::offset_of,
    schemas,
    source::CONCURRENT_REQUESTS,
    waiting::catch_up,
};
use cairn_link_state::Phase;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::collections::BTreeMap;
use tokio::time::{Instant, sleep_until};

impl Promotion<'_> {
    /// Completes and verifies the copies, and copies the groups. Returns what is still in the way.
    pub(super) async fn attempt(
        &mut self,
        compared: &mut BTreeMap<String, u64>,
    ) -> Result<Vec<String>, LinkError> {
        let Self { context, source, options, .. } = *self;
        let routes = self.routes().await?;
        self.require_phase()?;
        Box::pin(catch_up(context, source, &routes, options.timeout)).await?;
        let first = self.observe(&routes).await?;
        let quiet_at = Instant::now() + OFFSETS_AGE_MAX;
        for (route, ends) in routes.iter().zip(&first.topics) {
            // This stops a topic whose source has shrunk.
            if let Some((partition, _)) =
                (0..).zip(&ends.source).find(|(number, end)| offset_of(&ends.copy, *number) > **end)
            {
                Box::pin(locate(context, source, route, partition)).await?;
            }
        }
        let mut obstacles = first.obstacles();
        if !obstacles.is_empty() {
            return Ok(obstacles);
        }
        // A producer registers a schema before it uses it, so a later import has the schemas of all these records.
        if !options.skips_schemas
            && self.schemas_request.as_ref().is_none_or(|(_, ends)| *ends != first.topics)
        {
            self.schemas_request = Some((Box::pin(schemas::request(context)).await?, first.topics.clone()));
        }
        for (topic, offsets) in self.verify(&routes).await? {
            *compared.entry(topic).or_default() += offsets;
        }
        for (route, ends) in routes.iter().zip(&first.topics) {
            let verified =
                |partition| context.store.with(|state| state.verified(route.id(), partition).offset);
            let open = (0..).zip(&ends.source).find(|(partition, end)| verified(*partition) < **end);
            obstacles.extend(
                open.map(|(partition, _)| format!("{}/{partition} is not verified to its end", route.name())),
            );
        }
        if !obstacles.is_empty() {
            return Ok(obstacles);
        }
        sleep_until(quiet_at).await;
        let changing = vec!["the source still gets records or commits".to_owned()];
        let routes = self.routes().await?;
        if self.observe(&routes).await? != first {
            return Ok(changing);
        }
        self.require_phase()?;
        if let Some((number, _)) = &self.schemas_request
            && !context.store.with(|state| schemas::is_imported(state, *number))
        {
            return Ok(vec!["`cairn link run` has not imported the registry's schemas yet".to_owned()]);
        }
        let obstacles = Box::pin(self.handover.carry(&self.topics(), &mut self.report)).await?;
        if !obstacles.is_empty() {
            return Ok(obstacles);
        }
        self.copy_groups(&first).await?;
        let is_unchanged = self.ends(&routes).await? == first.topics;
        context.store.refresh().await?;
        self.require_phase()?;
        Ok(if is_unchanged { Vec::new() } else { changing })
    }

    /// Fails if, as of the last refresh, another command has completed the promotion or lifted its fence.
    fn require_phase(&self) -> Result<(), LinkError> {
        self.context.store.with(|state| {
            self.bindings.iter().try_for_each(|binding| phases::require(state, binding, Phase::Promoting))
        })
    }

    async fn copy_groups(&mut self, observation: &Observation) -> Result<(), LinkError> {
        let context = self.context;
        let mut ends = Ends::new();
        for topic in &observation.topics {
            ends.extend(
                (0..).zip(&topic.source).map(|(partition, end)| ((topic.topic.clone(), partition), *end)),
            );
        }
        let ends = &ends;
        let copies = stream::iter(&observation.groups)
            .map(|(group, usage)| Box::pin(groups::copy(context, group, &usage.offsets, ends)));
        let copies: Vec<groups::Copied> = copies.buffered(CONCURRENT_REQUESTS).try_collect().await?;
        let in_use = observation.groups.keys().zip(&copies).filter(|(_, copied)| copied.is_in_use);
        let in_use: Vec<&str> = in_use.map(|(group, _)| group.as_str()).collect();
        occupied::reject(&context.target, &in_use)?;
        let ahead = observation.groups.keys().zip(&copies).filter(|(_, copied)| copied.is_ahead);
        self.report.notes.extend(ahead.map(|(group, _)| {
            format!("group {group} has read further on the target, and keeps those offsets")
        }));
        self.report.groups.extend(observation.groups.keys().cloned());
        context.store.write(copies.into_iter().flat_map(|copied| copied.changes).collect()).await
    }
}
