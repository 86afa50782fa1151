//! Estimates the disk's cost per sync and per byte from the durations of commits, and plans the next commit group. Does no
//! I/O.
//!
//! Only groups that are copied into the journal measure the cost per byte. A volume lends bandwidth that it saved while a
//! group waited for segment syncs, so other groups would underestimate it. The estimate therefore expires, and the few
//! groups that are copied then renew it.
//!
//! A group is limited by time, because a limit in bytes that suits a local disk lets seconds of work queue on a cloud
//! volume.

use super::{
    byte_cost::ByteCost,
    sync_cost::{SMALL_BYTES, SyncCost},
};
use crate::JournalOptions;
use cairn_base::clock::Monotonic;
use std::time::Duration;

/// Copying a byte takes at least this long if the bandwidth is what limits a disk. On a faster one, the CPU time of more
/// syncs costs more than the copy.
const SCARCE_NANOS_PER_BYTE: f64 = 12.0;
/// The limit of scarce bytes on a local disk. Other writers are what usually slows it, and each segment's sync would wait for them.
const LOCAL_SCARCE_NANOS_PER_BYTE: f64 = 32.0;
/// Each segment's sync costs CPU time and file system updates, however fast the disk is.
const SEGMENT_SYNC_MIN: Duration = Duration::from_micros(500);
/// A sync rewrites the segment's last block, so it saves nothing below this size.
const SEGMENT_BYTES_MIN: usize = 12 << 10;
/// Whatever the measurements, a segment that receives `in_place_bytes_min` divided by this number is worth its own sync.
const SEGMENT_DIVISOR: usize = 8;
/// The time that a full group should take.
const GROUP_TIME: Duration = Duration::from_millis(20);
/// On a disk with slow syncs, a full group may take as long as this many of them.
const GROUP_SYNCS: u32 = 16;
/// Limits in bytes suit a disk whose sync takes up to this long. They grow with a longer one, up to [`LATENCY_FACTOR_MAX`] times.
const LATENCY_UNIT: Duration = Duration::from_millis(8);
const LATENCY_FACTOR_MAX: u8 = 32;
/// The limit of a group never falls below this.
const GROUP_BYTES_MIN: usize = 512 << 10;

/// The disk operations of one step of the committer.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Commit {
    /// Bytes written to the journal.
    pub(crate) journal_bytes: usize,
    /// The duration of that write, of the journal's sync, and of starting write-back.
    pub(crate) journal_time: Duration,
    /// Number of segments that were synced.
    pub(crate) segments: usize,
    /// Bytes that only those syncs wrote.
    pub(crate) segment_bytes: usize,
    pub(crate) segment_time: Duration,
    /// Bytes of all frames that became durable, with their batches.
    pub(crate) durable_bytes: usize,
    /// Whether the step wrote or synced a live append, which is any but those of a follower's large backlog runs.
    pub(crate) is_live: bool,
}

impl Commit {
    /// Whether the batches went to their segments alone, or `None` if there were too few to tell.
    pub(crate) fn is_in_place(&self) -> Option<bool> {
        (self.segment_bytes + self.journal_bytes > SMALL_BYTES)
            .then_some(self.segment_bytes > self.journal_bytes)
    }

    pub(crate) fn time(&self) -> Duration {
        self.journal_time + self.segment_time
    }
}

/// The limits for the next commit group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CommitPlan {
    /// The most bytes in the group.
    pub(crate) group_bytes: usize,
    /// A segment that receives this many bytes is worth its own sync.
    pub(crate) segment_bytes_min: usize,
    /// The group syncs no segment unless those that are worth it receive this many bytes together.
    pub(crate) in_place_bytes_min: usize,
    /// The disk's bandwidth limits commits.
    pub(crate) lacks_bytes: bool,
    /// How many times larger than usual an operation must be to be worth the disk's latency. At least 1.
    pub(crate) latency_factor: u8,
}

