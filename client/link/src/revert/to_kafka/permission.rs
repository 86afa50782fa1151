//! Checks that the link's user may write the topics on Kafka, before a revert makes their copies read-only.

use super::Reversal;
use crate::{
    error::{LinkError, OnSide as _},
    report::total_distance,
    revert::access::{Access, write_access},
    route::Route,
    source::{Bound, Source as _, bounds},
};
use cairn_client::Operation;
use cairn_mirror::Side;
use std::collections::BTreeSet;

impl Reversal<'_> {
    /// Fails if the user may not write one of the topics. Returns a note for each topic that it could not confirm.
    pub(super) async fn check_writes(&self, routes: &[Route]) -> Result<Vec<String>, LinkError> {
        let client = &self.kafka.client;
        let is_fenced = self.topics.iter().any(|topic| !topic.cutover.fence.is_empty());
        let acls = if is_fenced { self.kafka.acls().await?.acls } else { BTreeSet::new() };
        let login = client.config().principal();
        let mut notes = Vec::new();
        let mut denied = Vec::new();
        for (topic, route) in self.topics.iter().zip(routes) {
            let name = route.name();
            let reported = Box::pin(client.may_use_topic(name, Operation::Write)).await.on(Side::Source)?;
            match write_access(reported, name, &acls, &topic.cutover.fence, login.as_deref()) {
                Access::Allowed => {}
                Access::Unknown => {
                    notes.push(format!("the command cannot confirm that its user may write {name} on Kafka"));
                }
                Access::Denied => {
                    let ends = bounds(&self.context.target, &route.copy, Bound::End).await?;
                    // Even a revert without records needs a producer id.
                    if total_distance(&topic.cutover.ends, &ends) == 0
                        && Box::pin(client.init_producer()).await.is_ok()
                    {
                        notes.push(format!(
                            "the user may not write {name} on Kafka, but no record must return so far"
                        ));
                    } else {
                        denied.push(name);
                    }
                }
            }
        }
        if denied.is_empty() {
            return Ok(notes);
        }
        Err(LinkError::blocked(
            format!("the link's user may not write these topics on Kafka: {}", denied.join(", ")),
            "allow it to write them, remove any denial other than the fence, and repeat the command",
        ))
    }
}
