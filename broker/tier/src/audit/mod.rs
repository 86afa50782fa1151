//! Protects the last copy of a record (R9): confirms that the store has what a replica is about to delete, has followers
//! upload what only they still have, and records lost objects in the metadata. The leader's check and repair of a whole
//! partition are jobs of the uploader.

mod offer;
mod proof;

use crate::{context::Context, format::ObjectName};
use cairn_metadata::{Command, TieringChange};
use std::{collections::BTreeSet, sync::Arc};

pub(crate) async fn run(context: Arc<Context>) {
    futures_util::future::join(proof::run(&context), record_losses(&context)).await;
}

/// Proposes this broker's reports, and ends its own finding about a partition once the leader has found that intact.
async fn record_losses(context: &Context) {
    let Context { host, losses, options, .. } = context;
    let mut failures = 0;
    let mut affected = BTreeSet::new();
    loop {
        let image = host.image();
        let earlier = std::mem::replace(&mut affected, losses.partitions(&image));
        for repaired in earlier.difference(&affected) {
            context.health.forget_corrupt(|name| {
                ObjectName::parse(name).is_some_and(|name| name.partition == *repaired)
            });
        }
        let reports = losses.to_propose(options.commit_partitions_max);
        let count = reports.len();
        if count == 0 {
            host.sleep(options.poll_interval).await;
            continue;
        }
        match host.propose(Command::AlterTiering(TieringChange::ReportLosses(reports))).await {
            Ok(committed) => {
                while host.image().index < committed.index {
                    host.sleep(options.poll_interval / 4).await;
                }
                losses.on_recorded(count);
                failures = 0;
            }
            Err(error) => {
                tracing::debug!("cannot record lost objects: {error}");
                failures += 1;
                host.sleep(options.backoff(failures)).await;
            }
        }
    }
}
