//! Tests the window against a model broker. Under any mix of acknowledgements, rejections, losses and disconnects, the
//! log holds each batch at most once, in order and without gaps, and the reported results agree with the log.

use super::*;
use proptest::prelude::*;

const FIRST: Identity = Identity { producer_id: 7, epoch: 0, generation: 1 };

/// Returns a window whose producer the broker already knows.
fn window() -> Window<u32> {
    Window { is_known: true, ..Window::new(5, Some(FIRST)) }
}

#[test]
fn first_batch_is_sent_alone_until_appended() {
    let mut window = Window::new(5, Some(FIRST));
    window.admit(0, 1);
    window.sent(0);
    assert!(!window.has_room());
    assert!(window.on_rejection(0).is_some());
    assert!(window.renew(Identity { generation: 2, epoch: 1, ..FIRST }).is_some());
    window.admit(1, 1);
    window.sent(1);
    assert!(!window.has_room(), "a rejection does not show that the broker knows the producer");
    assert!(window.appended(1).is_some());
    for batch in 2..4_u32 {
        window.admit(batch, 1);
        window.sent(u64::from(batch));
    }
    assert!(window.has_room());
}

#[test]
fn sequences_wrap_to_zero() {
    assert_eq!(sequence_after(0, 3), 3);
    assert_eq!(sequence_after(i32::MAX, 1), 0);
    assert_eq!(sequence_after(i32::MAX - 1, 3), 1);
    assert_eq!(sequence_after(i32::MAX - 1, 1), i32::MAX);
}

#[test]
fn window_holds_at_most_five_batches() {
    let mut window = window();
    for batch in 0..5 {
        assert_eq!(window.admit(batch, 2), i32::try_from(batch).unwrap() * 2);
        window.sent(u64::from(batch));
    }
    assert!(!window.has_room());
    assert!(window.acknowledged(0).is_some());
    assert!(window.has_room());
    assert_eq!(window.admit(5, 2), 10);
}

#[test]
fn acknowledged_successors_of_oldest_batch_count_toward_limit() {
    let mut window = window();
    for batch in 0..3 {
        window.admit(batch, 1);
        window.sent(u64::from(batch));
    }
    window.mark_for_retry(0, true);
    assert!(window.acknowledged(1).is_some() && window.acknowledged(2).is_some());
    window.sent(10);
    for batch in 3..5 {
        window.admit(batch, 1);
        window.sent(u64::from(batch));
    }
    assert!(!window.has_room(), "the broker would forget batch 0");
    assert!(window.acknowledged(10).is_some());
    assert!(window.has_room());
}

#[test]
fn retry_waits_for_responses_to_later_batches() {
    let mut window = window();
    for batch in 0..3 {
        window.admit(batch, 1);
        window.sent(u64::from(batch));
    }
    assert!(window.mark_for_retry(0, false));
    assert!(window.next_to_send().is_none(), "1 and 2 are in flight");
    assert_eq!(window.out_of_order(1), OutOfOrder::Retry);
    assert_eq!(window.out_of_order(2), OutOfOrder::Retry);
    for (expected, request) in [(0, 10), (1, 11), (2, 12)] {
        assert_eq!(window.next_to_send().map(|entry| entry.batch), Some(expected));
        window.sent(request);
    }
    assert!(window.next_to_send().is_none());
}

#[test]
fn sequence_gap_renews_identity_and_fails_only_ambiguous_batches() {
    let mut window = window();
    for batch in 0..4 {
        window.admit(batch, 1);
        window.sent(u64::from(batch));
    }
    assert_eq!(window.on_rejection(0).map(|entry| entry.batch), Some(0));
    assert!(window.needs_renewal() && !window.has_room() && window.next_to_send().is_none());
    let second = Identity { generation: 2, epoch: 1, ..FIRST };
    assert!(window.renew(second).is_none(), "three are in flight");
    assert_eq!(window.out_of_order(1), OutOfOrder::Retry, "this window caused the gap");
    window.mark_for_retry(2, true);
    window.out_of_order(3);
    assert!(window.renew(FIRST).is_none(), "that identity is used up");
    let failed = window.renew(second);
    let renumbered: Vec<_> = window.entries().map(|entry| (entry.batch, entry.sequence)).collect();
    assert_eq!(failed.map(|failed| failed.into_iter().map(|entry| entry.batch).collect()), Some(vec![2]));
    assert_eq!(renumbered, [(1, 0), (3, 1)]);
    assert_eq!(window.admit_sequence_for_test(), 2);
}

