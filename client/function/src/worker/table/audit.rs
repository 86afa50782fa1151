//! Audits a table's files beside its writer, and shows the damage in its status.
//!
//! The writer continues, because retention would otherwise delete the records that wait. It expires no snapshot meanwhile: a fork
//! may use their files, and a rollback to one of them can repair the table.

use super::task::Task;
use crate::worker::failure::{Cause, Failure};
use cairn_table::iceberg::Audit;
use std::convert::Infallible;
use tokio::time::sleep;

pub(super) async fn repeat(task: &Task<'_>) -> Infallible {
    let destination = &task.definition.spec.destination;
    loop {
        let permit = task.options.audits.acquire().await;
        let audit = Box::pin(Audit::run(&task.options.warehouse, task.catalog(), destination)).await;
        drop(permit);
        // After an error, the last result stays.
        if let Ok(damage) = audit.damage {
            // Another engine's file names can contain the values of a partition column.
            let failure = |message: String| {
                Failure::new(Cause::Environment, message).private("the table has lost a file or has forked")
            };
            task.set_damage(damage.map(failure));
        }
        task.mark_audited();
        sleep(audit.pause).await;
    }
}
