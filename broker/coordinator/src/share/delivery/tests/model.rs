//! Runs the machine beside a model that keeps one entry for each record, through random acquisitions, acknowledgements,
//! expiries, failed writes, retention and failovers. Both must deliver the same records and store the same state.

use super::*;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

const RECORDS: i64 = 120;
const LOCK_MS: u32 = 1000;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Stage {
    New,
    Locked { owner: Owner, until_ms: u32 },
    Waiting { due_ms: u32, write: u64 },
    Archiving { write: u64 },
    Dead,
    Done,
}

#[derive(Clone, Debug)]
struct Model {
    /// The stage and delivery count of each offset.
    records: Vec<(Stage, u16)>,
    suspicions: Vec<Suspicion>,
    dead: u64,
    lost: u64,
}

struct Run {
    random: ChaCha8Rng,
    settings: Settings,
    planted: Planted,
    log: Vec<Batch>,
    log_start: Offset,
    now_ms: u32,
    delivery: Delivery,
    model: Model,
    /// The last sequence numbers that were sent and confirmed.
    sent: u64,
    durable: u64,
    in_flight: Option<(Write, Model)>,
    stored: (Snapshot, Model),
}

impl Run {
    fn new(seed: u64, planted: Planted) -> Self {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let settings = Settings {
            unfinished_max: random.random_range(1..30),
            backoff: Duration::from_millis(random.random_range(0..2) * 70),
            has_dead_letters: random.random(),
            delivery_limit: random.random_range(1..=5),
            last_attempt_delay: Duration::from_millis(random.random_range(0..2) * 130),
            ..SETTINGS
        };
        let mut log = Vec::new();
        let mut end = 0;
        while end < RECORDS {
            log.push(batch(end..RECORDS.min(end + random.random_range(1..9)), None));
            end = log[log.len() - 1].header().next_offset();
        }
        let records = (0..RECORDS).map(|_| (Stage::New, 0)).collect();
        let suspicions = (0..RECORDS).map(|_| Suspicion::None).collect();
        let model = Model { records, suspicions, dead: 0, lost: 0 };
        let stored = (Snapshot::at(Offset::ZERO), model.clone());
        let log_start = Offset::ZERO;
        let delivery = Delivery::open(&stored.0, EPOCH, log_start..Offset(RECORDS), settings, planted, at(0));
        Self {
            random,
            settings,
            planted,
            log,
            log_start,
            now_ms: 0,
            delivery,
            model,
            sent: 0,
            durable: 0,
            in_flight: None,
            stored,
        }
    }

    fn is_available_again(&self, index: usize) -> bool {
        matches!(self.model.records[index].0, Stage::Waiting { due_ms, write } if due_ms <= self.now_ms && write <= self.durable)
    }

    fn is_last_attempt(&self, index: usize) -> bool {
        let failures = self.model.records[index].1;
        failures > 0 && failures + 1 == self.settings.delivery_limit
    }

    fn is_alone(&self, index: usize) -> bool {
        self.is_last_attempt(index)
            || (self.model.suspicions[index] != Suspicion::None && self.model.records[index].1 >= 2)
    }

    /// Starts the delays of last attempts, and returns the redeliveries that a fetch may get.
    fn redeliveries(&mut self) -> Vec<usize> {
        let delay_ms = u32::try_from(self.settings.last_attempt_delay.as_millis()).unwrap();
        let mut available = Vec::new();
        for index in 0..self.model.records.len() {
            if !self.is_available_again(index) {
                continue;
            }
            if delay_ms > 0
                && self.is_last_attempt(index)
                && self.model.suspicions[index] != Suspicion::Delayed
            {
                self.model.records[index].0 = Stage::Waiting { due_ms: self.now_ms + delay_ms, write: 0 };
                self.model.suspicions[index] = Suspicion::Delayed;
            } else {
                available.push(index);
            }
        }
        let (alone, together): (Vec<usize>, Vec<usize>) =
            available.iter().partition(|index| self.is_alone(**index));
        match alone.first() == available.first() {
            true => alone.into_iter().min_by_key(|index| self.model.records[*index].1).into_iter().collect(),
            false => together,
        }
    }

    fn acquire(&mut self, owner: Owner, max: usize) {
        let now_ms = self.now_ms;
        let redeliveries = self.redeliveries();
        let is_alone = redeliveries.first().is_some_and(|index| self.is_alone(*index));
        let is_unfinished =
            |(stage, _): &&(Stage, u16)| !matches!(stage, Stage::New | Stage::Dead | Stage::Done);
        let unfinished = self.model.records.iter().filter(is_unfinished).count();
        let mut room = self.settings.unfinished_max as usize - unfinished;
        let mut expected = Vec::new();
        for (offset, (stage, count)) in (0_i64..).zip(&mut self.model.records) {
            match *stage {
                _ if expected.len() == max => break,
                Stage::New if room > 0 && !is_alone => room -= 1,
                Stage::Waiting { .. } if redeliveries.contains(&usize::try_from(offset).unwrap()) => {}
                _ => continue,
            }
            *stage = Stage::Locked { owner, until_ms: now_ms + LOCK_MS };
            *count += 1;
            expected.push((offset, *count));
        }
        for (offset, count) in &expected {
            let suspicion = &mut self.model.suspicions[usize::try_from(*offset).unwrap()];
            if *count > 1 && *count >= self.settings.delivery_limit && *suspicion == Suspicion::None {
                *suspicion = Suspicion::Raised;
            }
        }
        let taken = take(&mut self.delivery, &self.log, owner, max, at(now_ms));
        let taken = taken
            .into_iter()
            .flat_map(|(first, last, count)| (first..=last).map(move |offset| (offset, count)));
        assert_eq!(taken.collect::<Vec<_>>(), expected);
    }