impl CommitPlan {
    /// Returns an arbitrary plan for the group at `sequence`, for [`JournalOptions::random_plans`].
    pub(crate) fn random(sequence: u64, options: &JournalOptions) -> Self {
        let [group, segment, all, lacks] = crc32fast::hash(&sequence.to_le_bytes()).to_le_bytes();
        let up_to = |bytes: usize, random: u8| bytes * usize::from(random) / 255;
        Self {
            group_bytes: up_to(2 * options.group_bytes_max, group).min(options.group_bytes_max),
            segment_bytes_min: up_to(options.in_place_bytes_min / 4, segment),
            in_place_bytes_min: up_to(2 * options.in_place_bytes_min, all),
            lacks_bytes: lacks < 64,
            latency_factor: 1,
        }
    }
}

/// The estimates for one disk.
#[derive(Debug)]
pub(crate) struct DiskCost {
    sync: SyncCost,
    /// The cost of large groups that were copied into the journal, without their syncs.
    copied: ByteCost,
    group_bytes: usize,
    /// The time spent on frames that are not durable yet.
    unsynced_time: Duration,
}

impl DiskCost {
    pub(crate) fn new(options: &JournalOptions) -> Self {
        Self {
            sync: SyncCost::default(),
            copied: ByteCost::default(),
            group_bytes: options.group_bytes_max,
            unsynced_time: Duration::ZERO,
        }
    }

    /// Whether a commit with a live append took clearly longer than a small one takes on the idle disk. If other commits counted,
    /// a follower that catches up in an idle cluster would yield to itself.
    pub(crate) fn is_delayed(&self, commit: &Commit) -> bool {
        commit.is_live && self.sync.is_exceeded_by(commit.time())
    }

    /// Whether the next group should have only one frame, to measure the cost of a sync.
    pub(crate) fn wants_probe(&self) -> bool {
        self.sync.wants_probe()
    }

    pub(crate) fn record(&mut self, commit: &Commit, options: &JournalOptions, now: Monotonic) {
        let is_probe = self.wants_probe();
        if self.sync.record(commit) {
            // Its samples took the latency for the cost of bytes.
            self.copied = ByteCost::default();
        }
        if commit.segments > 0 {
            self.copied.discard_partial_sample();
        } else if commit.journal_bytes > SMALL_BYTES && !is_probe {
            self.copied.record(commit.journal_bytes, commit.journal_time, self.sync.time(), now);
        }
        self.unsynced_time += commit.time();
        if commit.durable_bytes > 0 {
            let time = std::mem::take(&mut self.unsynced_time);
            if !is_probe {
                self.resize_groups(commit.durable_bytes, time, options);
            }
        }
    }

    /// Moves the limit of a group halfway to what the disk commits in the target time.
    fn resize_groups(&mut self, bytes: usize, time: Duration, options: &JournalOptions) {
        let target = GROUP_TIME.max(self.sync.time() * GROUP_SYNCS);
        // The duration of a small, quick group says nothing about a full one.
        if time <= target && bytes < self.group_bytes / 2 {
            return;
        }
        let ideal = bytes_in(target, nanos(time) / bytes as f64).min(2 * self.group_bytes);
        let bytes_min = GROUP_BYTES_MIN.min(options.group_bytes_max);
        self.group_bytes = self.group_bytes.midpoint(ideal).clamp(bytes_min, options.group_bytes_max);
    }

    pub(crate) fn plan(&self, options: &JournalOptions, now: Monotonic) -> CommitPlan {
        let is_current = self.copied.is_current(now);
        let estimate = self.copied.nanos_per_byte();
        let scarce = if self.sync.is_local() { LOCAL_SCARCE_NANOS_PER_BYTE } else { SCARCE_NANOS_PER_BYTE };
        let is_scarce = estimate >= scarce;
        let nanos_per_byte = if is_current && is_scarce { estimate } else { 0.0 };
        // The groups that renew the estimate are written twice, so they stay small.
        let is_renewing = !is_current && is_scarce;
        // Segments are synced in parallel, but all of them wait for their data and then for the file system's commit.
        let sync = self.sync.time();
        let per_segment = (sync / 2).max(SEGMENT_SYNC_MIN);
        let per_group = (2 * sync).max(3 * SEGMENT_SYNC_MIN);
        let segment_bytes = bytes_in(per_segment, nanos_per_byte).max(SEGMENT_BYTES_MIN);
        let group_bytes = match self.group_bytes {
            bytes if is_renewing => bytes.min(GROUP_BYTES_MIN),
            // A fast disk gains more from full groups than a sparse writer loses.
            bytes if bytes >= options.group_bytes_max / 2 => options.group_bytes_max,
            bytes => bytes,
        };
        let latency_units = u8::try_from(sync.as_millis() / LATENCY_UNIT.as_millis()).unwrap_or(u8::MAX);
        let latency_factor = latency_units.clamp(1, LATENCY_FACTOR_MAX);
        let in_place_bytes = options.in_place_bytes_min.saturating_mul(latency_factor.into());
        CommitPlan {
            group_bytes,
            segment_bytes_min: segment_bytes.min(options.in_place_bytes_min / SEGMENT_DIVISOR),
            in_place_bytes_min: bytes_in(per_group, nanos_per_byte).min(in_place_bytes),
            lacks_bytes: is_current && is_scarce,
            latency_factor,
        }
    }
}

