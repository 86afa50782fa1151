//! Tests of credit, returns and renewals.

use super::*;
use crate::clock;

const TIMEOUT: Duration = Duration::from_secs(30);

/// A member with partition 1 on broker 1, and partition 2 on broker 2.
struct Member {
    state: State,
    links: Vec<LinkId>,
    now: Instant,
}

impl Member {
    fn new() -> Self {
        let now = clock::now();
        let mut state = State::new(8, now);
        state.assigned.insert("t".into(), vec![1, 2]);
        let links = state.route(|_, partition| Some(partition)).into_iter().map(|(id, _)| id).collect();
        Self { state, links, now }
    }

    fn request(&mut self, link: usize) -> v1::ReceiveRequest {
        match self.state.poll_request(self.links[link], Waker::noop()) {
            Poll::Ready(request) => request.unwrap(),
            Poll::Pending => v1::ReceiveRequest::default(),
        }
    }

    fn credits(&mut self) -> [u32; 2] {
        [0, 1].map(|link| self.request(link).add_credit)
    }

    fn acknowledgements(&mut self, link: usize) -> Vec<AcknowledgementType> {
        self.request(link).acknowledgements.iter().map(v1::Acknowledgement::r#type).collect()
    }

    fn deliver(&mut self, link: usize) {
        let records = vec![v1::QueueRecord { lock_ms: 3000, ..Default::default() }];
        self.respond(link, v1::ReceiveResponse { records, ..Default::default() });
    }

    fn respond(&mut self, link: usize, response: v1::ReceiveResponse) {
        self.state.on_response(self.links[link], response, self.now);
    }

    fn next(&mut self) -> Option<Delivery> {
        match self.state.poll_next(Waker::noop(), self.now) {
            Poll::Ready(next) => Some(next.unwrap().unwrap()),
            Poll::Pending => None,
        }
    }

    fn wait(&mut self, time: Duration) {
        self.now += time;
        self.state.tick(TIMEOUT, self.now);
    }
}

#[test]
fn slow_application_returns_unseen_records_and_then_prefers_their_broker() {
    let mut member = Member::new();
    assert_eq!(member.credits(), [0, 0], "credit needs demand");
    assert!(member.next().is_none());
    assert_eq!(member.credits(), [1, 1]);
    member.deliver(0);
    member.deliver(1);
    member.next().unwrap();
    member.wait(Duration::from_secs(1));
    assert_eq!(member.acknowledgements(0), [AcknowledgementType::Renew]);
    assert_eq!(member.acknowledgements(1), [AcknowledgementType::Return]);
    assert!(member.next().is_none());
    assert_eq!(member.credits(), [0, 1]);
    member.wait(WINDOW_PERIOD);
    assert!(member.next().is_none());
    assert_eq!(member.credits(), [1, 0], "the preferred broker had nothing");
}

#[test]
fn window_of_a_fast_application_grows_to_the_prefetch_limit() {
    let mut member = Member::new();
    let mut grants = Vec::new();
    for _ in 0..6 {
        while member.next().is_some() {}
        let [credit, _] = member.credits();
        (0..credit).for_each(|_| member.deliver(0));
        grants.push(credit);
    }
    assert_eq!((grants[0], grants.iter().max()), (1, Some(&8)), "{grants:?}");
}

#[test]
fn closing_returns_the_records_that_were_in_flight() {
    let mut member = Member::new();
    assert!(member.next().is_none());
    assert_eq!(member.credits(), [1, 1]);
    member.state.begin_closing(member.now);
    member.deliver(0);
    assert_eq!(member.acknowledgements(0), [AcknowledgementType::Return]);
    for link in [0, 1] {
        member.respond(link, v1::ReceiveResponse { credit_cleared: true, ..Default::default() });
        assert!(!member.state.is_drained());
    }
    member.respond(0, v1::ReceiveResponse { results: vec![Default::default()], ..Default::default() });
    assert!(member.state.is_drained());
}

#[test]
fn late_result_ends_the_stream_and_its_locks() {
    let mut member = Member::new();
    member.deliver(0);
    member.deliver(0);
    let [first, second] = [(); 2].map(|()| member.next().unwrap().lock);
    let accept = |member: &mut Member, lock| {
        member.state.acknowledge(lock, AcknowledgementType::Accept, None, member.now)
    };
    let mut result = accept(&mut member, first).unwrap();
    member.wait(TIMEOUT);
    assert_eq!(result.try_recv(), Err(oneshot::error::TryRecvError::Closed));
    assert_eq!(member.state.route(|_, partition| Some(partition)).len(), 1);
    assert!(accept(&mut member, second).is_none(), "the new stream does not own the old lock");
}