#[test]
fn partially_rejected_batch_keeps_its_order_after_renewal() {
    let mut window = window();
    for batch in 0..3 {
        window.admit(batch, 4);
        window.sent(u64::from(batch));
    }
    for invalid in [&[][..], &[0, 1, 2, 3], &[2, 1], &[1, 1], &[4], &[-1]] {
        assert_eq!(window.on_partial_rejection(1, invalid), None, "{invalid:?}");
    }
    assert_eq!(window.on_partial_rejection(1, &[0, 3]), Some(&mut 1));
    assert_eq!(window.on_partial_rejection(1, &[0]), None, "that response was already handled");
    assert!(window.acknowledged(0).is_some());
    assert_eq!(window.out_of_order(2), OutOfOrder::Retry);
    let second = Identity { generation: 2, epoch: 1, ..FIRST };
    assert!(window.renew(second).is_some_and(|ambiguous| ambiguous.is_empty()));
    let renumbered: Vec<_> = window.entries().map(|entry| (entry.batch, entry.sequence)).collect();
    assert_eq!(renumbered, [(1, 0), (2, 2)]);
}

#[test]
fn sequence_gap_needs_no_renewal_without_idempotence() {
    let mut window: Window<u32> = Window::new(5, None);
    assert_eq!(window.admit(0, 1), -1);
    window.sent(0);
    assert!(window.on_rejection(0).is_some());
    assert!(!window.needs_renewal() && window.has_room());
}

impl Window<u32> {
    fn admit_sequence_for_test(&mut self) -> i32 {
        self.is_known = true;
        while let Some(entry) = self.next_to_send() {
            entry.sent = Some(u64::MAX);
        }
        self.admit(99, 1)
    }
}