    /// Ends one delivery in the model.
    fn apply(&mut self, index: usize, kind: AckKind) {
        if kind != AckKind::Return {
            self.model.suspicions[index] = Suspicion::None;
        }
        let (stage, count) = &mut self.model.records[index];
        let write = self.sent + 1;
        *stage = match (kind, *stage) {
            (AckKind::Accept | AckKind::Gap, _) => Stage::Done,
            (AckKind::Renew, Stage::Locked { owner, .. }) => {
                Stage::Locked { owner, until_ms: self.now_ms + LOCK_MS }
            }
            (AckKind::Return, _) => {
                *count -= 1;
                Stage::Waiting { due_ms: 0, write: 0 }
            }
            (AckKind::Release(delay), _) if *count < self.settings.delivery_limit => {
                let delay = delay.unwrap_or(self.settings.backoff * (1 << (*count - 1)));
                Stage::Waiting { due_ms: self.now_ms + u32::try_from(delay.as_millis()).unwrap(), write }
            }
            _ if self.settings.has_dead_letters => Stage::Archiving { write },
            _ => {
                self.model.dead += 1;
                Stage::Dead
            }
        };
    }

    /// Ends one delivery that its worker has not acknowledged.
    fn abandon(&mut self, index: usize) {
        self.apply(index, AckKind::Release(None));
        self.model.suspicions[index] = Suspicion::Raised;
    }

    fn locked(&self, matches: impl Fn(Owner, u32) -> bool) -> Vec<usize> {
        let is_match = |index: &usize| matches!(self.model.records[*index].0, Stage::Locked { owner, until_ms } if matches(owner, until_ms));
        (0..self.model.records.len()).filter(is_match).collect()
    }

    fn acknowledge(&mut self, owner: Owner, kind: AckKind) {
        let held = self.locked(|holder, _| holder == owner);
        let first = held.get(self.random.random_range(0..=held.len())).copied().unwrap_or(7);
        let indexes = first..first + self.random.random_range(1..4);
        let sent = ack(first as i64, indexes.end as i64 - 1, kind);
        let result = self.delivery.acknowledge(owner, &[sent], at(self.now_ms));
        if let Some(missing) = indexes.clone().find(|index| !held.contains(index)) {
            return assert_eq!(result, Err(AckError::NotLocked(Offset(missing as i64))));
        }
        assert_eq!(
            result,
            Ok(if matches!(kind, AckKind::Renew | AckKind::Return) { 0 } else { self.sent + 1 })
        );
        indexes.for_each(|index| self.apply(index, kind));
    }

    fn pass_time(&mut self, ms: u32) {
        let now = at(self.now_ms + ms);
        self.now_ms += ms;
        if self.delivery.next_deadline().is_some_and(|deadline| deadline <= now.monotonic) {
            self.delivery.expire(now);
        }
        for index in self.locked(|_, until_ms| until_ms <= self.now_ms) {
            self.abandon(index);
        }
    }

    /// Sends a write, or ends the one in flight. A failed write may have been stored.
    fn write(&mut self, succeeds: bool) {
        let Some((Write { sequence, snapshot, update }, model)) = self.in_flight.take() else {
            self.in_flight = self.delivery.take_write().map(|write| (write, self.model.clone()));
            return self.sent += u64::from(self.in_flight.is_some());
        };
        assert_eq!((sequence, self.delivery.take_write()), (self.sent, None));
        if let Some(snapshot) = snapshot.filter(|_| succeeds || self.random.random()) {
            assert!(snapshot.start() >= self.stored.0.start(), "Q4");
            if let Some(update) = update {
                assert_eq!(update.apply(&self.stored.0).as_ref(), Some(&snapshot));
            }
            let mut bytes = Vec::new();
            snapshot.encode(&mut bytes);
            self.stored = (Snapshot::decode(&bytes).unwrap(), model);
        }
        if succeeds {
            self.durable = sequence;
            self.delivery.on_written(at(self.now_ms));
        } else {
            self.delivery.on_write_failed();
        }
    }

    fn send_dead_letters(&mut self) {
        let is_due = |(_, (stage, _)): &(i64, &mut (Stage, u16))| matches!(*stage, Stage::Archiving { write } if write <= self.durable);
        let letters = self.delivery.dead_letters(3);
        let mut expected = Vec::new();
        for (offset, (stage, count)) in (0..).zip(&mut self.model.records).filter(is_due).take(3) {
            *stage = Stage::Dead;
            self.model.dead += 1;
            expected.push((offset, *count));
        }
        assert!(letters.iter().map(|letter| (letter.offset.get(), letter.delivery_count)).eq(expected));
        self.delivery.on_archived(&letters);
    }

