//! A member of the share group. It accepts most jobs, and rejects, releases, delays, renews or abandons the others.

use super::{
    JOBS, Layout, SharedHistory,
    rpc::{Delivered, Fetch, Request, Response, Session},
};
use crate::simulator::transactions::Port;
use anyhow::Result;
use cairn_base::ids::{Offset, TopicPartition};
use cairn_coordinator::share::{
    ShareHeartbeat,
    delivery::{Ack, AckKind},
};
use std::time::Duration;

/// A worker whose heartbeat has failed sends the next one after this long.
const HEARTBEAT_RETRY: Duration = Duration::from_millis(500);

struct Worker {
    port: Port,
    layout: Layout,
    history: SharedHistory,
    member_id: String,
    epoch: i32,
    heartbeat_at: Duration,
    assigned: Vec<TopicPartition>,
    session: u64,
    is_detached: bool,
}

/// Runs one worker until the simulation ends.
pub(super) async fn run(port: Port, layout: Layout, history: SharedHistory, member_id: String) -> Result<()> {
    let epoch = 0;
    let heartbeat_at = Duration::ZERO;
    let assigned = Vec::new();
    let session = 0;
    let is_detached = true;
    let mut worker =
        Worker { port, layout, history, member_id, epoch, heartbeat_at, assigned, session, is_detached };
    loop {
        worker.run_session().await?;
        worker.pause_for_reset().await;
    }
}

impl Worker {
    /// Opens a session and works for a while. The locks of a detached session outlive it, like those of an HTTP worker.
    async fn run_session(&mut self) -> Result<()> {
        self.session = self.port.history().next_number();
        self.is_detached = self.port.chance(0.25);
        for _ in 0..self.port.pick(1..16) {
            self.heartbeat().await;
            if self.history.borrow().wants_empty_group {
                break;
            }
            self.work().await?;
        }
        // Otherwise the worker has crashed, and its locks expire.
        if !self.is_detached && self.port.chance(0.7) {
            for partition in self.layout.queues {
                Request::Close(self.session_in(partition)).send(&self.port).await;
            }
        }
        Ok(())
    }

    fn session_in(&self, partition: TopicPartition) -> Session {
        Session { partition, number: self.session, is_detached: self.is_detached }
    }

    /// Sends a heartbeat if one is due. After a failure the worker joins again, and keeps working meanwhile.
    async fn heartbeat(&mut self) {
        if self.port.now() < self.heartbeat_at {
            return;
        }
        let interval = match self.send_heartbeat(self.epoch).await {
            Response::Heartbeat(update) => {
                self.epoch = update.epoch;
                if let Some(assigned) = update.assigned {
                    self.assigned = assigned.into_iter().collect();
                }
                update.interval
            }
            _ => {
                self.epoch = 0;
                HEARTBEAT_RETRY
            }
        };
        self.heartbeat_at = self.port.now() + interval;
    }

    async fn send_heartbeat(&self, epoch: i32) -> Response {
        let topics = (epoch == 0).then(|| JOBS.map(String::from).into());
        let heartbeat =
            ShareHeartbeat { member_id: self.member_id.clone(), epoch, topics, ..Default::default() };
        Request::Heartbeat(heartbeat).send(&self.port).await
    }

    /// Leaves the group while the operator resets it.
    async fn pause_for_reset(&mut self) {
        if self.history.borrow().wants_empty_group {
            self.send_heartbeat(-1).await;
            self.epoch = 0;
            self.heartbeat_at = Duration::ZERO;
        }
        while self.history.borrow().wants_empty_group {
            self.port.sleep_ms(20..100).await;
        }
    }

    /// Fetches from one partition, and acknowledges what it gets.
    async fn work(&self) -> Result<()> {
        let port = &self.port;
        let Some(&partition) = self.assigned.iter().cycle().nth(usize::try_from(port.pick(0..2))?) else {
            port.sleep_ms(50..200).await;
            return Ok(());
        };
        let fetch = Fetch {
            session: self.session_in(partition),
            records_max: usize::try_from(port.pick(1..8))?,
            is_strict: port.chance(0.5),
            bytes_max: if port.chance(0.3) { 1 } else { 1 << 10 },
            wait: Duration::from_millis(port.pick(100..500)),
        };
        let Response::Delivered(delivered) = Request::Fetch(fetch).send(port).await else {
            port.sleep_ms(20..200).await;
            return Ok(());
        };
        self.history.borrow_mut().on_delivered(partition, &delivered)?;
        if !port.history().is_ending() && port.chance(0.15) {
            port.sleep_ms(200..900).await;
            if port.chance(0.5) {
                self.acknowledge(partition, &delivered, |_| Some(AckKind::Renew)).await?;
            }
            port.sleep_ms(0..900).await;
        }
        self.acknowledge(partition, &delivered, |offset| self.decide(offset)).await
    }

    /// Chooses a record's acknowledgement, or none. Some jobs fail on every worker.
    fn decide(&self, offset: Offset) -> Option<AckKind> {
        let is_ending = self.port.history().is_ending();
        Some(match self.port.pick(0..100) {
            _ if offset.get() % 17 == 5 => AckKind::Release(None),
            _ if is_ending => AckKind::Accept,
            0..3 => return None,
            3..6 => AckKind::Return,
            6..12 => AckKind::Reject,
            12..20 => AckKind::Release(None),
            20..26 => AckKind::Release(Some(Duration::from_millis(self.port.pick(0..2_000)))),
            _ => AckKind::Accept,
        })
    }

    /// Sends one request, in which neighbours with the same acknowledgement share a range.
    async fn acknowledge(
        &self,
        partition: TopicPartition,
        delivered: &Delivered,
        decide: impl Fn(Offset) -> Option<AckKind>,
    ) -> Result<()> {
        // Kafka's clients name no delivery, and native ones do.
        let names_delivery = self.is_detached || self.session.is_multiple_of(2);
        let mut acks: Vec<Ack> = Vec::new();
        for (offset, count) in delivered.records() {
            let (Some(kind), delivery_count) = (decide(offset), names_delivery.then_some(count)) else {
                continue;
            };
            match acks.last_mut() {
                Some(ack)
                    if (ack.last.advance(1), ack.kind, ack.delivery_count)
                        == (offset, kind, delivery_count) =>
                {
                    ack.last = offset;
                }
                _ => acks.push(Ack { first: offset, last: offset, kind, delivery_count }),
            }
        }
        let session = self.session_in(partition);
        let lock_set = names_delivery.then_some(delivered.lock_set);
        match (Request::Acknowledge { session, lock_set, acks }).send(&self.port).await {
            Response::Confirmed(confirmed) => self.history.borrow_mut().on_confirmed(partition, &confirmed),
            _ => Ok(()),
        }
    }
}
