//! The operator of the queue workload. It creates the topics, configures the group, redrives and discards its dead jobs, and in
//! some runs resets it.

use super::{
    DEAD_LETTERS, GROUP, JOBS, Layout, QueueFault, SharedHistory,
    rpc::{Request, Response},
    starts,
};
use crate::simulator::{transactions::Port, world::World};
use anyhow::Result;
use cairn_base::{ids::Offset, levels::FeatureLevel};
use cairn_coordinator::{
    OFFSETS_TOPIC,
    share::delivery::{DeadJobAction, Resolution},
    transaction::TRANSACTION_TOPIC,
};
use cairn_metadata::{Command, group_config, topic_config};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use std::{collections::BTreeMap, time::Duration};

/// The operator gives up a reset if the group is not empty after this long.
const RESET_TIMEOUT: Duration = Duration::from_secs(3);

impl World {
    /// Creates what is missing, in an order that gives every image with a job topic the group's settings too.
    pub(super) fn create_queue_topics(&mut self) -> Result<()> {
        if self.env.quorum.leader.is_none() || self.env.quorum.latest().feature_level < FeatureLevel::LATEST {
            return Ok(());
        }
        let fault = self.env.settings.queue_fault;
        let live = self.env.quorum.latest().brokers.values().filter(|record| record.is_live()).count();
        if fault.is_some() && live < self.machines.len() {
            return Ok(());
        }
        let [plain, maybe_compacted] = JOBS;
        let topics = [
            (TRANSACTION_TOPIC, 2, 1.0),
            (OFFSETS_TOPIC, 1, 1.0),
            (DEAD_LETTERS, 1, 0.0),
            (starts::TOPIC, 1, 0.0),
            (plain, 1, 0.0),
            (maybe_compacted, 1, if fault.is_some() { 0.0 } else { 0.5 }),
        ];
        for (name, count, compacted_fraction) in topics {
            let latest = self.env.quorum.latest();
            if latest.names.contains_key(name) || (name == starts::TOPIC && !self.env.settings.queue_starts) {
                continue;
            }
            let Some(mut command) = self.new_topic(&latest, compacted_fraction) else { break };
            if let Command::CreateTopic { name: new_name, partitions, configs, internal, .. } = &mut command {
                *new_name = name.into();
                *partitions = count;
                *internal = name.starts_with("__");
                configs.insert("durability".into(), "fsync".into());
                if name == DEAD_LETTERS {
                    configs.insert(topic_config::DEAD_LETTERS_ENABLE.into(), "true".into());
                    // So small that some batches do not take all letters.
                    configs.insert("max.message.bytes".into(), "800".into());
                }
            }
            if let Some(fault) = fault {
                fault.adapt_topic(&mut command);
            }
            if self.env.quorum.commit(&command).is_err() {
                break;
            }
            if name == DEAD_LETTERS {
                let set =
                    fault.map_or_else(|| sample_settings(&mut self.env.random), QueueFault::group_settings);
                self.env.log(format_args!("the share group has {set:?}"));
                self.env.quorum.commit(&Command::AlterGroup {
                    group: GROUP.into(),
                    set,
                    reset: Vec::new(),
                })?;
            }
        }
        Ok(())
    }
}

/// Returns limits so low that every run reaches them.
fn sample_settings(random: &mut ChaCha8Rng) -> BTreeMap<String, String> {
    let isolation = if random.random_bool(0.7) { "read_committed" } else { "read_uncommitted" };
    let dead_letters = if random.random_bool(0.6) { DEAD_LETTERS } else { "" };
    let backoff_ms = if random.random_bool(0.5) { 0 } else { random.random_range(1..200_u32) };
    let locks_max = if random.random_bool(0.5) { random.random_range(3..10_u32) } else { 100 };
    let settings = [
        (group_config::LOCK_DURATION.name, "1000".to_string()),
        (group_config::DELIVERY_LIMIT.name, random.random_range(1..=4_u8).to_string()),
        (group_config::LOCKS_MAX.name, locks_max.to_string()),
        (group_config::REDELIVERY_BACKOFF.name, backoff_ms.to_string()),
        (group_config::ISOLATION_LEVEL.name, isolation.to_string()),
        (group_config::DEAD_LETTER_TOPIC.name, dead_letters.to_string()),
        (group_config::DEAD_LETTER_COPY.name, "true".to_string()),
        (group_config::SHARE_SESSION_TIMEOUT.name, "2500".to_string()),
        (group_config::SHARE_HEARTBEAT_INTERVAL.name, "1000".to_string()),
    ];
    settings.into_iter().map(|(name, value)| (name.to_string(), value)).collect()
}

/// Redrives and discards all dead jobs or chosen offsets, which need not be dead, until the faults are over.
pub(super) async fn run_redrives(port: Port, layout: Layout, history: SharedHistory) -> Result<()> {
    loop {
        port.sleep_ms(500..5_000).await;
        if port.history().is_ending() {
            return Ok(());
        }
        let action = if port.chance(0.7) { DeadJobAction::Redrive } else { DeadJobAction::Discard };
        let mut resolution = Resolution { action, offsets: Vec::new(), is_dry_run: port.chance(0.1) };
        let mut topic = None;
        if port.chance(0.5) {
            let partition = layout.any_queue(&port);
            let end = history.borrow_mut().log_end(partition)?.get();
            resolution.offsets = (0..=end).filter(|_| port.chance(0.4)).map(Offset).collect();
            topic =
                JOBS.into_iter().zip(layout.queues).find(|(_, id)| *id == partition).map(|(name, _)| name);
        }
        Request::Resolve(topic, resolution).send(&port).await;
    }
}

/// Now and then stops the workers, and moves the group to a committed offset or deletes its state in one topic. With
/// `skips_ahead`, it often moves the group to the end.
pub(super) async fn run_resets(
    port: Port,
    layout: Layout,
    history: SharedHistory,
    skips_ahead: bool,
) -> Result<()> {
    loop {
        port.sleep_ms(if skips_ahead { 300..1_200 } else { 2_000..7_000 }).await;
        if port.history().is_ending() {
            history.borrow_mut().wants_empty_group = false;
            return Ok(());
        }
        let requested = history.borrow_mut().next_reset.take();
        let partition = requested.unwrap_or_else(|| layout.any_queue(&port));
        // The reset must name an offset that the replaced leader has not committed.
        let old_end = history.borrow_mut().log_end(partition)?;
        let deadline = port.now() + RESET_TIMEOUT;
        while requested.is_some()
            && port.now() < deadline
            && history.borrow_mut().log_end(partition)? == old_end
        {
            port.sleep_ms(20..100).await;
        }
        let deadline = port.now() + RESET_TIMEOUT;
        let end = history.borrow_mut().log_end(partition)?.get().cast_unsigned();
        let first = if skips_ahead { end } else { 0 };
        let offset =
            (skips_ahead || port.chance(0.7)).then(|| Offset(port.pick(first..end + 1).cast_signed()));
        history.borrow_mut().wants_empty_group = true;
        while port.now() < deadline
            && !matches!(Request::Reset(partition, offset).send(&port).await, Response::Done)
        {
            port.sleep_ms(20..200).await;
        }
        let is_requested = history.borrow().next_reset.is_some();
        history.borrow_mut().wants_empty_group = is_requested;
    }
}
