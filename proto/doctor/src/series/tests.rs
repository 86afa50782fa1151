//! Measures the detectors on seeded, generated series with noise and daily cycles. `docs/internals/testing.md` has the figures.

use super::*;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use std::f64::consts::TAU;

const STEP_S: usize = 5;
const MINUTE: usize = 60 / STEP_S;
const HOUR: usize = 60 * MINUTE;
const DAY: usize = 24 * HOUR;
const LONG_STEP: usize = 5 * MINUTE;
const RECORD_BYTES: f64 = 1000.0;
const SEGMENT_BYTES: f64 = 1_073_741_824.0;
/// The generated disk retains this much traffic, and is 80% full at its daily peak.
const RETENTION: usize = 6 * HOUR;

/// The shape of healthy traffic.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Profile {
    /// A sine wave of ±60% with 15% of noise.
    Smooth,
    /// The same wave with 50% of noise, a random drift, and an outlier in 1% of the samples.
    Noisy,
    /// Ten times more traffic from 08:00 to 18:00, with 15% of noise.
    Office,
}

const PROFILES: [Profile; 3] = [Profile::Smooth, Profile::Noisy, Profile::Office];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    /// Traffic falls to a tenth.
    Drop,
    /// Each produce takes 200 ms longer.
    Latency,
    /// Another program writes at a rate that would take the free space in this many samples.
    Leak(usize),
}

#[derive(Clone, Copy)]
struct Point {
    rate: f64,
    latency_ms: f64,
    free_bytes: f64,
}

fn normal(random: &mut StdRng) -> f64 {
    (-2.0 * (1.0 - random.random::<f64>()).ln()).sqrt() * (TAU * random.random::<f64>()).cos()
}

/// Generates three days, starting at a random time of day with retention in its steady state.
fn generate(profile: Profile, random: &mut StdRng) -> Vec<Point> {
    let phase = random.random_range(0..DAY);
    let mut drift = 0.0;
    let noise = if profile == Profile::Noisy { 0.5 } else { 0.15 };
    let mut point = |step: usize| {
        let time = ((step + phase) % DAY) as f64 / DAY as f64;
        let mut load = match profile {
            Profile::Office if (8.0..18.0).contains(&(time * 24.0)) => 1.6,
            Profile::Office => 0.16,
            _ => 1.0 + 0.6 * (TAU * time).sin(),
        };
        let mut outlier = 1.0;
        if profile == Profile::Noisy {
            drift = 0.995 * drift + 0.02 * normal(random);
            load *= drift.exp();
            outlier = if random.random_bool(0.01) { 30.0 } else { 1.0 };
        }
        let rate = 5000.0 * load * (noise * normal(random)).exp() / outlier;
        Point {
            rate,
            latency_ms: (5.0 + 10.0 * load) * (noise * normal(random)).exp() * outlier,
            free_bytes: 0.0,
        }
    };
    let mut points: Vec<Point> = (0..RETENTION + 3 * DAY).map(&mut point).collect();
    let written = points.iter().scan(0.0, |sum, point| {
        *sum += point.rate * RECORD_BYTES * STEP_S as f64;
        Some(*sum)
    });
    let written: Vec<f64> = written.collect();
    let used =
        |step: usize| written[step + RETENTION] - (written[step] / SEGMENT_BYTES).floor() * SEGMENT_BYTES;
    let capacity = (0..3 * DAY).map(used).fold(0.0, f64::max) / 0.8;
    points.drain(..RETENTION);
    points.iter_mut().enumerate().for_each(|(step, point)| point.free_bytes = capacity - used(step));
    points
}

/// The history that a broker would report: one sample per step, and one per five minutes.
struct Histories {
    recent: Vec<HistorySample>,
    long: Vec<HistorySample>,
}

impl Histories {
    fn of(points: &[Point]) -> Self {
        let sum = |points: &[Point]| HistorySample {
            interval_ms: (points.len() * STEP_S * 1000) as u64,
            free_bytes: whole(points[points.len() - 1].free_bytes),
            records: whole(points.iter().map(|point| point.rate * STEP_S as f64).sum()),
            produces: points.len() as u64,
            produce_us: whole(points.iter().map(|point| point.latency_ms * 1000.0).sum()),
            ..HistorySample::default()
        };
        Self {
            recent: points.chunks(1).map(sum).collect(),
            long: points.as_chunks::<LONG_STEP>().0.iter().map(|points| sum(points)).collect(),
        }
    }

    /// Whether the traffic, latency and disk detectors fire after `now` steps.
    fn alarms(&self, now: usize) -> [bool; 3] {
        let window = |samples: &[HistorySample], step: usize, count: usize| -> Vec<HistorySample> {
            let age = |index: usize| ((now - (index + 1) * step) * STEP_S * 1000) as u64;
            ((now / step).saturating_sub(count)..now / step)
                .map(|index| HistorySample { age_ms: age(index), ..samples[index] })
                .collect()
        };
        let recent = window(&self.recent, 1, 360);
        let long = window(&self.long, LONG_STEP, 300);
        let rates: Vec<f64> = recent.iter().map(record_rate).collect();
        let yesterday = same_time_yesterday(&long).map(record_rate).reduce(f64::min);
        [
            traffic_drop(&rates, yesterday).is_some(),
            latency_rise(&recent, &long).is_some(),
            disk_forecast(&recent, &long, self.recent[now - 1].free_bytes).is_some(),
        ]
    }
}

