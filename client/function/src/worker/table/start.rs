//! Decides where a table continues if its positions belong to no topic, to another cluster or to another topic.

use super::{
    input::Input,
    positions::Positions,
    reread::{self, Found},
    task::Task,
};
use crate::worker::{
    EventKind,
    failure::{Cause, Failure},
};
use cairn_client::OffsetAt;
use cairn_pool::StartFrom;

/// Returns positions that are valid for `input`. The caller must commit them if they differ from `stored`.
pub(super) async fn resolve(
    task: &Task<'_>,
    input: &Input,
    stored: Option<&Positions>,
) -> Result<Positions, Failure> {
    let mut positions = stored.cloned().unwrap_or_else(Positions::empty);
    // A request that the table does not need is used up too, so that it cannot apply to a later change.
    let request = task.definition.start.as_ref().filter(|start| start.topic_id == input.topic_id);
    let start = request.filter(|start| positions.use_start(start)).map(|start| start.from);
    let is_same_topic = stored.is_some() && positions.topic_id == input.topic_id;
    let is_own = is_same_topic && Box::pin(follow_cluster(task, input, &mut positions)).await?;
    // Starting again would repeat every record, and the other cluster's workers would take the table back.
    if is_same_topic && !is_own && start != Some(StartFrom::Positions) {
        return Err(stop(
            "the table has moved to another cluster with this topic, such as a restored one; stop this cluster's workers, or \
             give this cluster's table a new destination"
                .to_owned(),
        ));
    }
    if !is_own {
        match if stored.is_some() { start } else { Some(StartFrom::Beginning) } {
            Some(StartFrom::Beginning) => {
                let log_starts = input.offsets(task, OffsetAt::Earliest).await?;
                positions.enter(&log_starts, task.finder());
            }
            Some(StartFrom::Positions) => Box::pin(follow_link(task, input, &mut positions)).await?,
            None => {
                let resume = resume_command(task);
                return Err(stop(format!(
                    "the table has the rows of another topic or cluster; if a link has copied that topic to {}, run `{resume} \
                     --start positions`; to add all records of this topic, run `{resume} --start beginning`",
                    task.input()
                )));
            }
        }
    }
    positions.topic_id.clone_from(&input.topic_id);
    if input.cluster_id.is_some() {
        positions.cluster_id.clone_from(&input.cluster_id);
    }
    Ok(positions)
}

fn stop(message: String) -> Failure {
    Failure::new(Cause::Stop, message)
}

/// Valid names need no quoting.
fn resume_command(task: &Task<'_>) -> String {
    format!("cairn table resume {} --pool {}", task.name, task.shared.options.pool)
}

/// Returns whether the positions belong to this cluster, or to one that it has replaced by a restore.
async fn follow_cluster(task: &Task<'_>, input: &Input, positions: &mut Positions) -> Result<bool, Failure> {
    let is_other = |known: &String| input.cluster_id.as_ref().is_some_and(|current| current != known);
    let Some(known) = positions.cluster_id.clone().filter(is_other) else { return Ok(true) };
    let lineage = Box::pin(task.shared.client.admin().lineage(Some(task.input()))).await;
    let lineage =
        lineage.map_err(|error| Failure::cannot("check whether the cluster was restored", &error))?;
    let Some(lineage) = lineage.filter(|lineage| lineage.descends_from(&known)) else { return Ok(false) };
    // A rehearsal would take the table from the real cluster, and add its test records.
    if !lineage.is_finished || !lineage.is_adopted {
        return Err(stop(format!(
            "the table belongs to cluster {known}, and this restored copy of it may be a rehearsal; if it replaces that cluster, \
             run `cairn tier adopt`"
        )));
    }
    positions.follow_restore(&lineage, &known, task.finder());
    task.report(EventKind::Restored, format!("continues after the restore of cluster {known}"));
    Ok(true)
}

/// Moves the positions to a link's copy. After a forced promotion, new records may have offsets that the table has already read.
async fn follow_link(task: &Task<'_>, input: &Input, positions: &mut Positions) -> Result<(), Failure> {
    // If the topic is still linked after this lookup, every record before these ends is a copy.
    let ends = input.offsets(task, OffsetAt::Latest).await?;
    let linked = Box::pin(task.shared.client.admin().linked_topics()).await;
    let linked = linked.map_err(|error| Failure::cannot("list the linked topics", &error))?;
    let Some(linked) = linked.into_iter().find(|linked| linked.topic_id == input.topic_id) else {
        return Err(stop(format!(
            "no link has copied topic {}, so its offsets are not those of the table; to add all its records, run `{} --start beginning`",
            task.input(),
            resume_command(task)
        )));
    };
    let is_copied = |(index, offset): (usize, &i64)| *offset <= ends.get(index).copied().unwrap_or(0);
    let shared_ends = if linked.is_promoted {
        input.offsets(task, OffsetAt::EpochEnd(linked.leader_epoch.saturating_sub(1).max(0))).await?
    } else if positions.offsets().iter().enumerate().all(is_copied) {
        ends.clone()
    } else {
        let message = format!(
            "waiting until link {} has copied the table's records, or has promoted the topic",
            linked.link
        );
        return Err(Failure::new(Cause::Environment, message));
    };
    // `cairn link revert --replace` has replaced the table's topic, because the two clusters had diverged at an unknown offset.
    let is_replaced = input.cluster_id.is_some() && input.cluster_id == positions.cluster_id;
    for (partition, index) in (0_u32..).zip(0..positions.offsets().len()) {
        let position = positions.get(partition);
        let shared_end = shared_ends.get(index).copied().unwrap_or(0);
        let found = match position.last.filter(|last| ends.get(index).is_some_and(|end| last.offset < *end)) {
            Some(last) => reread::compare(task, partition, last).await?,
            None => Found::Nothing,
        };
        let is_refuted = found == Found::Other && position.last.is_some_and(|last| last.offset < shared_end);
        if is_refuted || (is_replaced && found != Found::Same && position.offset > 0) {
            return Err(stop(format!(
                "partition {partition} of this copy lacks the table's last record, so the table's positions could skip records; use \
                 a new destination, or add all records of this topic again with `{} --start beginning`",
                resume_command(task)
            )));
        }
        // The copy lacks offsets after the last row. If one had its commit marker, the promotion has aborted the row's record.
        let is_cut =
            position.last.is_some_and(|last| last.offset < shared_end) && shared_end < position.offset;
        positions.follow_link(partition, shared_end, found == Found::Same && !is_cut, task.finder());
    }
    Ok(())
}
