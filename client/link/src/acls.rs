//! Copies the source's ACLs: reads both sides, and carries out a [`Plan`].

mod authority;
pub(crate) mod plan;
#[cfg(test)]
mod tests;

use crate::{
    context::Context,
    error::{LinkError, OnSide as _},
    event::Event,
    source::Source,
};
use cairn_link_state::state_topic;
use cairn_mirror::Side::Target;
use plan::{Clusters, Plan};

pub(crate) async fn sync(context: &Context, source: &dyn Source) -> Result<(), LinkError> {
    let mut listed = source.acls().await?;
    let mut skipped = std::mem::take(&mut listed.unknown);
    skipped.extend(listed.acls.iter().filter_map(|acl| acl.check().err()));
    listed.acls.retain(|acl| acl.check().is_ok());
    // The target is read second, so it shows every fence and every promotion that preceded the source's list.
    context.load(source).await?;
    let linked = Box::pin(context.target.client.admin().linked_topics()).await.on(Target)?;
    let clusters = Clusters {
        source: listed.acls,
        target: context.target.acls().await?.acls,
        linked: linked.into_iter().map(|topic| (topic.name, topic.is_promoted)).collect(),
        state_topic: state_topic(&context.name),
    };
    let Plan { before, add, remove, after, differences, unconfirmed } =
        context.store.with(|state| context.acls.lock().plan(state, &clusters));
    for (acl, reason) in differences {
        context.status.report(Event::AclDiffers { acl: acl.to_string(), reason });
    }
    context.store.write(before).await?;
    context.target.add_acls(&add).await?;
    context.target.remove_acls(&remove).await?;
    context.store.write(after).await?;
    if !add.is_empty() || !remove.is_empty() {
        context.status.report(Event::AclsChanged { added: add.len(), removed: remove.len() });
    }
    if let Some(first) = unconfirmed.first() {
        let reason = format!(
            "{} lists ACLs as copied that the source lacks, and they stay because users who may not change ACLs can \
             write that topic: {first} (1 of {})",
            clusters.state_topic,
            unconfirmed.len()
        );
        let advice = "delete those that the source has revoked, or restart the link to keep them; then let only the \
                      link's user write the topic";
        return Err(LinkError::blocked(reason, advice));
    }
    match skipped.first() {
        Some(first) => {
            Err(LinkError::rejected(Target, format!("cannot store {} of the ACLs: {first}", skipped.len())))
        }
        None => Ok(()),
    }
}
