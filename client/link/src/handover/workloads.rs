//! Moves functions and tables, so that each input has its outputs or its row once.
//!
//! A function's offsets are valid only together with its outputs. It therefore moves only with all of its topics, and is paused in
//! both clusters while the offsets are copied. The [`Hold`] of each definition records how far the move got:
//!
//! | after | old cluster | new cluster |
//! |---|---|---|
//! | `pause` | moving | standby |
//! | `carry` | moving | moving, with the position |
//! | `finish` | standby | none |
//!
//! Abandoning a move is `finish` in the opposite direction.

use super::{
    Handover, Location, Pair, Plan, Scope,
    pools::{Pools, definition_label},
    topic_label,
};
use crate::{
    context::Context,
    error::{LinkError, OnSide as _},
    report::Report,
    source::{Bound, Members, Source as _, bounds, cairn::CairnSource, describe_one},
    status::{Status, now_ms},
    waiting::Wait,
};
use cairn_function::{Workload, WorkloadKind};
use cairn_link_state::SourceKind;
use cairn_pool::{Hold, redrive_group};
use std::{collections::BTreeSet, time::Duration};

/// A dead worker leaves its group when its session expires.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(60);

/// A function or a table that moves.
pub(super) struct Transfer {
    workload: Workload,
    /// Whether both clusters have paused it.
    is_held: bool,
    /// The group of its redrives, if its dead letters move.
    redrives: Option<String>,
}

impl Transfer {
    pub(super) fn label(&self) -> String {
        label(&self.workload)
    }
}

fn label(workload: &Workload) -> String {
    let kind = if matches!(workload.kind, WorkloadKind::Table(_)) { "table" } else { "function" };
    definition_label(kind, &workload.pool, &workload.name)
}

fn topics_of(workload: &Workload) -> impl Iterator<Item = &str> {
    workload.outputs().iter().map(String::as_str).chain([workload.input()]).chain(workload.dead_letters())
}

fn in_scope(pools: &Pools, scope: &Scope) -> Vec<Workload> {
    pools.workloads().filter(|workload| topics_of(workload).any(|topic| scope.names(topic))).collect()
}

fn is_moving(workload: &Workload) -> bool {
    matches!(workload.hold(), Some(Hold::Moving | Hold::MovingPaused))
}

fn time_ms() -> i64 {
    i64::try_from(now_ms()).unwrap_or(i64::MAX)
}

pub(super) async fn has_records(cluster: &CairnSource, topic: &str) -> Result<bool, LinkError> {
    let Some(topic) = describe_one(cluster, topic).await? else { return Ok(false) };
    Ok(bounds(cluster, &topic, Bound::Start).await? != bounds(cluster, &topic, Bound::End).await?)
}

/// Whether a workload that uses one of the `moving` topics needs no move. `other` is its namesake in the new cluster, and
/// `keeps_copies` says that the old cluster continues to get the topics' records.
fn stays(
    workload: &Workload,
    other: Option<&Workload>,
    moving: &BTreeSet<String>,
    keeps_copies: bool,
) -> bool {
    if workload.hold() == Some(Hold::Standby) {
        return true;
    }
    let Some(other) = other else {
        return keeps_copies
            && topics_of(workload).all(|topic| topic == workload.input() || !moving.contains(topic));
    };
    match (&workload.kind, &other.kind) {
        // Each cluster has its own table, or the user has already moved it.
        (WorkloadKind::Table(own), WorkloadKind::Table(theirs)) => {
            !own.spec.has_destination_of(&theirs.spec) || (own.paused && own.hold.is_none() && !theirs.paused)
        }
        // The function already writes in the new cluster, so its position there is the valid one.
        _ => {
            let is_open = |topic: &String| !moving.contains(topic);
            !other.is_paused()
                && (other.outputs().iter().all(is_open)
                    || (is_moving(workload) && other.outputs().iter().any(is_open)))
                && (workload.is_paused() || keeps_copies)
        }
    }
}

