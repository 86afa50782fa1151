//! A consumer group that commits on the source, and is sometimes rewound. The link's own code decides which offsets the copy gets.
//! The coordinators and the link's state are models.

use anyhow::{Result, ensure};
use cairn_link_state::{Committed, OffsetSteps, SeenOffset};
use rand::{RngExt, seq::IndexedRandom};
use rand_chacha::ChaCha8Rng;

const REWIND_PROBABILITY: f64 = 0.3;
/// How often the running link crashes before its commit, and how often after it.
const CRASH_PROBABILITY: f64 = 0.25;

pub(super) struct Group {
    random: ChaCha8Rng,
    /// The offsets that the group has committed on the source, in order.
    history: Vec<i64>,
    copy: Option<Committed>,
    /// The entry of the link's state.
    stored: Option<SeenOffset>,
    /// Counts the link's steps, and serves as its clock.
    time_ms: u64,
}

impl Group {
    /// Uses its own stream of random numbers, so that the group does not change a seed's faults.
    pub(super) fn new(random: &ChaCha8Rng) -> Self {
        let mut random = random.clone();
        random.set_stream(random.get_stream().wrapping_add(1));
        Self { random, history: Vec::new(), copy: None, stored: None, time_ms: 0 }
    }

    /// Commits on the source: an offset up to `stable`, or one that the group has had recently.
    pub(super) fn consume(&mut self, stable: i64) {
        let recent = self.history.split_at(self.history.len().saturating_sub(3)).1;
        let earlier = recent.choose(&mut self.random).copied();
        let offset = match earlier {
            Some(earlier) if self.random.random_bool(REWIND_PROBABILITY) => earlier,
            _ => self.random.random_range((stable - 5).max(0)..=stable),
        };
        self.history.push(offset);
    }

    fn source(&self) -> Option<Committed> {
        let offset = *self.history.last()?;
        Some(Committed { offset, metadata: self.history.len().to_string(), ..Committed::default() })
    }

    /// Copies the offset as the running link does, for which the copy ends at `end`.
    pub(super) fn follow(&mut self, end: i64) {
        self.copy_offset(end, CRASH_PROBABILITY);
    }

    /// Copies the offset as a promotion does, which an operator repeats until it succeeds.
    pub(super) fn promote(&mut self, end: i64) {
        self.copy_offset(end, 0.0);
    }

    fn copy_offset(&mut self, end: i64, crash_probability: f64) {
        let Some(source) = self.source() else { return };
        self.time_ms += 1;
        let steps = OffsetSteps::decide(&source, self.copy.as_ref(), self.stored, end, self.time_ms);
        self.stored = Some(steps.before);
        if self.random.random_bool(crash_probability) {
            return;
        }
        if let Some(offset) = steps.commit {
            // The coordinator's clock may be ahead of the link's.
            let committed_ms = Some(self.time_ms + self.random.random_range(0..10_u64));
            self.copy = Some(Committed { offset, committed_ms, ..source });
        }
        if !self.random.random_bool(crash_probability) {
            self.stored = Some(steps.after);
        }
    }

    /// Checks that the copy has the source's offset and metadata.
    pub(super) fn check_moved(&self) -> Result<()> {
        let source = self.source();
        let copy = self.copy.clone().map(|copy| Committed { committed_ms: None, ..copy });
        ensure!(
            copy == source,
            "M4: after an orderly promotion the group has {copy:?}, and the source {source:?}"
        );
        Ok(())
    }
}
