//! Every parked request is completed once, in order.

use super::*;
use cairn_base::ids::LeaderEpoch;
use parking_lot::Mutex;
use std::sync::mpsc;

fn parked(end: i64) -> Parked {
    let produced = Produced {
        base_offset: Offset(end - 1),
        end_offset: Offset(end),
        append_time_ms: None,
        log_start: Offset::ZERO,
        leader_epoch: LeaderEpoch(0),
    };
    Parked { produced, done: Box::new(|_| {}) }
}

fn ends(waiters: &mut AckWaiters, high_watermark: i64) -> Vec<i64> {
    std::iter::from_fn(|| waiters.pop_committed(Offset(high_watermark)))
        .map(|parked| parked.produced.end_offset.get())
        .collect()
}

#[test]
fn acknowledgements_complete_in_end_offset_order() {
    let mut waiters = AckWaiters::default();
    for end in [3, 5, 9, 4, 9, 1] {
        waiters.push(Acks::All, parked(end));
    }
    waiters.push(Acks::Leader, parked(2));
    assert!(ends(&mut waiters, 0).is_empty());
    assert_eq!(ends(&mut waiters, 4), [1, 3, 4]);
    assert_eq!(ends(&mut waiters, 8), [5]);
    assert_eq!(waiters.len(), 3);
    assert!(waiters.pop_own(Offset(1)).is_none());
    assert_eq!(waiters.pop_own(Offset(2)).map(|parked| parked.produced.end_offset), Some(Offset(2)));
    assert_eq!(waiters.drain().count(), 2);
    assert_eq!(waiters.len(), 0);
}

#[derive(Default)]
struct WakeRecorder(Mutex<Vec<u64>>);

impl FetchWaker for WakeRecorder {
    fn wake(&self, token: u64) {
        self.0.lock().push(token);
    }
}

#[test]
fn fetch_is_woken_once_and_only_when_its_offset_is_readable() {
    let woken = Arc::new(WakeRecorder::default());
    let waker: Arc<dyn FetchWaker> = Arc::clone(&woken) as _;
    let mut waiters = FetchWaiters::default();
    for (offset, token) in [(5, 1), (6, 2), (5, 3), (7, 4), (5, 3)] {
        waiters.push(Offset(offset), Isolation::ReadUncommitted, &waker, token);
    }
    waiters.remove(&waker, 1);
    let mut wakes = Vec::new();
    waiters.take_readable(Offset(5), Offset::ZERO, &mut wakes);
    assert!(wakes.is_empty());
    waiters.take_readable(Offset(7), Offset::ZERO, &mut wakes);
    wakes.drain(..).for_each(Wake::wake);
    assert_eq!(*woken.0.lock(), [2, 3]);
    waiters.take_all(&mut wakes);
    waiters.take_all(&mut wakes);
    wakes.into_iter().for_each(Wake::wake);
    assert_eq!(*woken.0.lock(), [2, 3, 4]);
}

#[test]
fn responses_are_delivered_in_decision_order() {
    let outbox = Arc::new(Outbox::default());
    let delivered = Arc::new(Mutex::new(Vec::new()));
    let (release, wait) = mpsc::channel::<()>();
    let (started_tx, started_rx) = mpsc::channel();
    let respond = |number: i32, mut hook: Box<dyn FnMut() + Send>| {
        let delivered = Arc::clone(&delivered);
        let done: OnProduced = Box::new(move |_| {
            hook();
            delivered.lock().push(number);
        });
        outbox.push(Completion { done, result: Err(ProduceError::NotLeader) });
    };
    // The first callback blocks, and then adds another response itself.
    let reentrant = Arc::clone(&outbox);
    let delivered_clone = Arc::clone(&delivered);
    respond(
        1,
        Box::new(move || {
            started_tx.send(()).expect("the test is receiving");
            wait.recv().expect("the test releases the callback");
            let delivered = Arc::clone(&delivered_clone);
            let done: OnProduced = Box::new(move |_| delivered.lock().push(4));
            reentrant.push(Completion { done, result: Err(ProduceError::NotLeader) });
            reentrant.flush();
        }),
    );
    respond(2, Box::new(|| {}));
    let other = Arc::clone(&outbox);
    let flusher = std::thread::spawn(move || other.flush());
    started_rx.recv().expect("the first response is being delivered");
    respond(3, Box::new(|| {}));
    outbox.flush();
    assert!(delivered.lock().is_empty(), "nothing overtakes the first response");
    release.send(()).expect("the first callback is waiting");
    flusher.join().expect("the flush finishes");
    assert_eq!(*delivered.lock(), [1, 2, 3, 4]);
}
