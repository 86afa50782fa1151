//! Audits a table's files beside its writer, and shows the damage in its status.
//!
//! The writer continues, because retention would otherwise delete the records that wait. It expires no snapshot meanwhile: a fork
//! may use their files, and a rollback to one of them can repair the table. Audits that keep failing can hide either kind of damage,
//! so they count as damage.

use super::task::Task;
use crate::worker::failure::{Cause, Failure};
use cairn_table::iceberg::Audit;
use tokio::time::sleep;

pub(super) async fn repeat(task: &Task<'_>) -> ! {
    let destination = &task.definition.spec.destination;
    let mut has_failed = false;
    loop {
        let permit = task.options.audits.acquire().await;
        let audit = Box::pin(Audit::run(&task.options.warehouse, task.catalog(), destination)).await;
        drop(permit);
        match audit.damage {
            Ok(damage) => {
                has_failed = false;
                let summary = "the table has lost a file or has forked";
                task.set_damage(damage.map(|message| failure(&message, summary)));
            }
            Err(error) if has_failed => {
                let summary = "cannot audit the table's files";
                task.set_damage(Some(failure(&format!("{summary}: {error}"), summary)));
            }
            // A concurrent expiry can cause one error, so the last result stays. A new writer has none, and expires nothing.
            Err(error) => {
                tracing::warn!(
                    "cannot audit the files of the Iceberg table {destination}, retrying: {error}"
                );
                has_failed = true;
            }
        }
        sleep(audit.pause).await;
    }
}

/// The message is private, because another engine's file names can contain the values of a partition column.
fn failure(message: &str, summary: &str) -> Failure {
    let explain = |cause| format!("snapshot expiry is suspended: {cause}");
    let failure = Failure::new(Cause::Environment, explain(message)).private(explain(summary));
    Failure { is_failed_audit: true, ..failure }
}
