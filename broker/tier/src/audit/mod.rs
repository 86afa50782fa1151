//! Protects the last copy of a record (R9): confirms that the store has what a replica is about to delete, has followers
//! upload what only they still have, and records lost objects in the metadata. The leader's check and repair of a whole
//! partition are jobs of the uploader.

mod offer;
mod proof;

use crate::{context::Context, format::ObjectName};
use cairn_base::levels::Feature;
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
        // Below this level, a broker drops its report about another leader's partition.
        let is_shared = image.feature_level.allows(Feature::LostObjects);
        let leads = |id| image.partition(id).is_some_and(|record| record.leader == Some(context.broker));
        for repaired in earlier.difference(&affected).filter(|id| is_shared || leads(**id)) {
            context.health.forget_corrupt(|name| {
                ObjectName::parse(name).is_some_and(|name| name.partition == *repaired)
            });
        }
        let reports = losses.to_propose(&image, context.broker, options.commit_partitions_max);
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
