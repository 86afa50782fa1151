//! Opens copies to producers. The phase `promoting` is stored before the source is fenced or a copy is unlinked, and every
//! step is safe to repeat, so the same command continues after a crash.
//!
//! Every check that needs no fence belongs in [`Promotion::check`], which a dry run shares.

mod observation;

use crate::{
    context::Context,
    error::{LinkError, OnSide as _},
    fence,
    groups::{self, Ends, OFFSETS_AGE_MAX},
    handover::{Handover, Plan},
    locate::locate,
    occupied,
    options::{PromoteOptions, VerifyOptions, selects_group},
    phases,
    report::{Report, offset_of, total_distance},
    route::{self, Route},
    schemas,
    source::{Bound, CONCURRENT_REQUESTS, Source, describe_one},
    status::now_ms,
    unlinking, verify,
    waiting::{Wait, catch_up, copy_ends, source_bounds},
};
use cairn_client::Acl;
use cairn_link_state::{Binding, Committed, Cutover, Phase};
use cairn_mirror::Side::Target;
use cairn_proto::schemas::TOPIC as SCHEMAS_TOPIC;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use observation::{Observation, TopicEnds};
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::{Instant, sleep_until};

struct Promotion<'a> {
    context: &'a Context,
    source: &'a dyn Source,
    handover: &'a Handover<'a>,
    options: &'a PromoteOptions,
    /// The topics that are still linked.
    bindings: Vec<Binding>,
    /// The last request for an import of schemas, and the ends that preceded it.
    schemas_request: Option<(u64, Vec<TopicEnds>)>,
    report: Report,
}

pub(crate) async fn run(
    context: &Context,
    source: &dyn Source,
    handover: &Handover<'_>,
    options: &PromoteOptions,
) -> Result<Report, LinkError> {
    context.load(source).await?;
    let mut report = Report::new(options.is_dry_run);
    let bindings = Box::pin(unlinking::resume(context, options, &mut report)).await?;
    let mut promotion =
        Promotion { context, source, handover, options, bindings, schemas_request: None, report };
    if options.fences {
        Box::pin(promotion.fence_promoted()).await?;
    }
    if !promotion.bindings.is_empty() {
        Box::pin(promotion.run()).await?;
    }
    if !options.is_dry_run {
        Box::pin(handover.finish()).await?;
        for binding in context.bindings(&options.topics)? {
            Box::pin(check_source_unwritten(context, source, &binding)).await?;
        }
    }
    Ok(promotion.report)
}

