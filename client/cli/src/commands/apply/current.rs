//! Reads a cluster's topics, users, ACLs and quotas.

use super::{
    functions::FunctionPlan,
    state::{Section, State, Topic, Topics, User, is_managed_acl, is_managed_topic},
};
use crate::support::failure::Failure;
use cairn_client::{AclFilter, Admin, AdminError, ErrorCode, Quota, TopicDescription};
use std::collections::BTreeSet;

/// Moves the client to a broker that reaches the quorum. A broker that is cut off would return stale metadata.
pub(super) async fn check_view(admin: &Admin, needs_all_topics: bool) -> Result<(), Failure> {
    if admin.validate_changes(&[]).await?.has_hidden_topics && needs_all_topics {
        return Err(Failure::failed("the cluster has topics that this user may not describe")
            .advise("omit --prune, or log in as a user with the operation describe on all topics"));
    }
    Ok(())
}

/// Rejects a declaration of `_schemas` if the built-in registry owns that topic.
pub(super) async fn check_declared_schemas_topic(admin: &Admin) -> Result<(), Failure> {
    let name = cairn_proto::schemas::TOPIC;
    if admin.list_topics().await?.iter().any(|topic| topic.internal && topic.name == name) {
        return Err(Failure::failed(format!(
            "the built-in schema registry manages the topic {name}; nothing was changed"
        ))
        .advise("remove it from the file"));
    }
    Ok(())
}

/// Reads only these sections, so that the caller needs no permissions for the others. Topics that do not `need_details`
/// are only listed.
pub(super) async fn read(
    admin: &Admin,
    sections: &[Section],
    need_details: impl Fn(&str) -> bool,
) -> Result<State, Failure> {
    let mut state = State::default();
    if sections.contains(&Section::Topics) {
        state.topics = Some(topics(admin, need_details).await?);
    }
    if sections.contains(&Section::Users) {
        let users = admin.list_users().await?.into_iter();
        state.users = Some(
            users
                .map(|user| (user.name, User { password: None, is_super_user: user.is_super_user }))
                .collect(),
        );
    }
    if sections.contains(&Section::Acls) {
        state.acls = Some(
            admin.list_acls(AclFilter::default()).await?.acls.into_iter().filter(is_managed_acl).collect(),
        );
    }
    if sections.contains(&Section::Quotas) {
        let quotas = state.quotas.insert(Default::default());
        for Quota { entity, values, .. } in admin.list_quotas().await? {
            // A newer broker may have quotas that a file cannot name. They stay as they are.
            let known = values.into_iter().filter_map(|(name, value)| Some((name.parse().ok()?, value)));
            quotas.insert(entity, known.collect());
        }
    }
    Ok(state)
}

/// Returns the topics that exist after a run.
pub(super) async fn remaining_topics(
    admin: &Admin,
    declared: &State,
    current: &State,
    functions: &FunctionPlan,
    prune: bool,
) -> Result<BTreeSet<String>, Failure> {
    let mut remaining: BTreeSet<String> = functions.dead_letter_topics().map(str::to_owned).collect();
    let listed = admin.list_topics().await?.into_iter().map(|topic| topic.name);
    match declared.topics.as_ref().zip(current.topics.as_ref()) {
        Some((declared, current)) => {
            let is_pruned = |name: &String| prune && current.contains_key(name) && is_managed_topic(name);
            remaining.extend(listed.filter(|name| !is_pruned(name)).chain(declared.keys().cloned()));
        }
        None => remaining.extend(listed),
    }
    Ok(remaining)
}

async fn topics(admin: &Admin, need_details: impl Fn(&str) -> bool) -> Result<Topics, Failure> {
    let names =
        admin.list_topics().await?.into_iter().filter(|topic| !topic.internal).map(|topic| topic.name);
    let (detailed, listed): (Vec<String>, Vec<String>) = names.partition(|name| need_details(name));
    let mut topics: Topics = listed.into_iter().map(|name| (name, Topic::default())).collect();
    for (name, description) in detailed.iter().zip(admin.describe_own_settings(&detailed).await) {
        let TopicDescription { summary, configs, .. } = match description {
            // The topic was deleted after it was listed.
            Err(AdminError::UnknownTopic { .. }) => continue,
            Err(AdminError::Rejected { code: ErrorCode::NotAuthorized, .. }) => {
                return Err(Failure::failed(format!(
                    "reading the settings of topic '{name}' needs the operation describe-configs"
                )));
            }
            description => description?,
        };
        let topic = Topic {
            partitions: Some(summary.partitions),
            replication_factor: Some(summary.replication_factor),
            config: configs.into_iter().map(|entry| (entry.name, entry.value)).collect(),
        };
        topics.insert(summary.name, topic);
    }
    Ok(topics)
}
