//! Finds the state that belongs to no moving topic: other topics, the registry, users, ACLs and quotas.

use super::{Handover, Location, Pair, Plan, topic_label};
use crate::{
    error::{LinkError, OnSide as _},
    report::offset_of,
    source::{Bound, Source, bound_of, cairn::CairnSource, describe_one},
};
use cairn_client::{Acl, Operation, Pattern, Permission};
use cairn_durable::TopicRole;
use cairn_link_state::{Phase, State, is_one_user, state_topic};
use cairn_proto::schemas::TOPIC as SCHEMAS_TOPIC;
use std::collections::BTreeSet;

impl Handover<'_> {
    pub(super) async fn plan_topics(&self, plan: &mut Plan) -> Result<(), LinkError> {
        if !self.scope.is_all {
            return Ok(());
        }
        let imports_schemas = self.context.store.with(State::schemas_imported).is_some();
        for (topic, is_internal) in self.old().topic_names().await? {
            let is_needed = match TopicRole::of(&topic, false) {
                TopicRole::Schemas => !imports_schemas,
                TopicRole::Mirror(_) => true,
                role => !is_internal && !role.is_internal(),
            };
            if is_needed && self.location(&topic) != Location::New {
                plan.leave(topic_label(&topic), "the link does not copy it");
            }
        }
        Ok(())
    }

    /// Whether a revert can return `_schemas` like any other topic.
    pub(crate) async fn can_return_schemas(&self) -> Result<bool, LinkError> {
        let Some(Pair { new, .. }) = self.pair() else { return Ok(false) };
        // The revert would make the source adopt the topic of an external registry.
        if new.description(SCHEMAS_TOPIC).await?.is_some_and(|topic| !topic.summary.internal) {
            let binding = self.context.binding(SCHEMAS_TOPIC);
            return Ok(binding
                .and_then(|binding| self.context.cutover(&binding))
                .is_some_and(|cutover| cutover.has_unfinished_revert()));
        }
        Ok(true)
    }

    /// The moving records may use any schema of the old cluster.
    pub(super) async fn plan_schemas(&self, plan: &mut Plan) -> Result<(), LinkError> {
        let context = self.context;
        let label = topic_label(SCHEMAS_TOPIC);
        let Some(binding) = context.binding(SCHEMAS_TOPIC) else { return Ok(()) };
        if plan.topics.contains(SCHEMAS_TOPIC) || self.scope.skips(&label) {
            return Ok(());
        }
        let Some(end) = schemas_end(self.old()).await? else { return Ok(()) };
        match context.cutover(&binding).map(|cutover| (cutover.phase, offset_of(&cutover.ends, 0))) {
            Some((Phase::Promoted, shared)) if self.is_revert() && end > shared => {
                let reason = match self.can_return_schemas().await? {
                    true => "it has new schemas: revert it too",
                    false => "its new schemas cannot return: import them on the source",
                };
                plan.leave(label, reason);
            }
            _ if self.is_revert() => {}
            Some((Phase::Reverted, shared)) if end > shared => {
                plan.leave(label, "the link no longer copies it: use `cairn link run --replace _schemas`");
            }
            Some((Phase::Promoted | Phase::Reverting | Phase::Reverted, _)) => {}
            None | Some((Phase::Promoting | Phase::Resumed, _)) => {
                if schemas_end(&context.target).await?.is_some_and(|copied| copied < end) {
                    plan.obstacles
                        .push(format!("`cairn link run` has not copied all of {SCHEMAS_TOPIC} yet"));
                }
            }
        }
        Ok(())
    }

    pub(super) async fn plan_access(&self, plan: &mut Plan) -> Result<(), LinkError> {
        if !self.scope.is_all {
            return Ok(());
        }
        let reason = match self.pair() {
            None => "`cairn link check` lists those of Kafka".to_owned(),
            Some(pair) => match Box::pin(self.compare_access(pair, plan)).await {
                Err(error) if !error.is_transient() => error.to_string(),
                compared => return compared,
            },
        };
        plan.notes.push(format!("the command has not compared all users, ACLs and quotas: {reason}"));
        Ok(())
    }

    async fn compare_access(&self, pair: Pair<'_>, plan: &mut Plan) -> Result<(), LinkError> {
        let Pair { old, new } = pair;
        let mut present = new.acls().await?;
        if present.is_enforced {
            self.context.store.with(|state| {
                let cutovers = state.bindings().filter_map(|binding| state.cutover(&binding.copy_id));
                present.acls.extend(cutovers.flat_map(|cutover| cutover.fence.clone()));
            });
            let wanted = old.acls().await?.acls;
            // The link's own user needs different permissions in each cluster.
            let state = Pattern::topic(state_topic(&self.context.name));
            let mut own = BTreeSet::new();
            for acl in wanted.union(&present.acls) {
                if acl.pattern == state && lets_one_user_write(acl) {
                    own.insert(acl.principal.as_str());
                }
            }
            for user in &own {
                plan.notes
                    .push(format!("the command has not compared the ACLs of {user}, which runs the link"));
            }
            for acl in wanted.difference(&present.acls) {
                if !own.contains(acl.principal.as_str()) {
                    plan.leave(format!("acl:{}", acl.principal), format!("the other cluster lacks: {acl}"));
                }
            }
        }
        for label in users_and_quotas(old).await?.difference(&users_and_quotas(new).await?) {
            plan.leave(label, "create it in the other cluster");
        }
        Ok(())
    }
}

fn lets_one_user_write(acl: &Acl) -> bool {
    acl.permission == Permission::Allow
        && matches!(acl.operation, Operation::Write | Operation::All)
        && is_one_user(&acl.principal)
}

async fn schemas_end(cluster: &dyn Source) -> Result<Option<i64>, LinkError> {
    match describe_one(cluster, SCHEMAS_TOPIC).await? {
        Some(_) => bound_of(cluster, SCHEMAS_TOPIC, 0, Bound::End).await.map(Some),
        None => Ok(None),
    }
}

async fn users_and_quotas(cluster: &CairnSource) -> Result<BTreeSet<String>, LinkError> {
    let admin = cluster.client.admin();
    let users = Box::pin(admin.list_users()).await.on(cluster.side)?;
    let quotas = Box::pin(admin.list_quotas()).await.on(cluster.side)?;
    let users = users.iter().filter(|user| !user.is_super_user).map(|user| format!("user:{}", user.name));
    Ok(users.chain(quotas.iter().map(|quota| format!("quota:{}", quota.entity))).collect())
}
