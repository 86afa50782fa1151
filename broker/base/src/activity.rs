//! Tells work that is stuck from work that only takes long. The worker counts its steps, and an observer samples the count.

use std::sync::atomic::{AtomicU64, Ordering};

/// The progress of one kind of work.
#[derive(Debug, Default)]
pub struct Activity {
    steps: AtomicU64,
    running: AtomicU64,
}

impl Activity {
    /// Marks the work as running until the guard is dropped.
    pub fn begin(&self) -> Running<'_> {
        self.advance();
        self.running.fetch_add(1, Ordering::Relaxed);
        Running(self)
    }

    /// Records that the running work has made progress.
    pub fn advance(&self) {
        self.steps.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of the step in progress, or `None` while no work is running.
    pub fn step(&self) -> Option<u64> {
        (self.running.load(Ordering::Relaxed) > 0).then(|| self.steps.load(Ordering::Relaxed))
    }
}

/// The guard of [`Activity::begin`].
#[derive(Debug)]
#[must_use = "the work counts as running only while the guard exists"]
pub struct Running<'a>(&'a Activity);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.running.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Follows the samples of one [`Activity`]. It counts samples instead of time, so a pause of the whole process counts once.
#[derive(Debug, Default)]
pub struct StepSampler {
    last: Option<u64>,
    repeats: u32,
}

impl StepSampler {
    /// Records a result of [`Activity::step`]. Returns how many samples in a row have repeated that step.
    pub fn record(&mut self, step: Option<u64>) -> u32 {
        let is_repeated = std::mem::replace(&mut self.last, step) == step && step.is_some();
        self.repeats = if is_repeated { self.repeats.saturating_add(1) } else { 0 };
        self.repeats
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_running_work_without_progress_repeats_its_step() {
        let activity = Activity::default();
        let mut sampler = StepSampler::default();
        let mut sample_thrice = || [(); 3].map(|()| sampler.record(activity.step()));
        assert_eq!(sample_thrice(), [0, 0, 0], "idle");
        let running = activity.begin();
        assert_eq!(sample_thrice(), [0, 1, 2]);
        activity.advance();
        assert_eq!(sample_thrice(), [0, 1, 2], "progress resets the count");
        drop(running);
        let running = activity.begin();
        assert_eq!(sample_thrice(), [0, 1, 2], "so does new work");
        drop(running);
        assert_eq!(sample_thrice(), [0, 0, 0]);
    }
}
