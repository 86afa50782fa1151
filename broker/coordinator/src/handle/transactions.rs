//! The group coordinator's API for offsets in transactions.

use super::{CommittedOffsets, Coordinator, await_response, check_commit};
use crate::{
    CoordinatorError,
    blocking::run_sized,
    groups::{MemberRef, PartitionKey},
    memory::commit_work,
    shard::AfterWrite,
    transaction::Identity,
};
use cairn_base::budget::Client;
use cairn_record::BatchOptions;
use cairn_replication::TransactionalWriter;
use std::collections::BTreeSet;
use tokio::sync::oneshot;

/// A group's offsets, separated by whether they are final.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StableOffsets {
    /// The committed offsets that no open transaction can change.
    pub offsets: CommittedOffsets,
    /// The requested partitions whose offsets an open transaction may change.
    pub unstable: BTreeSet<PartitionKey>,
}

impl Coordinator {
    /// Adds offsets to a producer's transaction. They are durable when this returns, and take effect if it commits.
    ///
    /// # Errors
    /// See [`CoordinatorError`].
    pub async fn commit_in_transaction(
        &self,
        client: &Client,
        group: &str,
        member: &MemberRef,
        writer: TransactionalWriter,
        producer: Identity,
        offsets: CommittedOffsets,
    ) -> Result<(), CoordinatorError> {
        check_commit(group, &offsets)?;
        let shard = self.shard(group)?;
        let (responder, receiver) = oneshot::channel();
        {
            let mut state = shard.state.lock();
            state.check_loaded()?;
            state.check_not_share_group(group)?;
            state.admit_commit(client, group, &offsets)?;
            let checked = run_sized(commit_work(&offsets), || {
                state.groups.commit_in_transaction(group, member, &offsets)
            });
            state.update_charge(group);
            let records = checked?;
            if records.is_empty() {
                return Ok(());
            }
            let producer_id = producer.producer_id.get();
            let producer_epoch = producer.epoch;
            let options =
                BatchOptions { producer_id, producer_epoch, transactional: true, ..BatchOptions::default() };
            let action = AfterWrite::Pending { group: group.to_string(), producer_id, offsets, responder };
            shard.write_as(&self.context, options, Some(writer), &records, action);
        }
        await_response(receiver).await
    }

    /// Like [`Coordinator::offsets`], but separates the partitions whose offsets an open transaction may change.
    ///
    /// # Errors
    /// See [`CoordinatorError`].
    pub fn stable_offsets(
        &self,
        group: &str,
        wanted: Option<&[PartitionKey]>,
    ) -> Result<StableOffsets, CoordinatorError> {
        self.read_group(group, |state| {
            let mut unstable = state.groups.unstable(group);
            if let Some(wanted) = wanted {
                unstable = wanted.iter().filter(|key| unstable.contains(key)).cloned().collect();
            }
            let mut offsets = state.groups.copy_offsets(group, wanted);
            offsets.retain(|key, _| !unstable.contains(key));
            StableOffsets { offsets, unstable }
        })
    }

    /// Waits until none of the `wanted` offsets is unstable, or until a request for them would fail.
    pub async fn wait_until_stable(&self, group: &str, wanted: Option<&[PartitionKey]>) {
        let Ok(shard) = self.shard(group) else { return };
        // Subscribe before checking, so that a marker that arrives in between ends the wait.
        let mut changes = shard.state.lock().offsets_changed.subscribe();
        while self.stable_offsets(group, wanted).is_ok_and(|found| !found.unstable.is_empty()) {
            if changes.changed().await.is_err() {
                return;
            }
        }
    }
}