impl Handover<'_> {
    pub(super) async fn plan_workloads(&self, plan: &mut Plan) -> Result<(), LinkError> {
        let Some(old) = self.old_cairn() else { return Ok(()) };
        let pools = Pools::read(old).await?;
        let others = match self.pair() {
            Some(pair) => Pools::read(pair.new).await?,
            None => Pools::default(),
        };
        for workload in pools.workloads() {
            plan.workload_groups.insert(workload.group());
            let other = others.find(&workload);
            // Only a readable namesake shows whether it needs this position.
            let keeps_copies =
                self.is_revert() && self.pair().is_some() && !others.is_unreadable(&label(&workload));
            if !topics_of(&workload).any(|topic| plan.topics.contains(topic))
                || stays(&workload, other.as_ref(), &plan.topics, keeps_copies)
            {
                continue;
            }
            if let Some(reason) = self.objection(&workload, &others) {
                plan.leave(label(&workload), reason);
                continue;
            }
            let mut redrives = None;
            match workload.dead_letters() {
                Some(topic) if self.location(topic) == Location::Unlinked => {
                    let name = topic_label(topic);
                    if self.scope.skips(&name) || has_records(old, topic).await? {
                        plan.leave(
                            name,
                            format!(
                                "it has dead letters of {}, and the link does not copy it",
                                label(&workload)
                            ),
                        );
                    }
                }
                Some(_) => redrives = Some(redrive_group(&workload.pool, &workload.name, workload.input())),
                None => {}
            }
            if other.is_none() {
                plan.notes
                    .push(format!("pool {} needs workers in the cluster that takes over", workload.pool));
            }
            let is_held = is_moving(&workload) && other.is_some_and(|other| other.is_paused());
            plan.workloads.push(Transfer { workload, is_held, redrives });
        }
        pools.name_unreadable(plan);
        Ok(())
    }

    /// Names the source's workloads that use a replaced topic, and get no position from the target.
    pub(super) async fn name_replaced_workloads(
        &self,
        pair: Pair<'_>,
        plan: &mut Plan,
    ) -> Result<(), LinkError> {
        let moving: BTreeSet<String> = self.scope.topics.iter().cloned().collect();
        let on_target = Pools::read(pair.old).await?;
        let on_source = Pools::read(pair.new).await?;
        for own in on_source.workloads() {
            plan.workload_groups.insert(own.group());
            let is_affected = plan.topics.contains(own.input())
                || own.outputs().iter().any(|topic| plan.topics.contains(topic));
            let returns = on_target.find(&own).is_some_and(|other| !stays(&other, Some(&own), &moving, true));
            if is_affected && !returns && own.hold() != Some(Hold::Standby) {
                plan.leave(label(&own), "the target has not taken it over");
            }
        }
        on_source.name_unreadable(plan);
        Ok(())
    }

    /// Returns why a workload cannot move.
    fn objection(&self, workload: &Workload, others: &Pools) -> Option<String> {
        if self.pair().is_none() {
            return Some("Kafka cannot run it".to_owned());
        }
        if self.scope.skips(&label(workload)) {
            return Some("--skip matches it".to_owned());
        }
        let is_missing = |topic: &&str| match self.location(topic) {
            Location::New => false,
            Location::Old => true,
            Location::Unlinked => workload.dead_letters() != Some(topic),
        };
        let missing: Vec<&str> = topics_of(workload).filter(is_missing).collect();
        if !missing.is_empty() {
            return Some(format!("it also uses {}, which must move with it", missing.join(" and ")));
        }
        let conflict = others.conflict(workload, &label(workload))?;
        Some(format!("in the other cluster, {conflict}"))
    }

    /// Resumes what a move has paused, in the cluster whose topics are now writable.
    pub(crate) async fn finish(&self) -> Result<(), LinkError> {
        let Some(Pair { old, new }) = self.pair() else { return Ok(()) };
        let arrived = Pools::read(new).await?;
        // This comes first, so that a later forced promotion cannot resume an outdated position.
        for workload in in_scope(&Pools::read(old).await?, &self.scope).into_iter().filter(is_moving) {
            if arrived.find(&workload).is_some_and(|other| other.hold() != Some(Hold::Standby)) {
                Box::pin(workload.set_hold(&old.client, Some(Hold::Standby), time_ms())).await.on(old.side)?;
            }
        }
        for workload in in_scope(&arrived, &self.scope).into_iter().filter(is_moving) {
            self.context.status.step(format!("releasing {}", label(&workload)));
            Box::pin(workload.set_hold(&new.client, None, time_ms())).await.on(new.side)?;
        }
        Ok(())
    }
}

/// Resumes what an interrupted move has left on the target with a valid position, and names the rest. The topics are writable by
/// now, so a failure is only a note.
pub(crate) async fn after_forced_promotion(context: &Context, scope: &Scope, report: &mut Report) {
    let target = &context.target;
    if context.definition().is_ok_and(|definition| definition.source_kind == SourceKind::Cairn) {
        let note = "a forced promotion moves no queue, function or table: set their positions here before they run, \
                    or they repeat or skip records";
        report.notes.insert(note.to_owned());
    }
    let resume = async {
        for workload in in_scope(&Pools::read(target).await?, scope) {
            if workload.hold() == Some(Hold::Standby) {
                report
                    .notes
                    .insert(format!("{} stays paused: set its position, and resume it", label(&workload)));
            } else if is_moving(&workload) && !report.dry_run {
                Box::pin(workload.set_hold(&target.client, None, time_ms())).await.on(target.side)?;
            }
        }
        Ok::<_, LinkError>(())
    };
    if let Err(error) = resume.await {
        report.notes.insert(format!("functions and tables may still be paused: {error}"));
    }
}