/// The model broker: its log and its producer state.
#[derive(Default)]
struct Log {
    batches: Vec<u32>,
    identity: Option<(u64, i32)>,
    /// The last five: (sequence, batch).
    recent: Vec<(i32, u32)>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Reply {
    Appended,
    OutOfOrder,
    Fenced,
}

impl Log {
    fn produce(&mut self, generation: u64, sequence: i32, batch: u32) -> Reply {
        // An unknown producer may start at any sequence.
        let (current, next) = self.identity.unwrap_or((generation, sequence));
        if generation < current {
            return Reply::Fenced;
        }
        let next = if generation > current { 0 } else { next };
        if generation == current {
            if let Some((_, known)) = self.recent.iter().find(|(known, _)| *known == sequence) {
                assert_eq!(*known, batch, "one sequence, one batch");
                return Reply::Appended;
            }
        } else if sequence == 0 {
            self.recent.clear();
        }
        if sequence != next {
            return Reply::OutOfOrder;
        }
        self.batches.push(batch);
        self.identity = Some((generation, next + 1));
        self.recent.push((sequence, batch));
        if self.recent.len() > 5 {
            self.recent.remove(0);
        }
        Reply::Appended
    }
}

/// One step of a randomly generated schedule.
#[derive(Clone, Copy, Debug)]
enum Event {
    Admit,
    Send,
    /// The broker processes the next request and responds.
    Serve,
    /// The broker rejects the next request with a retryable error and appends nothing.
    RejectRetryable,
    /// The broker appends the batch or not, and reports an unknown outcome.
    OutcomeUnknown(bool),
    /// The broker rejects the next request permanently.
    RejectPermanently,
    /// The client reads the next response.
    Receive,
    /// The broker processes up to this many more requests, but the responses are lost.
    Disconnect(usize),
    /// The producer abandons the oldest batch.
    Abandon,
    Renew,
}

fn events(with_gaps: bool) -> impl Strategy<Value = Vec<Event>> {
    let event = prop_oneof![
        6 => Just(Event::Admit),
        8 => Just(Event::Send),
        8 => Just(Event::Serve),
        2 => Just(Event::RejectRetryable),
        2 => any::<bool>().prop_map(Event::OutcomeUnknown),
        1 => Just(if with_gaps { Event::RejectPermanently } else { Event::Serve }),
        10 => Just(Event::Receive),
        1 => (0_usize..6).prop_map(Event::Disconnect),
        1 => Just(if with_gaps { Event::Abandon } else { Event::Receive }),
        2 => Just(Event::Renew),
    ];
    proptest::collection::vec(event, 0..200)
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Response {
    Appended,
    Retryable,
    OutcomeUnknown,
    OutOfOrder,
    Fenced,
    Rejected,
}

#[derive(Clone, Copy, Debug)]
struct Request {
    id: u64,
    generation: u64,
    sequence: i32,
    batch: u32,
}

struct Model {
    window: Window<u32>,
    log: Log,
    requests: VecDeque<Request>,
    responses: VecDeque<(u64, Response)>,
    next_batch: u32,
    next_request: u64,
    generation: u64,
    acknowledged: Vec<u32>,
    not_appended: Vec<u32>,
    unknown: Vec<u32>,
}

impl Model {
    fn new() -> Self {
        Self {
            window: Window::new(5, Some(FIRST)),
            log: Log::default(),
            requests: VecDeque::new(),
            responses: VecDeque::new(),
            next_batch: 0,
            next_request: 0,
            generation: 1,
            acknowledged: Vec::new(),
            not_appended: Vec::new(),
            unknown: Vec::new(),
        }
    }

    fn record_abandoned(&mut self, entry: &Entry<u32>) {
        let list = if entry.may_be_appended() { &mut self.unknown } else { &mut self.not_appended };
        list.push(entry.batch);
    }

    fn send(&mut self) {
        let generation = self.window.identity().unwrap().generation;
        let Some(entry) = self.window.next_to_send() else { return };
        let request =
            Request { id: self.next_request, generation, sequence: entry.sequence, batch: entry.batch };
        self.next_request += 1;
        self.window.sent(request.id);
        self.requests.push_back(request);
    }

    fn serve(&mut self) {
        let Some(request) = self.requests.pop_front() else { return };
        let response = match self.log.produce(request.generation, request.sequence, request.batch) {
            Reply::Appended => Response::Appended,
            Reply::OutOfOrder => Response::OutOfOrder,
            Reply::Fenced => Response::Fenced,
        };
        self.responses.push_back((request.id, response));
    }

    fn receive(&mut self) {
        let Some((id, response)) = self.responses.pop_front() else { return };
        match response {
            Response::Appended => {
                if let Some(entry) = self.window.appended(id) {
                    self.acknowledged.push(entry.batch);
                }
            }
            Response::Retryable => drop(self.window.mark_for_retry(id, false)),
            Response::OutcomeUnknown => drop(self.window.mark_for_retry(id, true)),
            Response::OutOfOrder => drop(self.window.out_of_order(id)),
            Response::Fenced => drop(self.window.fenced(id)),
            Response::Rejected => {
                if let Some(mut entry) = self.window.on_rejection(id) {
                    // This attempt appended nothing; an earlier one may have.
                    entry.sent = None;
                    self.record_abandoned(&entry);
                }
            }
        }
    }

    fn renew(&mut self) {
        if self.window.needs_renewal() && !self.window.is_sending() {
            self.generation += 1;
            let identity = Identity { generation: self.generation, ..FIRST };
            for entry in self.window.renew(identity).unwrap_or_default() {
                self.record_abandoned(&entry);
            }
        }
    }

    fn step(&mut self, event: Event) {
        match event {
            Event::Admit if self.window.has_room() => {
                self.window.admit(self.next_batch, 1);
                self.next_batch += 1;
            }
            Event::Admit => {}
            Event::Send => self.send(),
            Event::Serve => self.serve(),
            Event::RejectRetryable => {
                if let Some(request) = self.requests.pop_front() {
                    self.responses.push_back((request.id, Response::Retryable));
                }
            }
            Event::OutcomeUnknown(append) => {
                if let Some(request) = self.requests.pop_front() {
                    if append {
                        self.log.produce(request.generation, request.sequence, request.batch);
                    }
                    self.responses.push_back((request.id, Response::OutcomeUnknown));
                }
            }
            Event::RejectPermanently => {
                if let Some(request) = self.requests.pop_front() {
                    self.responses.push_back((request.id, Response::Rejected));
                }
            }
            Event::Receive => self.receive(),
            Event::Disconnect(served) => {
                (0..served).for_each(|_| self.serve());
                self.requests.clear();
                self.responses.clear();
                self.window.disconnected();
            }
            Event::Abandon => {
                let mut first = true;
                for entry in self.window.abandon(|_| std::mem::take(&mut first)) {
                    self.record_abandoned(&entry);
                }
            }
            Event::Renew => self.renew(),
        }
    }

    /// Runs without faults until every batch has completed.
    fn drain(&mut self) {
        for _ in 0..100 {
            self.send();
            self.serve();
            self.receive();
            self.renew();
        }
        assert!(self.window.is_empty(), "nothing is stuck: {:?}", self.window);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn order_is_kept_without_gaps_or_duplicates(events in events(false)) {
        let mut model = Model::new();
        events.into_iter().for_each(|event| model.step(event));
        model.drain();
        let all: Vec<u32> = (0..model.next_batch).collect();
        prop_assert_eq!(&model.log.batches, &all, "each batch once, in order, none missing");
        let mut acknowledged = model.acknowledged.clone();
        acknowledged.sort_unstable();
        prop_assert_eq!(&acknowledged, &all);
        prop_assert!(model.unknown.is_empty() && model.not_appended.is_empty());
    }

    #[test]
    fn reported_results_agree_with_the_log(events in events(true)) {
        let mut model = Model::new();
        events.into_iter().for_each(|event| model.step(event));
        model.drain();
        let mut in_order = model.log.batches.clone();
        in_order.sort_unstable();
        in_order.dedup();
        prop_assert_eq!(&model.log.batches, &in_order, "in order, without duplicates");
        for batch in &model.acknowledged {
            prop_assert!(model.log.batches.contains(batch), "{} was acknowledged", batch);
        }
        for batch in &model.not_appended {
            prop_assert!(!model.log.batches.contains(batch), "{} was reported as not appended", batch);
        }
        for batch in 0..model.next_batch {
            let reported = [&model.acknowledged, &model.not_appended, &model.unknown];
            prop_assert_eq!(reported.iter().map(|list| list.iter().filter(|reported| **reported == batch).count()).sum::<usize>(), 1);
        }
    }
}