impl Promotion<'_> {
    async fn run(&mut self) -> Result<(), LinkError> {
        let Self { context, source, options, .. } = *self;
        let routes = self.routes().await?;
        let fences = self.plan_fences(&self.bindings).await?;
        Box::pin(self.check()).await?;
        if options.is_dry_run {
            return Box::pin(self.describe(&routes, &fences)).await;
        }
        // This work comes before the fence, so that the producers pause briefly, and never for a copy that differs.
        Box::pin(catch_up(context, source, &routes, options.timeout)).await?;
        let mut compared = self.verify(&routes).await?;
        // The comparison may have taken hours.
        context.store.refresh().await?;
        let plan = Box::pin(self.check()).await?;
        Box::pin(self.begin(&fences, &plan)).await?;
        let mut wait = Wait::new(&context.status, options.timeout);
        loop {
            match Box::pin(self.attempt(&mut compared)).await {
                Ok(obstacles) if obstacles.is_empty() => break,
                Ok(obstacles) => wait.pause(&obstacles).await?,
                Err(error) if error.is_transient() => wait.pause(&[error.to_string()]).await?,
                Err(error) => return Err(error),
            }
        }
        context.status.step("opening the copies to producers");
        let all_ends = Box::pin(unlinking::unlink(context, &self.bindings, false)).await?;
        for (binding, ends) in self.bindings.iter().zip(all_ends) {
            self.report.add(
                &binding.topic,
                "promoted",
                compared.get(&binding.topic).copied().unwrap_or(0),
                ends,
            );
        }
        Ok(())
    }

    /// Looks the topics up again, and applies their added partitions and their settings.
    async fn routes(&self) -> Result<Vec<Route>, LinkError> {
        let Self { context, source, options, .. } = *self;
        context.store.refresh().await?;
        let routes = stream::iter(&self.bindings).map(|binding| async move {
            source.sync_leaders(&binding.topic).await?;
            let current =
                context.binding(&binding.topic).filter(|current| current.copy_id == binding.copy_id);
            let mut found = route::find(context, source, current.as_ref().unwrap_or(binding)).await?;
            if !options.is_dry_run {
                Box::pin(route::follow(context, &mut found)).await?;
            }
            Ok::<_, LinkError>(found.route)
        });
        routes.buffered(CONCURRENT_REQUESTS).try_collect().await
    }

    fn topics(&self) -> BTreeSet<String> {
        self.bindings.iter().map(|binding| binding.topic.clone()).collect()
    }

    /// Returns the ACLs that this command adds for each topic.
    async fn plan_fences(&self, bindings: &[Binding]) -> Result<Vec<Vec<Acl>>, LinkError> {
        let Self { context, source, options, .. } = *self;
        if !options.fences || bindings.is_empty() {
            return Ok(vec![Vec::new(); bindings.len()]);
        }
        let acls = source.acls().await?;
        let plan = |binding: &Binding| {
            let stored = context.cutover(binding).filter(Cutover::may_be_fenced).unwrap_or_default().fence;
            fence::complete(&binding.topic, source.kind(), &acls, &stored, options.allows_reads)
        };
        bindings.iter().map(plan).collect()
    }

    /// Fences the source of the topics that are already promoted, such as a primary that has returned after a failover.
    async fn fence_promoted(&mut self) -> Result<(), LinkError> {
        let Self { context, source, options, .. } = *self;
        let linked = self.topics();
        let mut promoted = context.bindings(&options.topics)?;
        promoted.retain(|binding| !linked.contains(&binding.topic));
        let fences = self.plan_fences(&promoted).await?;
        if options.is_dry_run || promoted.is_empty() {
            self.describe_fences(&fences);
            return Ok(());
        }
        let update = context.store.update(|state| {
            promoted
                .iter()
                .zip(&fences)
                .map(|(binding, fence)| phases::add_fence(state, binding, fence))
                .collect()
        });
        Box::pin(update).await?;
        context.status.step("denying writes on the source");
        fence::raise(source, &fences.concat()).await
    }

    fn describe_fences(&mut self, fences: &[Vec<Acl>]) {
        self.report
            .notes
            .extend(fences.iter().flatten().map(|acl| format!("would add an ACL on the source: {acl}")));
    }

    async fn check_schemas(&self) -> Result<(), LinkError> {
        if !self.topics().contains(SCHEMAS_TOPIC) {
            return Ok(());
        }
        let losses = Box::pin(self.context.target.client.schemas().losses()).await.on(Target)?;
        if losses.is_empty() {
            return Ok(());
        }
        let reason = format!("Cairn cannot serve all of {SCHEMAS_TOPIC}: {}", losses.join("; "));
        let advice = "to accept that, stop the old registry, run `cairn link verify` and `cairn schema adopt \
                      --accept-data-loss`, and repeat this command";
        Err(LinkError::blocked(reason, advice))
    }

    /// Fails if the promotion could not finish, or would leave state behind. Changes nothing.
    async fn check(&mut self) -> Result<Plan, LinkError> {
        let Self { context, handover, options, .. } = *self;
        // This lookup needs the permissions of an import and of the unlinking.
        let probes = stream::iter(&self.bindings).map(|binding| async move {
            Box::pin(context.link.ends(&binding.topic, &binding.copy_id))
                .await
                .on(context.target.side)
                .map(drop)
        });
        probes.buffered(CONCURRENT_REQUESTS).try_collect::<()>().await?;
        self.check_schemas().await?;
        if !options.skips_schemas {
            context.store.with(|state| schemas::check_importer(state, now_ms()))?;
        }
        let plan = Box::pin(handover.check(&self.topics(), &mut self.report)).await?;
        let seen = |group: &str, at: &Committed| {
            context.store.with(|state| {
                let seen = state.group(&state.binding(&at.topic)?.copy_id, group)?;
                seen.offsets.iter().find(|seen| seen.partition == at.partition).copied()
            })
        };
        // A transaction with a group's offsets may end only after the fence.
        let usages = self.usages(false).await?;
        Box::pin(occupied::check(&context.target, &usages, seen)).await?;
        Ok(plan)
    }

    /// Completes the report of a dry run.
    async fn describe(&mut self, routes: &[Route], fences: &[Vec<Acl>]) -> Result<(), LinkError> {
        let mismatches: Vec<String> = self
            .context
            .store
            .with(|state| routes.iter().flat_map(|route| state.mismatches(route.id())).cloned().collect());
        if !mismatches.is_empty() {
            return Err(LinkError::Mismatch(mismatches));
        }
        let observation = self.observe(routes).await?;
        self.report.waits_for.extend(observation.obstacles());
        self.report.groups.extend(observation.groups.into_keys());
        for (route, ends) in routes.iter().zip(observation.topics) {
            let verified =
                |partition| self.context.store.with(|state| state.verified(route.id(), partition).offset);
            let verified: Vec<i64> = (0..route.source.partitions()).map(verified).collect();
            self.report.add(
                route.name(),
                "would promote",
                total_distance(&verified, &ends.source),
                ends.source,
            );
        }
        self.describe_fences(fences);
        Ok(())
    }

    /// Returns how many offsets of each topic were compared.
    async fn verify(&mut self, routes: &[Route]) -> Result<BTreeMap<String, u64>, LinkError> {
        let verified =
            Box::pin(verify::compare(self.context, self.source, routes, &VerifyOptions::default())).await?;
        self.report.notes.extend(verified.notes);
        Ok(verified.topics.into_iter().map(|topic| (topic.topic, topic.offsets)).collect())
    }

    async fn begin(&self, fences: &[Vec<Acl>], plan: &Plan) -> Result<(), LinkError> {
        self.context
            .store
            .update(|state| {
                let planned = self.bindings.iter().zip(fences);
                planned.map(|(binding, fence)| phases::begin(state, binding, fence, false)).collect()
            })
            .await?;
        Box::pin(self.handover.prepare(plan)).await?;
        if self.options.fences {
            self.context.status.step("denying writes on the source");
            fence::raise(self.source, &fences.concat()).await?;
        }
        Ok(())
    }

    /// Returns the groups that move.
    async fn usages(&self, is_final: bool) -> Result<BTreeMap<String, groups::Usage>, LinkError> {
        let Some(pattern) = self.context.group_pattern()? else { return Ok(BTreeMap::new()) };
        groups::usage(self.source, &self.topics(), is_final, |group| selects_group(Some(&pattern), group))
            .await
    }

    async fn observe(&self, routes: &[Route]) -> Result<Observation, LinkError> {
        let groups = self.usages(true).await?;
        Ok(Observation { topics: self.ends(routes).await?, groups })
    }

    async fn ends(&self, routes: &[Route]) -> Result<Vec<TopicEnds>, LinkError> {
        let copies = copy_ends(self.context, routes).await?;
        let stable = source_bounds(self.source, routes, Bound::Stable).await?;
        let ends = source_bounds(self.source, routes, Bound::End).await?;
        let all = routes.iter().zip(copies).zip(stable.into_iter().zip(ends));
        Ok(all
            .map(|((route, copy), (stable, source))| TopicEnds {
                topic: route.name().to_owned(),
                stable,
                source,
                copy,
            })
            .collect())
    }

    /// Completes and verifies the copies, and copies the groups. Returns what is still in the way.
    async fn attempt(&mut self, compared: &mut BTreeMap<String, u64>) -> Result<Vec<String>, LinkError> {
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

/// Fails if a producer has written to the source between the last check and the unlinking, or since.
async fn check_source_unwritten(
    context: &Context,
    source: &dyn Source,
    binding: &Binding,
) -> Result<(), LinkError> {
    let Some(cutover) = context.cutover(binding) else { return Ok(()) };
    let topic = describe_one(source, &binding.topic).await?;
    match Box::pin(unlinking::later_records(source, binding, &cutover, topic.as_ref())).await? {
        Some(reason) => Err(LinkError::blocked(
            reason,
            "stop the source's producers, and resend those records to the target",
        )),
        None => Ok(()),
    }
}
