//! Opens copies to producers. The phase `promoting` is stored before the source is fenced or a copy is unlinked, and every
//! step is safe to repeat, so the same command continues after a crash.
//!
//! Every check that needs no fence belongs in `check`, which a dry run shares. `completion` has the steps after the fence.

mod check;
mod completion;
mod history;
mod observation;

use crate::{
    context::Context,
    error::LinkError,
    fence, groups,
    handover::{Handover, Plan},
    options::{PromoteOptions, VerifyOptions, selects_group},
    phases,
    report::Report,
    route::{self, Route},
    source::{Bound, CONCURRENT_REQUESTS, Source, describe_one},
    unlinking, verify,
    waiting::{Wait, catch_up, copy_ends, source_bounds},
};
use cairn_client::Acl;
use cairn_link_state::Binding;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use observation::{Observation, TopicEnds};
use std::collections::{BTreeMap, BTreeSet};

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
            Box::pin(self.check_history(&routes)).await?;
            return Box::pin(self.describe(&routes, &fences)).await;
        }
        // This work comes before the fence, so that the producers pause briefly, and never for a copy that differs.
        Box::pin(catch_up(context, source, &routes, options.timeout)).await?;
        let mut compared = self.verify(&routes).await?;
        Box::pin(self.check_history(&routes)).await?;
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

    async fn check_history(&self, routes: &[Route]) -> Result<(), LinkError> {
        if self.options.accepts_data_loss {
            return Ok(());
        }
        history::check(self.context, self.source, routes).await
    }

    fn topics(&self) -> BTreeSet<String> {
        self.bindings.iter().map(|binding| binding.topic.clone()).collect()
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
