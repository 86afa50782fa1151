//! Moves a function back to its restored outputs. The brokers upload a function's offsets and each of its output partitions at
//! different moments, so a restore can bring an offset without the outputs before it.
//!
//! Each worker checks before it joins the group, and the coordinator accepts the new offsets only while the group is empty. They carry
//! the new cluster's id, so the first worker's rewind is the only one.

use super::{
    EventKind,
    failure::Failure,
    function::Function,
    history::{History, topic_key},
};
use cairn_client::{AdminError, GroupOffset, Lineage, OffsetAt};
use cairn_pool::{DEFINITIONS_PARTITION, definitions_topic};
use std::collections::BTreeMap;

const ACTION: &str = "continue after the restore";

/// Rewinds each input partition whose outputs a restore has lost, and reports the restore unless the function has run since.
pub(super) async fn rewind(function: &Function) -> Result<(), Failure> {
    let spec = &function.definition.spec;
    let Some(input) = lineage(function, &spec.input).await? else { return Ok(()) };
    if !input.is_finished {
        return Err(Failure::cannot(ACTION, &"the restore has not finished"));
    }
    let offsets = function.stored_offsets().await?;
    let with_history = |entry: &GroupOffset| (entry.clone(), History::decode(&entry.metadata));
    let mut restored: Vec<_> = offsets.iter().map(with_history).collect();
    let lacks_history =
        restored.iter().any(|(entry, history)| history.cluster.is_empty() && entry.offset > 0);
    restored.retain(|(_, history)| input.descends_from(&history.cluster));
    if restored.is_empty() && !is_restored_position(function, &input, &offsets).await? {
        return Ok(());
    }
    let repeated = Box::pin(rewind_partitions(function, restored)).await?;
    let mut message = format!("continues after the restore of cluster {}", input.source);
    if repeated > 0 {
        message +=
            &format!("; the restore has lost outputs, so the function processes {repeated} offsets again");
    }
    if lacks_history {
        message += &format!(
            "; some offsets do not record their outputs, which may be missing; to process input again, pause the function and run \
             `{} --to TIME`",
            function.reset_command()
        );
    }
    function.report(EventKind::Restored, message);
    Ok(())
}

/// Returns whether the function came from the restore, and has processed no later input.
async fn is_restored_position(
    function: &Function,
    input: &Lineage,
    offsets: &[GroupOffset],
) -> Result<bool, Failure> {
    if offsets.iter().any(|entry| entry.offset > input.restored_end(entry.partition)) {
        return Ok(false);
    }
    let pool = lineage(function, &definitions_topic(&function.shared.options.pool)).await?;
    Ok(pool.is_some_and(|pool| pool.restored_end(DEFINITIONS_PARTITION) > 0))
}

/// Returns the number of offsets by which the partitions have moved back.
async fn rewind_partitions(
    function: &Function,
    restored: Vec<(GroupOffset, History)>,
) -> Result<u64, Failure> {
    let spec = &function.definition.spec;
    let admin = function.shared.client.admin();
    let mut outputs = BTreeMap::new();
    // The current version could not replace the outputs in any other topic.
    for topic in spec.outputs.iter().map(String::as_str).chain(spec.dead_letters()) {
        let id = match Box::pin(admin.describe_topic(topic)).await {
            Ok(described) => described.summary.topic_id,
            // The first write to such a topic fails, with a better message. It must not block a function that never writes there.
            Err(AdminError::UnknownTopic { .. }) => continue,
            Err(error) => return Err(Failure::cannot(ACTION, &error)),
        };
        outputs.insert(topic_key(&id).to_owned(), lineage(function, topic).await?.unwrap_or_default());
    }
    let is_lost = |topic: &str, partition: u32, end: i64| {
        outputs.get(topic).is_some_and(|output| end > output.restored_end(partition))
    };
    let cluster = admin.routed_cluster_id().unwrap_or_default();
    let mut rewound = Vec::new();
    let mut repeated = 0;
    for (entry, mut history) in restored {
        let Some(from) = history.rewind(is_lost) else { continue };
        let starts = admin.list_offsets(&spec.input, &[entry.partition], OffsetAt::Earliest).await;
        let starts = starts.map_err(|error| Failure::cannot(ACTION, &error))?;
        let log_start = starts.first().and_then(|start| start.offset).unwrap_or(0);
        let offset = from.max(log_start).min(entry.offset);
        repeated += entry.offset.abs_diff(offset);
        rewound.push((entry.topic, entry.partition, offset, history.encode(&cluster)));
    }
    if !rewound.is_empty() {
        let stored = admin.set_group_offsets_with_metadata(&function.group, rewound).await;
        stored.map_err(|error| Failure::cannot(ACTION, &error))?;
    }
    Ok(repeated)
}

async fn lineage(function: &Function, topic: &str) -> Result<Option<Lineage>, Failure> {
    let lineage = Box::pin(function.shared.client.admin().lineage(Some(topic))).await;
    lineage.map_err(|error| Failure::cannot("check whether the cluster was restored", &error))
}