fn nanos(time: Duration) -> f64 {
    time.as_secs_f64() * 1e9
}

/// Returns the bytes that take `time`, which is `usize::MAX` if they cost nothing.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the cast saturates")]
fn bytes_in(time: Duration, nanos_per_byte: f64) -> usize {
    (nanos(time) / nanos_per_byte) as usize
}

#[cfg(test)]
mod tests {
    use super::{super::byte_cost::ESTIMATE_LIFETIME, *};

    /// A disk with fixed costs, and the estimates of a store on it.
    struct Fixture {
        cost: DiskCost,
        options: JournalOptions,
        now: Monotonic,
        sync: Duration,
        nanos_per_byte: u64,
    }

    impl Fixture {
        fn new(sync_micros: u64, nanos_per_byte: u64) -> Self {
            let options = JournalOptions::default();
            let cost = DiskCost::new(&options);
            let sync = Duration::from_micros(sync_micros);
            let mut fixture = Self { cost, options, now: Monotonic::default(), sync, nanos_per_byte };
            fixture.copy(1, 0);
            fixture
        }

        /// Commits groups of `bytes` through the journal, and returns the next plan.
        fn copy(&mut self, groups: usize, bytes: usize) -> CommitPlan {
            let journal_time = self.sync + Duration::from_nanos(self.nanos_per_byte * bytes as u64);
            let journal_bytes = bytes.max(1);
            let commit =
                Commit { journal_bytes, journal_time, durable_bytes: journal_bytes, ..Commit::default() };
            for _ in 0..groups {
                self.now.0 += journal_time;
                self.cost.record(&commit, &self.options, self.now);
            }
            self.cost.plan(&self.options, self.now)
        }

        /// Like [`Fixture::copy`], but commits one block when a probe is due. Returns the number of probes.
        fn copy_and_probe(&mut self, groups: usize, bytes: usize) -> usize {
            let mut probes = 0;
            for _ in 0..groups {
                let is_probe = self.cost.wants_probe();
                probes += usize::from(is_probe);
                self.copy(1, if is_probe { 4096 } else { bytes });
            }
            probes
        }
    }

    #[test]
    fn volume_syncs_moderate_writes_in_place_until_the_estimate_expires() {
        let mut volume = Fixture::new(1_000, 20);
        let plan = volume.copy(40, 160 << 10);
        assert!(plan.lacks_bytes, "{plan:?}");
        assert!((24_000..26_000).contains(&plan.segment_bytes_min), "{plan:?}");
        assert!((99_000..101_000).contains(&plan.in_place_bytes_min), "{plan:?}");
        volume.now.0 += ESTIMATE_LIFETIME;
        assert_eq!(volume.copy(0, 0).in_place_bytes_min, 1 << 20);
        assert!(volume.copy(8, 160 << 10).lacks_bytes, "one sample renews the estimate");
    }

    #[test]
    fn fast_disk_keeps_the_journal_despite_a_stall() {
        let mut disk = Fixture::new(150, 1);
        let plan = disk.copy(200, 480 << 10);
        assert_eq!((plan.segment_bytes_min, plan.in_place_bytes_min), (128 << 10, 1 << 20));
        disk.nanos_per_byte = 1_000;
        disk.copy(1, 480 << 10);
        disk.nanos_per_byte = 1;
        for _ in 0..100 {
            assert!(!disk.copy(1, 480 << 10).lacks_bytes);
        }
    }

