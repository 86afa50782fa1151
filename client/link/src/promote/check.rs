//! The checks before a promotion stops any producer, and the report of a dry run. Changes nothing.

use super::Promotion;
use crate::{
    error::{LinkError, OnSide as _},
    fence,
    handover::Plan,
    occupied,
    report::total_distance,
    route::Route,
    schemas,
    source::CONCURRENT_REQUESTS,
    status::now_ms,
};
use cairn_client::Acl;
use cairn_link_state::{Binding, Committed, Cutover};
use cairn_proto::schemas::TOPIC as SCHEMAS_TOPIC;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

impl Promotion<'_> {
    /// Returns the ACLs that this command adds for each topic.
    pub(super) async fn plan_fences(&self, bindings: &[Binding]) -> Result<Vec<Vec<Acl>>, LinkError> {
        let Self { context, source, options, .. } = *self;
        if !options.fences || bindings.is_empty() {
            return Ok(vec![Vec::new(); bindings.len()]);
        }
        let unfenceable = |error: LinkError| match error.is_transient() {
            true => error,
            false => LinkError::Unfenceable(error.to_string()),
        };
        let acls = source.acls().await.map_err(unfenceable)?;
        let plan = |binding: &Binding| {
            let stored = context.cutover(binding).filter(Cutover::may_be_fenced).unwrap_or_default().fence;
            fence::complete(&binding.topic, source.kind(), &acls, &stored, options.allows_reads)
        };
        let fences = bindings.iter().map(plan).collect::<Result<Vec<_>, _>>()?;
        fence::check_permission(source, &fences.concat()).await.map_err(unfenceable)?;
        Ok(fences)
    }

    pub(super) fn describe_fences(&mut self, fences: &[Vec<Acl>]) {
        self.report
            .notes
            .extend(fences.iter().flatten().map(|acl| format!("would add an ACL on the source: {acl}")));
    }

    async fn check_schemas(&self) -> Result<(), LinkError> {
        if !self.topics().contains(SCHEMAS_TOPIC) {
            return Ok(());
        }
        let losses =
            Box::pin(self.context.target.client.schemas().losses()).await.on(self.context.target.side)?;
        if losses.is_empty() {
            return Ok(());
        }
        let reason = format!("Cairn cannot serve all of {SCHEMAS_TOPIC}: {}", losses.join("; "));
        let advice = "to accept that, stop the old registry, run `cairn link verify` and `cairn schema adopt \
                      --accept-data-loss`, and repeat this command";
        Err(LinkError::blocked(reason, advice))
    }

    /// Fails if the promotion could not finish, or would leave state behind. Changes nothing.
    pub(super) async fn check(&mut self) -> Result<Plan, LinkError> {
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
    pub(super) async fn describe(&mut self, routes: &[Route], fences: &[Vec<Acl>]) -> Result<(), LinkError> {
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
}
