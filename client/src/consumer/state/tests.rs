//! Tests what a consumer requests, buffers and returns while partitions are paused.

use super::{AssignedPartition, Event, State};
use crate::{
    Isolation, OutOfRange, clock,
    consumer::{LogEnd, Position, ReadOptions},
    routing::RoutingTable,
};
use cairn_proto::{
    record::{Batch, BatchBuilder, BatchOptions},
    v1::{FetchRequest, FetchResponse, PartitionRouting, TopicRouting, WatchResponse},
};
use proptest::prelude::*;
use std::collections::BTreeMap;

const BROKER: u32 = 1;

/// Returns a batch of one record. All such batches have the same size.
fn batch(offset: i64) -> Batch {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(1_000, None, None, &[]).unwrap();
    let mut bytes = builder.finish().unwrap().to_vec();
    bytes[..8].copy_from_slice(&offset.to_be_bytes());
    Batch::parse(bytes.into()).unwrap()
}

/// A consumer, and a broker with endless partitions.
struct Fixture {
    state: State,
    /// The partition and the next offset of each subscription at the broker.
    subscriptions: BTreeMap<u32, (u32, i64)>,
    credit_bytes: i64,
    in_flight: Vec<(u32, i64)>,
    pushed: usize,
    positions: Vec<i64>,
}

impl Fixture {
    fn new(partitions: u32, buffer_batches: usize) -> Self {
        let routing = |partition| PartitionRouting { partition, leader: 1, ..PartitionRouting::default() };
        let routes = (0..partitions).map(routing).collect();
        let topics =
            vec![TopicRouting { name: "t".to_owned(), partitions: routes, ..TopicRouting::default() }];
        let mut table = RoutingTable::default();
        table.apply(WatchResponse { topics, ..WatchResponse::default() }, Some(1));
        let assigned = |number| AssignedPartition::new(table.topic("t").unwrap(), number, 0, LogEnd::UNKNOWN);
        let options = ReadOptions {
            buffer_bytes: buffer_batches * batch(0).total_bytes(),
            policy: OutOfRange::Error,
            isolation: Isolation::default(),
            rack: String::new(),
        };
        let mut state = State::new((0..partitions).map(assigned).collect(), options);
        state.begin_session(BROKER);
        Self {
            state,
            subscriptions: BTreeMap::new(),
            credit_bytes: 0,
            in_flight: Vec::new(),
            pushed: 0,
            positions: (0..partitions).map(|_| 0).collect(),
        }
    }

    /// Lets the broker handle the next request and use up its credit.
    fn send(&mut self) {
        let request = self.state.next_request(BROKER, clock::now());
        let FetchRequest { subscribe, unsubscribe, add_credit_bytes } = request.unwrap_or_default();
        self.subscriptions.retain(|id, _| !unsubscribe.contains(id));
        self.subscriptions
            .extend(subscribe.iter().map(|new| (new.subscription_id, (new.partition, new.offset))));
        self.credit_bytes += add_credit_bytes.cast_signed();
        while self.credit_bytes > 0 && !self.subscriptions.is_empty() {
            for (id, (_, offset)) in &mut self.subscriptions {
                self.in_flight.push((*id, *offset));
                self.credit_bytes -= super::signed(batch(0).total_bytes());
                self.pushed += 1;
                *offset += 1;
            }
        }
    }

    fn receive(&mut self) {
        for (subscription_id, offset) in self.in_flight.drain(..) {
            let batches = vec![0; batch(offset).total_bytes()].into();
            let response = FetchResponse { subscription_id, batches, ..FetchResponse::default() };
            self.state.on_response(BROKER, &response, Ok(vec![batch(offset)]), clock::now());
        }
    }

    /// Takes one record, checks that it continues its partition, and returns the partition.
    fn take(&mut self) -> Option<usize> {
        let (index, event, _) = self.state.pop()?;
        let Event::Records { offsets, .. } = event else { panic!("{event:?}") };
        assert!(!self.state.is_paused(index));
        assert_eq!(offsets.0, self.positions[index]);
        self.positions[index] = offsets.1;
        Some(index)
    }

    fn read(&mut self) -> Option<usize> {
        self.send();
        self.receive();
        self.take()
    }

    fn pause(&mut self, index: usize) {
        self.state.pause(index, Position { offset: self.positions[index], last_epoch: -1 }, None);
    }

    fn buffered(&self) -> usize {
        self.state.buffered_bytes() / batch(0).total_bytes()
    }
}

#[test]
fn pauses_fetch_no_record_twice() {
    let mut fixture = Fixture::new(1, 16);
    for _ in 0..100 {
        assert_eq!(fixture.read(), Some(0));
        // The pushes that this causes arrive during the pause.
        fixture.send();
        fixture.pause(0);
        assert_eq!(fixture.read(), None);
        fixture.state.resume(0);
    }
    assert_eq!(fixture.pushed, 100 + fixture.buffered());
}

#[test]
fn paused_partitions_neither_starve_others_nor_exceed_the_limit() {
    let mut fixture = Fixture::new(40, 16);
    for paused in 0..39 {
        fixture.pause(paused);
        for _ in 0..50 {
            assert!(fixture.read().is_some_and(|index| index > paused));
            assert!(fixture.state.buffer.kept_bytes() <= 32 * batch(0).total_bytes());
        }
    }
}

proptest! {
    #[test]
    fn records_stay_in_order_through_any_pauses(
        steps in prop::collection::vec((0..5, 0..4_usize), 0..200),
        buffer_batches in 1..8_usize,
    ) {
        let mut fixture = Fixture::new(4, buffer_batches);
        for (step, index) in steps {
            match step {
                0 => fixture.send(),
                1 => fixture.receive(),
                2 => fixture.pause(index),
                3 => fixture.state.resume(index),
                _ => _ = fixture.take(),
            }
            prop_assert!(fixture.buffered() <= 3 * buffer_batches + 4);
        }
        (0..4).for_each(|index| fixture.state.resume(index));
        let before = fixture.positions.clone();
        for _ in 0..200 {
            fixture.read();
        }
        prop_assert!(before.iter().zip(&fixture.positions).all(|(before, after)| before < after));
    }
}
