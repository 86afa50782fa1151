//! The sealer's consumer group, which has one static member and reads nothing.
//!
//! The membership shows the doctor that the sealer runs, also on an idle topic, and lets a later sealer with a copy of the directory
//! replace this one. The committed offsets show the lag, and reveal a directory that was restored from a backup.
//!
//! Those offsets trail the checkpoint by one commit, and an administrator can reset them. Only a witness or a saved
//! checkpoint then reveals a fork.

use super::Interruption;
use crate::event::Reporter;
use cairn_client::{Client, Commit, ConsumeError, GroupConsumer, GroupEvent, OffsetReset};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::{sync::watch, time::sleep};

/// How long the group keeps a sealer that has stopped.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after a failed commit.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const COMMITTING: &str = "committing the sealed offsets";

/// An offset for each partition.
pub(super) type Offsets = BTreeMap<u32, i64>;

pub(super) struct Group {
    member: GroupConsumer,
    topic: String,
    /// The offsets that the coordinator is known to have.
    pub(super) committed: Offsets,
}

impl Group {
    /// Joins the group. Reads its offsets afterwards, when the sealer that this one replaces can no longer change them.
    pub(super) async fn join(client: &Client, name: &str, topic: &str) -> Result<Self, Interruption> {
        let builder = client.consumer().buffer_bytes(1).group(name).topics([topic]).instance_id("sealer");
        let builder =
            builder.session_timeout(SESSION_TIMEOUT).manual_commit().offset_reset(OffsetReset::None);
        let member = Box::pin(builder.build()).await?;
        let offsets = Box::pin(client.admin().describe_group(name)).await?.offsets.into_iter();
        let committed =
            offsets.filter(|entry| entry.topic == topic).map(|entry| (entry.partition, entry.offset));
        Ok(Self { member, topic: topic.to_owned(), committed: committed.collect() })
    }

    /// Commits the offsets in `sealed` as they change. Returns `Ok` once that channel is closed and all of them are committed.
    pub(super) async fn run(
        mut self,
        mut sealed: watch::Receiver<Offsets>,
        reporter: &Reporter,
    ) -> Result<(), Interruption> {
        let mut commit = None;
        let mut is_open = true;
        loop {
            if commit.is_none() {
                let mut due = sealed.borrow_and_update().clone();
                due.retain(|partition, offset| self.committed.get(partition) != Some(offset));
                if due.is_empty() && !is_open {
                    return Ok(());
                }
                commit = self
                    .begin_commit(due)
                    .map(|(offsets, commit)| Box::pin(finish(offsets, commit, reporter)));
            }
            tokio::select! {
                event = self.member.next_event() => self.on_event(event)?,
                changed = sealed.changed(), if is_open => is_open = changed.is_ok(),
                Some(offsets) = async { Some(commit.as_mut()?.await) } => {
                    self.committed.extend(offsets);
                    commit = None;
                }
            }
        }
    }

    /// Commits those offsets whose partitions are assigned. The assignment of a partition waits for its leader.
    fn begin_commit(&self, mut offsets: Offsets) -> Option<(Offsets, Commit)> {
        let assigned: BTreeSet<u32> = self.member.assignment().iter().map(|owned| owned.partition).collect();
        offsets.retain(|partition, _| assigned.contains(partition));
        if offsets.is_empty() {
            return None;
        }
        let entries = offsets.iter().map(|(partition, offset)| (&*self.topic, *partition, *offset));
        let commit = self.member.commit_offsets(entries).ok()?;
        Some((offsets, commit))
    }

    fn on_event(&mut self, event: Option<Result<GroupEvent, ConsumeError>>) -> Result<(), Interruption> {
        match event.unwrap_or(Err(ConsumeError::Closed)) {
            Ok(GroupEvent::Assigned(partitions)) => Ok(partitions
                .iter()
                .try_for_each(|owned| self.member.pause(&owned.topic, owned.partition))?),
            // Another sealer may have run meanwhile, so the next session checks the offsets again.
            Ok(GroupEvent::Lost(_)) => {
                Err(Interruption::retry("the sealer's session in its group has expired"))
            }
            Err(error @ (ConsumeError::Group(_) | ConsumeError::Closed)) => Err(error.into()),
            // This member does not read, so the errors of its partitions do not matter.
            Ok(_) | Err(_) => Ok(()),
        }
    }
}

/// Waits for a commit, and returns the offsets that are now committed.
async fn finish(offsets: Offsets, commit: Commit, reporter: &Reporter) -> Offsets {
    match commit.await {
        Ok(()) => {
            reporter.resolve(COMMITTING);
            offsets
        }
        Err(error) => {
            sleep(RETRY_INTERVAL).await;
            reporter.problem(COMMITTING, error);
            Offsets::new()
        }
    }
}
