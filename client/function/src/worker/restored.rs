//! Warns that a function continues at restored offsets. The brokers upload a function's offsets and each of its output partitions
//! at different moments, so a restore can split its transactions. Outputs do not name their inputs, so no worker can repair that.

use super::{EventKind, failure::Failure, function::Function};
use cairn_client::Lineage;
use cairn_pool::{DEFINITIONS_PARTITION, definitions_topic};
use std::collections::BTreeMap;

/// Reports a restore unless the function has processed later input. `offsets` are its committed offsets.
pub(super) async fn warn(function: &Function, offsets: &BTreeMap<u32, i64>) -> Result<(), Failure> {
    let spec = &function.definition.spec;
    let Some(input) = lineage(function, &spec.input).await? else { return Ok(()) };
    let is_restored_position =
        offsets.iter().all(|(partition, offset)| *offset <= input.restored_end(*partition));
    if !is_restored_position {
        return Ok(());
    }
    let pool = lineage(function, &definitions_topic(&function.shared.options.pool)).await?;
    if pool.is_none_or(|pool| pool.restored_end(DEFINITIONS_PARTITION) == 0) {
        return Ok(());
    }
    let mut message = format!(
        "continues after the restore of cluster {}; its offsets and outputs were backed up separately, so outputs near its \
         position may be missing or repeated",
        input.source
    );
    for output in &spec.outputs {
        // A missing topic or permission fails the first write, with a better message.
        if let Ok(Some(restored)) = lineage(function, output).await
            && restored.restored_ends.is_empty()
        {
            message.extend(["; the restore brought no records of ", output]);
        }
    }
    message.extend([
        "; to process input again, pause it and run `",
        &function.reset_command(),
        " --to TIME`",
    ]);
    function.report(EventKind::Restored, message);
    Ok(())
}

async fn lineage(function: &Function, topic: &str) -> Result<Option<Lineage>, Failure> {
    let lineage = Box::pin(function.shared.client.admin().lineage(Some(topic))).await;
    lineage.map_err(|error| Failure::cannot("check whether the cluster was restored", &error))
}
