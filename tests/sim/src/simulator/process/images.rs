//! A broker applies each image some time after it has received it, as a real one does on a blocking thread.

use super::Process;
use crate::simulator::{
    env::Env,
    event::{Event, Work},
    proposals::Purpose,
};
use cairn_metadata::ClusterState;
use cairn_replication::{Replicas, record_level};
use rand::seq::IndexedRandom;
use std::{sync::Arc, time::Duration};
use tokio::sync::watch;

/// How far a broker has applied the metadata.
pub(in crate::simulator) struct Images {
    pub(super) applied: watch::Sender<Arc<ClusterState>>,
    /// The broker applies nothing before this time.
    pub(in crate::simulator) stalled_until: Duration,
    /// The longest time that this broker takes to apply an image.
    apply_ms_max: u64,
    is_scheduled: bool,
    /// Whether applying the last image produced commands that may need a retry.
    needs_reapply: bool,
    /// Signals that applying the image again would produce commands.
    updates: watch::Receiver<u64>,
}

impl Images {
    pub(super) fn new(replicas: &Replicas, env: &mut Env) -> Self {
        Self {
            applied: watch::Sender::default(),
            stalled_until: Duration::ZERO,
            apply_ms_max: [0, 0, 20, 400].choose(&mut env.random).copied().unwrap_or(0),
            is_scheduled: false,
            needs_reapply: false,
            updates: replicas.report_events(),
        }
    }
}

impl Process {
    /// Applies the newest image now or later.
    pub(super) fn schedule_apply(&mut self, env: &mut Env) {
        let ms_max = self.images.apply_ms_max.min(env.settings.apply_ms_max);
        if std::mem::replace(&mut self.images.is_scheduled, true) {
            return;
        }
        if ms_max == 0 {
            return self.apply_when_due(env);
        }
        env.schedule_between(0, ms_max, self.apply_event());
    }

    pub(super) fn apply_when_due(&mut self, env: &mut Env) {
        if env.now() < self.images.stalled_until {
            return env.queue.schedule_at(self.images.stalled_until, self.apply_event());
        }
        self.images.is_scheduled = false;
        self.apply_image(env);
    }

    fn apply_event(&self) -> Event {
        Event::Work { broker: self.id, incarnation: self.incarnation, work: Work::Apply }
    }

    /// Applies the image again if the replicas have something to report.
    pub(super) fn reapply_image(&mut self, env: &mut Env) {
        if self.images.needs_reapply || self.images.updates.has_changed().unwrap_or(false) {
            self.schedule_apply(env);
        }
    }

    pub(super) fn apply_image(&mut self, env: &mut Env) {
        self.images.updates.mark_unchanged();
        let recorded = record_level(&self.directory.level_file(), &self.replicas, &self.image);
        let commands = self.replicas.apply_image(&self.image);
        self.images.applied.send_replace(Arc::clone(&self.image));
        self.images.needs_reapply = !commands.is_empty() || recorded.is_err();
        for command in commands {
            self.propose(command, Purpose::Notify, env);
        }
        self.schedule_commit(0, env);
    }

    /// The image that the broker acts on, and serves to clients.
    pub(in crate::simulator) fn applied_image(&self) -> Arc<ClusterState> {
        Arc::clone(&self.images.applied.borrow())
    }
}
