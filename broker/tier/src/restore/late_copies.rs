//! Completes a restore from a read-only store once the cluster may write to it.

use super::call::{PARTITIONS_IN_FLIGHT, RestoreError, commit, get};
use crate::{context::Context, error::TierError, format::Kind};
use cairn_metadata::{Command, RestoreStep};
use cairn_objects::Store;
use futures_util::{StreamExt, TryStreamExt, stream};

/// Writes the copies that the restore lacks to `store`. A metadata backup names them, and an adoption deletes their originals, so
/// both must wait for this call.
pub(crate) async fn write_late_copies(context: &Context, store: &dyn Store) -> Result<(), RestoreError> {
    let image = context.host.image();
    let Some(restore) =
        image.tiering.restore.as_ref().filter(|restore| restore.lacks_copies && restore.is_created)
    else {
        return Ok(());
    };
    image.tiering.store.ok_or(TierError::NoStore)?;
    let mut names = vec![restore.backup.clone()];
    for partition in restore.ranges.keys() {
        if let Some(id) = image.tiering.pointer(*partition).and_then(|pointer| pointer.manifest) {
            names.extend([Kind::Spare, Kind::Manifest].map(|kind| kind.name(*partition, id)));
        }
    }
    let copies = stream::iter(names).map(|name| async move {
        // The gate reads the original. If the source has lost that, the leader's check reports it.
        let content = get(context, &name).await?;
        context.check_marker().await?;
        match content {
            Some(content) => context.create_verified_in(store, &name, vec![content]).await,
            None => Ok(()),
        }
    });
    copies.buffer_unordered(PARTITIONS_IN_FLIGHT).try_collect::<()>().await?;
    context.check_marker().await?;
    Ok(commit(context, Command::Restore(RestoreStep::Copied)).await?)
}
