//! Within bounded time after the clients have finished, the store has every committed record (R6) and no garbage (R4).

use super::{Path, objects::Contents, store::Stored};
use crate::simulator::{view::headers_of, world::World};
use anyhow::{Result, bail};
use cairn_base::ids::{Offset, TopicPartition};
use cairn_metadata::ClusterState;
use cairn_tier::format::{FIRST_OFFER, ObjectName, topic_prefix};
use std::time::Duration;

const SETTLED_WITHIN: Duration = Duration::from_secs(30);

impl World {
    /// Returns whether the tiers have nothing left to do. Fails if they still have at the deadline.
    pub(in crate::simulator) fn have_tiers_settled(&mut self) -> Result<bool> {
        if self.env.settings.tier.is_none() {
            return Ok(true);
        }
        let now = self.env.now();
        let latest = self.env.quorum.latest();
        let waited = now - *self.env.tiering.idle_since.get_or_insert(now);
        match self.unfinished_tier_work(&latest)? {
            Some(work) if waited > SETTLED_WITHIN => {
                bail!("{work}, {waited:?} after the clients have finished")
            }
            Some(_) => Ok(false),
            None => self.check_final_objects(&latest).map(|()| true),
        }
    }

    fn unfinished_tier_work(&self, latest: &ClusterState) -> Result<Option<String>> {
        let bucket = &self.env.tiering.bucket;
        if !latest.tiering.accepts_commits() || bucket.late_writes > 0 {
            return Ok(Some("R6: the cluster has not marked or adopted its store".into()));
        }
        if super::ownership::awaits_backup(&self.env) {
            return Ok(Some("R6: the store has no backup of the metadata".into()));
        }
        if let Some(id) = self.partitions().into_iter().find(|id| self.has_backlog(*id, latest) == Some(true))
        {
            return Ok(Some(format!(
                "R6: the uploads of {id} have stopped at {:?}",
                latest.tiering.pointer(id)
            )));
        }
        if let Some((id, loss)) = latest.tiering.lost.iter().next() {
            return Ok(Some(format!("R10: {id} still has {loss:?}")));
        }
        let garbage = |stored: &Stored| stored.name.filter(|name| !self.may_remain(name, stored, latest));
        if let Some(name) = bucket.objects.values().find_map(garbage) {
            return Ok(Some(format!(
                "R4: the unused object {name} remains beside {:?}",
                latest.tiering.pointer(name.partition)
            )));
        }
        for (id, pointer) in &latest.tiering.pointers {
            let Some(manifest) = pointer.manifest else { continue };
            let contents = match Contents::load(bucket, *id, manifest) {
                Err(error) if pointer.is_empty() => return Ok(Some(error.to_string())),
                loaded => loaded?,
            };
            if let Some(gap) = contents.entries.iter().find(|entry| entry.is_gap()) {
                return Ok(Some(format!("R10: the manifest of {id} still has {gap:?}")));
            }
            if contents.entries.iter().any(|entry| entry.end <= pointer.start) {
                return Ok(Some(format!(
                    "R4: the manifest of {id} keeps objects below the start of {pointer:?}"
                )));
            }
        }
        Ok(latest
            .tiering
            .cleanups
            .keys()
            .next()
            .map(|topic| format!("R4: the cleanup of {topic} does not end")))
    }

    /// Whether the leader has batches after the pointer's end, or still holds a backup that reaches beyond its log. `None` if the
    /// partition does not upload.
    fn has_backlog(&self, id: TopicPartition, latest: &ClusterState) -> Option<bool> {
        latest.tier_policy(latest.topic(id.topic)?).filter(|policy| policy.uploads)?;
        let end = latest.tiering.pointer(id).map_or(Offset::ZERO, |pointer| pointer.end);
        let leader =
            latest.partition(id)?.leader.and_then(|leader| self.machines.get(&leader)?.process.as_ref());
        let log = leader.and_then(|leader| leader.replicas.log(id));
        let log = log.filter(|log| log.end() >= end);
        let waiting = log.and_then(|log| headers_of(&log, end.max(log.start()), log.end()).ok()?);
        Some(waiting.is_none_or(|waiting| !waiting.is_empty()))
    }

    /// The controller stops searching a dropped prefix after a time. If an upload arrives even later, it only reports it.
    fn may_remain(&self, name: &ObjectName, stored: &Stored, latest: &ClusterState) -> bool {
        let topic = name.partition.topic;
        let env = &self.env;
        let Some((oracle, options)) =
            env.oracle.partitions.get(&name.partition).zip(env.settings.tier.as_ref())
        else {
            return false;
        };
        if latest.topic(topic).is_some_and(|topic| latest.tier_kind(topic).is_some()) {
            // A follower's offer stays until its leader epoch has ended.
            let epoch = latest.partition(name.partition).map(|record| record.leader_epoch);
            return oracle.tier.used.contains(name)
                || (name.id.sequence >= FIRST_OFFER && Some(name.id.epoch) == epoch);
        }
        let controller =
            env.quorum.leader.and_then(|leader| self.machines.get(&leader)?.process.as_ref()?.tier.as_ref());
        oracle.tier.dropped_at.is_some_and(|at| stored.stored_at > at + options.empty_prefix_gap)
            && controller.is_some_and(|broker| {
                broker.status().unknown_prefixes.contains(&topic_prefix(name.id.cluster, topic))
            })
    }

    /// Compares all objects with the final log, which an unclean election may have changed since their commit.
    fn check_final_objects(&mut self, latest: &ClusterState) -> Result<()> {
        let env = &mut self.env;
        for (id, pointer) in &latest.tiering.pointers {
            let oracle = env.oracle.partition(*id);
            env.tiering.coverage.record(Path::Reset, oracle.tier.was_reset);
            let policy = latest.topic(id.topic).and_then(|topic| latest.tier_policy(topic));
            // A backup whose uploads are disabled stays as it is.
            let is_current = oracle.tier.prefix.is_some() || policy.is_some_and(|policy| policy.uploads);
            let Some(manifest) = pointer.manifest.filter(|_| is_current) else { continue };
            let contents = Contents::load(&env.tiering.bucket, *id, manifest)?;
            contents.entries.iter().try_for_each(|entry| contents.check_object(entry, oracle).map(drop))?;
        }
        Ok(())
    }
}