    fn delete_before(&mut self, log_start: Offset) {
        self.log_start = log_start;
        self.delivery.on_log_start(log_start);
        for (_, (stage, _)) in (0..log_start.get()).zip(&mut self.model.records) {
            if matches!(stage, Stage::New | Stage::Waiting { .. } | Stage::Dead) {
                *stage = Stage::Done;
                self.model.lost += 1;
            }
        }
    }

    fn fail_over(&mut self) {
        self.model = self.stored.1.clone();
        self.in_flight = None;
        self.sent = 0;
        self.durable = 0;
        for (stage, count) in &mut self.model.records {
            match stage {
                Stage::Locked { .. } => {
                    *stage = Stage::Waiting { due_ms: 0, write: 0 };
                    *count -= 1;
                }
                Stage::Waiting { write, .. } | Stage::Archiving { write } => *write = 0,
                Stage::New | Stage::Dead | Stage::Done => {}
            }
        }
        let suspicion =
            |record: &(Stage, u16)| if record.1 > 0 { Suspicion::Raised } else { Suspicion::None };
        self.model.suspicions = self.model.records.iter().map(suspicion).collect();
        let log = self.log_start..Offset(RECORDS);
        self.delivery =
            Delivery::open(&self.stored.0, EPOCH, log, self.settings, self.planted, at(self.now_ms));
        self.delete_before(self.log_start);
    }

    fn step(&mut self) {
        let owner = Owner(self.random.random_range(0..3));
        let size = self.random.random_range(1..7_u16);
        match self.random.random_range(0..100) {
            0..20 => self.acquire(owner, size.into()),
            20..28 => self.acknowledge(owner, AckKind::Accept),
            28..36 => self.acknowledge(owner, AckKind::Release(None)),
            36..40 => {
                self.acknowledge(owner, AckKind::Release(Some(Duration::from_millis(u64::from(size) * 90))))
            }
            40..43 => self.acknowledge(owner, AckKind::Reject),
            43..46 => self.acknowledge(owner, AckKind::Renew),
            46..50 => self.acknowledge(owner, AckKind::Return),
            50..62 => self.pass_time(u32::from(size) * 60),
            62..90 => self.write(size > 1),
            90..95 => self.send_dead_letters(),
            95..97 => {
                self.delivery.release_all(owner, at(self.now_ms));
                for index in self.locked(|holder, _| holder == owner) {
                    self.abandon(index);
                }
            }
            97 => self.delete_before(self.log_start.advance(size.into()).min(Offset(RECORDS))),
            _ => self.fail_over(),
        }
    }

    /// Lets one worker accept everything, and checks that the stored state then accounts for every record (Q3).
    fn drain(&mut self) {
        for _ in 0..2 * RECORDS {
            self.pass_time(LOCK_MS);
            self.delete_before(self.log_start);
            (0..2).for_each(|_| self.write(true));
            self.send_dead_letters();
            self.acquire(A, 100);
            for index in self.locked(|_, _| true) {
                let accept = ack(index as i64, index as i64, AckKind::Accept);
                self.delivery.acknowledge(A, &[accept], at(self.now_ms)).unwrap();
                self.apply(index, AckKind::Accept);
            }
        }
        let snapshot = &self.stored.0;
        assert!(self.delivery.is_idle());
        let listed = snapshot.dead_runs(Offset::ZERO);
        for (offset, (stage, count)) in (0..).zip(&self.model.records) {
            let run = listed.iter().find(|run| run.offsets.contains(&Offset(offset)));
            let stored = run.map_or((Stage::Done, *count), |run| (Stage::Dead, run.value.delivery_count));
            assert_eq!(stored, (*stage, *count), "offset {offset}");
        }
        assert_eq!(
            (snapshot.start(), snapshot.dead, snapshot.lost),
            (Offset(RECORDS), self.model.dead, self.model.lost)
        );
    }
}

fn run(seeds: Range<u64>, planted: Planted) {
    for seed in seeds {
        println!("seed {seed}");
        let mut run = Run::new(seed, planted);
        (0..600).for_each(|_| run.step());
        run.drain();
    }
}

#[test]
fn machine_agrees_with_a_model_of_single_records() {
    run(0..300, Planted::default());
}

#[cfg(feature = "planted-bugs")]
#[test]
fn model_finds_each_planted_bug() {
    use CoordinatorBug::{
        AcceptBeforeDurable, ArchiveBeforeDeadLetter, OldTimerReleasesLock, RedeliveriesNotNarrowed,
        StartPassesDelayed,
    };
    for bug in [
        AcceptBeforeDurable,
        StartPassesDelayed,
        ArchiveBeforeDeadLetter,
        OldTimerReleasesLock,
        RedeliveriesNotNarrowed,
    ] {
        assert!(std::panic::catch_unwind(|| run(0..300, Planted::new(Some(bug)))).is_err(), "{bug:?}");
    }
}