    #[test]
    fn local_disk_keeps_the_journal_unless_it_is_very_slow() {
        for (sync_micros, nanos_per_byte, lacks_bytes) in [(700, 16, true), (150, 16, false), (150, 40, true)]
        {
            let mut disk = Fixture::new(sync_micros, nanos_per_byte);
            assert_eq!(disk.copy(60, 350 << 10).lacks_bytes, lacks_bytes, "{sync_micros} {nanos_per_byte}");
        }
    }

    #[test]
    fn group_limit_follows_the_disks_speed() {
        let mut disk = Fixture::new(1_000, 20);
        let mut bytes = 8 << 20;
        for _ in 0..12 {
            bytes = disk.copy(1, bytes).group_bytes;
        }
        assert!((900_000..1_000_000).contains(&bytes), "{bytes} bytes in 20 ms at 50 MB/s");
        assert_eq!(disk.copy(100, 4096).group_bytes, bytes, "small groups change nothing");
        disk.nanos_per_byte = 1;
        for _ in 0..16 {
            bytes = disk.copy(1, bytes).group_bytes;
        }
        assert_eq!(bytes, 8 << 20);
    }

    #[test]
    fn writes_without_a_sync_do_not_measure_its_cost() {
        let mut disk = Fixture::new(5_000, 1);
        let write =
            Commit { journal_bytes: 4096, journal_time: Duration::from_micros(50), ..Commit::default() };
        for _ in 0..100 {
            disk.cost.record(&write, &disk.options, disk.now);
        }
        assert!(!disk.cost.is_delayed(&Commit {
            journal_time: disk.sync,
            is_live: true,
            ..Commit::default()
        }));
    }

    #[test]
    fn only_live_traffic_counts_as_delayed() {
        let disk = Fixture::new(1_000, 1);
        let slow = Commit { journal_time: 10 * disk.sync, ..Commit::default() };
        assert!(!disk.cost.is_delayed(&slow));
        assert!(disk.cost.is_delayed(&Commit { is_live: true, ..slow }));
    }

    #[test]
    fn risen_latency_is_not_taken_for_a_lack_of_bandwidth() {
        // Each group has what 3 MB/s add during one commit.
        for (millis, bytes, groups, factor) in [(30, 100_000, 60, 3), (200, 600_000, 16, 25)] {
            let mut volume = Fixture::new(700, 20);
            volume.sync = Duration::from_millis(millis);
            assert_eq!(volume.copy_and_probe(groups, bytes), 3, "{millis} ms");
            assert_eq!(volume.copy_and_probe(100, bytes), 0, "the estimate explains the commits");
            let plan = volume.copy(0, 0);
            assert!(plan.in_place_bytes_min > 10 * bytes && plan.group_bytes >= 2 * bytes, "{plan:?}");
            assert_eq!(plan.latency_factor, factor);
            volume.sync = Duration::from_micros(700);
            assert_eq!(volume.copy(1, 4096).latency_factor, 1, "the disk has recovered");
        }
    }

    #[test]
    fn lack_of_bandwidth_is_not_taken_for_latency() {
        let mut volume = Fixture::new(700, 250);
        assert!((10..=13).contains(&volume.copy_and_probe(110, 512 << 10)), "about one probe per second");
        let plan = volume.copy(0, 0);
        assert!(plan.lacks_bytes && plan.in_place_bytes_min < 16 << 10, "{plan:?}");
    }

    #[test]
    fn single_stall_starts_no_probe() {
        let mut disk = Fixture::new(150, 1);
        disk.sync = Duration::from_secs(5);
        disk.copy(1, 4096);
        assert!(!disk.cost.wants_probe());
    }

    #[test]
    fn slow_syncs_do_not_shrink_groups() {
        let mut disk = Fixture::new(10_000, 6);
        assert_eq!(disk.copy(20, 8 << 20).group_bytes, 8 << 20);
    }
}