/// Checks once a minute, and counts the alarms that begin on the first day and on the two later days, for each detector.
fn false_alarms(points: &[Point]) -> [[usize; 3]; 2] {
    let histories = Histories::of(points);
    let mut counts = [[0; 3]; 2];
    let mut before = [false; 3];
    for now in (MINUTE..points.len()).step_by(MINUTE) {
        let alarms = histories.alarms(now);
        for detector in 0..3 {
            counts[usize::from(now > DAY)][detector] += usize::from(alarms[detector] && !before[detector]);
        }
        before = alarms;
    }
    counts
}

/// Injects a fault at `onset`. Returns the seconds until its detector fires, or `None` if it has not fired after five
/// minutes, or for a leak, by the time that the disk is full.
fn delay(points: &[Point], fault: Fault, onset: usize) -> Option<usize> {
    let (detector, limit) = match fault {
        Fault::Drop => (0, 5 * MINUTE),
        Fault::Latency => (1, 5 * MINUTE),
        Fault::Leak(steps) => (2, (2 * steps).min(points.len() - onset)),
    };
    let free_bytes = points[onset].free_bytes;
    let mut points = points[..onset + limit].to_vec();
    for (step, point) in points[onset..].iter_mut().enumerate() {
        match fault {
            Fault::Drop => point.rate /= 10.0,
            Fault::Latency => point.latency_ms += 200.0,
            Fault::Leak(steps) => point.free_bytes -= free_bytes * (step + 1) as f64 / steps as f64,
        }
    }
    let histories = Histories::of(&points);
    let checks = (1..=limit).step_by(if limit > HOUR { MINUTE } else { 1 });
    let mut checks = checks.take_while(|steps| points[onset + steps - 1].free_bytes > 0.0);
    checks.find(|steps| histories.alarms(onset + steps)[detector]).map(|steps| steps * STEP_S)
}

const FAULTS: [Fault; 4] = [Fault::Drop, Fault::Latency, Fault::Leak(5 * MINUTE), Fault::Leak(6 * HOUR)];

/// Returns the false alarms, and for each of `FAULTS` the delay of each run.
fn measure(profile: Profile, seeds: u64) -> ([[usize; 3]; 2], [Vec<Option<usize>>; 4]) {
    let mut alarms = [[0; 3]; 2];
    let mut delays = [const { Vec::new() }; 4];
    for seed in 0..seeds {
        let mut random = StdRng::seed_from_u64(seed);
        let points = generate(profile, &mut random);
        let counts = false_alarms(&points);
        alarms
            .as_flattened_mut()
            .iter_mut()
            .zip(counts.as_flattened())
            .for_each(|(sum, count)| *sum += count);
        let onset = random.random_range(DAY + HOUR..2 * DAY + HOUR);
        delays.iter_mut().zip(FAULTS).for_each(|(delays, fault)| delays.push(delay(&points, fault, onset)));
    }
    (alarms, delays)
}

#[test]
fn faults_are_detected_and_a_daily_cycle_is_not() {
    for profile in PROFILES {
        let ([_, later_days], [drop, latency, fast_leak, slow_leak]) = measure(profile, 1);
        assert_eq!(later_days[..2], [0, 0], "{profile:?}");
        for delay in [drop[0], latency[0], fast_leak[0]] {
            assert!(delay.is_some_and(|seconds| seconds <= 60), "{profile:?}: {delay:?}");
        }
        assert!(slow_leak[0].is_some(), "{profile:?}");
    }
}

#[test]
#[ignore = "prints the figures for the runbook"]
fn figures() {
    const SEEDS: u64 = 30;
    for profile in PROFILES {
        let ([first_day, later_days], delays) = measure(profile, SEEDS);
        println!(
            "{profile:?}: false alarms [drop, latency, disk] in {SEEDS} first days {first_day:?}, in {} later days {later_days:?}",
            2 * SEEDS
        );
        for (fault, delays) in FAULTS.iter().zip(delays) {
            let found: Vec<f64> = delays.iter().flatten().map(|seconds| *seconds as f64).collect();
            let [middle, worst] = [50, 100]
                .map(|percent| percentile(found.iter().copied(), percent).expect("detected at least once"));
            println!("  {fault:?}: detected {} of {SEEDS}, median {middle} s, worst {worst} s", found.len());
        }
    }
}

#[test]
fn one_large_write_is_not_a_trend() {
    let series = |free: fn(u64) -> u64| -> Vec<HistorySample> {
        let sample = |step| HistorySample {
            age_ms: (8 - step) * 5000,
            interval_ms: 5000,
            free_bytes: free(step),
            ..Default::default()
        };
        (0..9).map(sample).collect()
    };
    assert_eq!(disk_forecast(&series(|step| if step < 6 { 9000 } else { 1000 }), &[], 1000), None);
    let forecast = disk_forecast(&series(|step| 9000 - 1000 * step), &[], 1000).unwrap();
    assert_eq!((forecast.remaining, forecast.bytes_per_second), (Duration::from_secs(5), 200.0));
}
