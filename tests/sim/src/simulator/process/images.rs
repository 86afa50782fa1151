//! A broker applies each image some time after it has received it, as a real one does on a blocking thread. The product's
//! [`ApplyState`] decides when a round is due and when its image is published.

use super::Process;
use crate::simulator::{
    env::Env,
    event::{Event, Work},
    proposals::Purpose,
};
use cairn_metadata::ClusterState;
use cairn_replication::{Replicas, record_level};
use cairn_service::{AppliedImages, ApplyRound, ApplyState};
use rand::seq::IndexedRandom;
use std::{sync::Arc, time::Duration};
use tokio::sync::watch;

/// A round that waits for the responses to its commands.
struct PendingRound {
    image: Arc<ClusterState>,
    round: ApplyRound,
    unanswered: usize,
}

/// A round that has begun and cannot continue.
#[derive(Clone, Copy)]
pub(super) struct BlockedRound {
    /// Stands for [`Replicas::reconciler_step`], which the only thread can never observe in progress.
    pub(super) step: u64,
    pub(super) since: Duration,
}

/// How far a broker has applied the metadata.
pub(in crate::simulator) struct Images {
    state: ApplyState,
    pub(super) applied: AppliedImages,
    /// A round blocks until this time.
    pub(in crate::simulator) stalled_until: Duration,
    /// A round finds every partition blocked on disk I/O until this time.
    pub(in crate::simulator) partitions_blocked_until: Duration,
    /// The longest time that this broker takes to apply an image.
    apply_ms_max: u64,
    is_scheduled: bool,
    /// The number of rounds so far.
    rounds: u64,
    pending: Option<PendingRound>,
    pub(super) blocked: Option<BlockedRound>,
    /// Signals that applying the image again would produce commands.
    updates: watch::Receiver<u64>,
}

impl Images {
    pub(super) fn new(replicas: &Replicas, env: &mut Env) -> Self {
        let state = ApplyState::new(Arc::default());
        Self {
            applied: state.subscribe(),
            state,
            stalled_until: Duration::ZERO,
            partitions_blocked_until: Duration::ZERO,
            apply_ms_max: [0, 0, 20, 400].choose(&mut env.random).copied().unwrap_or(0),
            is_scheduled: false,
            rounds: 0,
            pending: None,
            blocked: None,
            updates: replicas.report_events(),
        }
    }

    /// Begins a round even without a new image, and blocks it until the given time.
    pub(in crate::simulator) fn block_reconciler(&mut self, until: Duration) {
        self.stalled_until = until;
        self.updates.mark_changed();
    }
}

impl Process {
    /// Applies the newest image now or later.
    pub(super) fn schedule_apply(&mut self, env: &mut Env) {
        let ms_max = self.images.apply_ms_max.min(env.settings.apply_ms_max);
        if self.images.pending.is_some() || std::mem::replace(&mut self.images.is_scheduled, true) {
            return;
        }
        if ms_max == 0 {
            return self.apply_when_due(env);
        }
        env.schedule_between(0, ms_max, self.apply_event());
    }

    pub(super) fn apply_when_due(&mut self, env: &mut Env) {
        if env.now() < self.images.stalled_until {
            self.images.blocked.get_or_insert(BlockedRound { step: self.images.rounds, since: env.now() });
            return env.queue.schedule_at(self.images.stalled_until, self.apply_event());
        }
        self.images.blocked = None;
        self.images.is_scheduled = false;
        self.apply_image(env);
    }

    fn apply_event(&self) -> Event {
        Event::Work { broker: self.id, incarnation: self.incarnation, work: Work::Apply }
    }

    /// Schedules a round if one is due. Each tick calls this, so the tick stands for the applier's retry delays.
    pub(super) fn reapply_image(&mut self, env: &mut Env) {
        if self.images.state.is_due(&self.image, self.images.updates.has_changed().unwrap_or(false)) {
            self.schedule_apply(env);
        }
    }

    /// Begins a round with the newest image.
    pub(super) fn apply_image(&mut self, env: &mut Env) {
        self.images.rounds += 1;
        self.images.updates.mark_unchanged();
        self.replicas.simulate_blocked_partitions(env.now() < self.images.partitions_blocked_until);
        let image = Arc::clone(&self.image);
        let is_level_recorded = record_level(&self.directory.level_file(), &self.replicas, &image).is_ok();
        let commands = self.replicas.apply_image(&image);
        // A round that does not wait ends like one whose responses are lost: it publishes its image and is retried.
        let waits = env.settings.awaits_image_commands && !commands.is_empty();
        let round = ApplyRound {
            is_level_recorded,
            has_commands: !commands.is_empty(),
            are_commands_accepted: waits,
        };
        if waits {
            self.images.pending = Some(PendingRound { image, round, unanswered: commands.len() });
        } else {
            self.finish_round(image, round, env);
        }
        for command in commands {
            self.propose(command, Purpose::Image, env);
        }
        self.schedule_commit(0, env);
    }

    /// Handles the response to one of a round's commands.
    pub(super) fn on_image_response(&mut self, is_accepted: bool, env: &mut Env) {
        let Some(pending) = &mut self.images.pending else { return };
        pending.round.are_commands_accepted &= is_accepted;
        pending.unanswered -= 1;
        if let Some(pending) = self.images.pending.take_if(|pending| pending.unanswered == 0) {
            self.finish_round(pending.image, pending.round, env);
        }
    }

    fn finish_round(&mut self, image: Arc<ClusterState>, round: ApplyRound, env: &mut Env) {
        if !self.images.state.finish_round(image, round, self.replicas.deferred_partitions()) {
            self.schedule_apply(env);
        }
    }

    /// The image that the broker acts on, and serves to clients.
    pub(in crate::simulator) fn applied_image(&self) -> Arc<ClusterState> {
        Arc::clone(&self.images.applied.borrow())
    }
}