/// Pauses the workloads in both clusters, and waits for their last commits, which a fence would reject.
pub(super) async fn pause(pair: Pair<'_>, transfers: &[Transfer], status: &Status) -> Result<(), LinkError> {
    let Pair { old, new } = pair;
    let pending = transfers.iter().filter(|transfer| !transfer.is_held).map(|transfer| &transfer.workload);
    for workload in pending.clone() {
        Box::pin(workload.copy(&old.client, &new.client, Hold::Standby, time_ms())).await.on(new.side)?;
    }
    for workload in pending.filter(|workload| !is_moving(workload)) {
        status.step(format!("pausing {}", label(workload)));
        let hold = if workload.is_paused() { Hold::MovingPaused } else { Hold::Moving };
        Box::pin(workload.set_hold(&old.client, Some(hold), time_ms())).await.on(old.side)?;
    }
    let mut wait = Wait::new(status, LEAVE_TIMEOUT);
    for Transfer { workload, .. } in transfers {
        for cluster in [old, new] {
            while cluster.members(&workload.group()).await? != Members::default() {
                wait.pause(&[format!("{} has workers on the {}", label(workload), cluster.side)]).await?;
            }
        }
    }
    Ok(())
}

/// Describes the workloads that were not yet paused when the plan read them.
pub(super) fn running(transfers: &[Transfer]) -> impl Iterator<Item = String> {
    transfers
        .iter()
        .filter(|transfer| !transfer.is_held)
        .map(|transfer| format!("{} was still running", transfer.label()))
}

/// Copies the positions of paused workloads, and then their definitions. A table's position is in its warehouse.
pub(super) async fn carry(pair: Pair<'_>, transfers: &[Transfer]) -> Result<(), LinkError> {
    let Pair { old, new } = pair;
    for Transfer { workload, redrives, .. } in transfers {
        if matches!(workload.kind, WorkloadKind::Function(_)) {
            replace_offsets(pair, &workload.group(), workload.input()).await?;
        }
        if let Some((group, topic)) = redrives.as_ref().zip(workload.dead_letters()) {
            replace_offsets(pair, group, topic).await?;
        }
        let hold = workload.hold().unwrap_or(Hold::MovingPaused);
        Box::pin(workload.copy(&old.client, &new.client, hold, time_ms())).await.on(new.side)?;
    }
    Ok(())
}

/// Gives the new cluster's group exactly the old one's offsets. Its own come from a deployment or an earlier move.
async fn replace_offsets(pair: Pair<'_>, group: &str, topic: &str) -> Result<(), LinkError> {
    let Pair { old, new } = pair;
    let mut offsets = old.group_offsets(group, true).await?;
    offsets.retain(|at| at.topic == topic);
    // A redrive ignores a position whose metadata is not the topic's id, and each cluster has its own id.
    if cairn_pool::is_redrive_group(group)
        && let Some(from) = describe_one(old, topic).await?
        && let Some(to) = describe_one(new, topic).await?
    {
        for at in offsets.iter_mut().filter(|at| at.metadata == from.id) {
            at.metadata.clone_from(&to.id);
        }
    }
    let partitions: BTreeSet<u32> = offsets.iter().map(|at| at.partition).collect();
    if new
        .group_offsets(group, false)
        .await?
        .iter()
        .any(|at| at.topic == topic && !partitions.contains(&at.partition))
    {
        Box::pin(new.client.admin().delete_group(group)).await.on(new.side)?;
    }
    new.commit(group, &offsets).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_pool::{Code, DEFAULT_POOL, Definition, Jq, Spec};

    fn function(hold: Option<Hold>) -> Workload {
        let spec = Spec::new("f", "in".into(), vec!["out".into()], Code::Jq(Jq::default()));
        let definition =
            Definition { paused: hold.is_some(), hold, ..Definition::first(spec, String::new(), 1, 0) };
        Workload {
            pool: DEFAULT_POOL.into(),
            name: "f".into(),
            kind: WorkloadKind::Function(definition.into()),
        }
    }

    #[test]
    fn outdated_position_never_replaces_a_current_one() {
        let both = BTreeSet::from(["in".to_owned(), "out".to_owned()]);
        let input = BTreeSet::from(["in".to_owned()]);
        let running = function(None);
        assert!(!stays(&running, Some(&running), &both, false), "the standby's function cannot have written");
        assert!(
            stays(&function(Some(Hold::Standby)), Some(&running), &both, true),
            "after a forced promotion"
        );
        assert!(stays(&function(Some(Hold::Moving)), Some(&running), &input, false), "resumed after a crash");
    }

    #[test]
    fn reader_of_a_copy_stays_on_the_standby() {
        let only = |topic: &str| BTreeSet::from([topic.to_owned()]);
        assert!(stays(&function(None), None, &only("in"), true));
        assert!(!stays(&function(None), None, &only("in"), false));
        assert!(!stays(&function(None), None, &only("out"), true));
    }
}
