//! Runs the doctor's rules on reports that the hosting broker collects from all brokers.

use crate::{
    caller::{Caller, GATHER_TIMEOUT, off_thread},
    methods::{GET_HEALTH, LIST_OPEN_TRANSACTIONS, LIST_TRANSACTIONS, READ_CLOCK, REPORT, STATUS},
    problem::{Problem, Result},
};
use cairn_doctor::{
    ClockOffset, CoordinatedTransaction, Effect, Finding, Snapshot, diagnose, repeats_needed,
};
use cairn_proto::v1;
use futures_util::future::join_all;
use parking_lot::Mutex;
use std::{collections::HashMap, sync::Arc, time::Duration};
use tokio::sync::Semaphore;

/// A diagnosis is reused for this long, so that many open consoles cost no more than one.
const FRESH: Duration = Duration::from_secs(3);
/// A page may show a diagnosis of this age while it requests a new one.
const RECENT: Duration = Duration::from_secs(15);

/// The findings at one time.
#[derive(Debug)]
pub(crate) struct Diagnosis {
    pub(crate) time_ms: i64,
    pub(crate) findings: Vec<Finding>,
    pub(crate) effect: Option<Effect>,
    /// The brokers that sent no report.
    pub(crate) unexamined: Vec<u32>,
    finished: Duration,
}

/// A principal and the groups in its token.
type Identity = (String, Vec<String>);

/// The recent diagnoses. Reports depend on permissions, so each identity has its own.
#[derive(Debug)]
pub(crate) struct Diagnoses {
    latest: Mutex<HashMap<Identity, Arc<Diagnosis>>>,
    /// Allows one collection at a time.
    collection: Semaphore,
}

impl Default for Diagnoses {
    fn default() -> Self {
        Self { latest: Mutex::default(), collection: Semaphore::new(1) }
    }
}

impl Caller {
    fn identity(&self) -> Identity {
        (self.backend.principal().to_owned(), self.backend.token_groups().to_vec())
    }

    /// Returns a recent diagnosis without waiting. The caller must have checked the permission to describe the cluster.
    pub(crate) fn recent_diagnosis(&self) -> Option<Arc<Diagnosis>> {
        let (mut latest, now) = (self.shared.diagnoses.latest.lock(), self.backend.elapsed());
        latest.retain(|_, diagnosis| now < diagnosis.finished + RECENT);
        latest.get(&self.identity()).cloned()
    }

    /// Returns a current diagnosis. The caller must have checked the permission to describe the cluster.
    pub(crate) async fn diagnose(&self) -> Result<Arc<Diagnosis>> {
        let _permit = self.shared.diagnoses.collection.acquire().await.map_err(Problem::internal)?;
        if let Some(fresh) =
            self.recent_diagnosis().filter(|last| self.backend.elapsed() < last.finished + FRESH)
        {
            return Ok(fresh);
        }
        let (mut earlier, mut repeats) = (Snapshot::default(), 0);
        let (snapshot, findings) = loop {
            let mut snapshot = self.collect().await?;
            snapshot.keep_better_probes(&earlier);
            let (needed, findings, snapshot) =
                off_thread(move || (repeats_needed(&snapshot), diagnose(&snapshot), snapshot)).await?;
            if repeats >= needed {
                break (snapshot, findings);
            }
            (earlier, repeats) = (snapshot, repeats + 1);
        };
        let has_report = |id: &u32| snapshot.brokers.get(id).is_some_and(|broker| broker.report.is_some());
        let registered = snapshot.registered().iter().map(|broker| broker.broker_id);
        let unexamined = registered.filter(|id| !has_report(id)).collect();
        let (time_ms, finished) = (self.backend.now_ms(), self.backend.elapsed());
        let diagnosis =
            Arc::new(Diagnosis { time_ms, findings, effect: snapshot.effect(), unexamined, finished });
        self.shared.diagnoses.latest.lock().insert(self.identity(), Arc::clone(&diagnosis));
        Ok(diagnosis)
    }

    async fn collect(&self) -> Result<Snapshot> {
        let mut snapshot = Snapshot { time_ms: self.backend.now_ms(), ..Snapshot::default() };
        let brokers: Vec<u32> = self.backend.topology()?.brokers.into_keys().collect();
        let (statuses, reports, health, clocks, coordinated, open) = tokio::join!(
            self.gather(STATUS, brokers.iter().map(|id| (*id, v1::StatusRequest {})).collect()),
            self.gather(REPORT, brokers.iter().map(|id| (*id, v1::BrokerReportRequest::default())).collect()),
            self.call_all(GET_HEALTH, v1::HealthReportRequest {}),
            join_all(brokers.iter().map(|id| self.clock_offset(*id)).collect::<Vec<_>>()),
            self.call_all(LIST_TRANSACTIONS, v1::ListTransactionsRequest {}),
            self.call_all(LIST_OPEN_TRANSACTIONS, v1::ListOpenTransactionsRequest {}),
        );
        for (id, status) in statuses?.responses {
            let own = status.brokers.iter().find(|broker| broker.broker_id == id);
            snapshot.brokers.entry(id).or_default().status = own.cloned();
            snapshot.offer_view(status);
        }
        for (id, report) in reports?.responses {
            snapshot.brokers.entry(id).or_default().report = Some(report);
        }
        for (id, health) in health?.responses {
            snapshot.brokers.entry(id).or_default().health = Some(health);
        }
        for (id, clock) in brokers.iter().zip(clocks) {
            snapshot.brokers.entry(*id).and_modify(|broker| broker.clock = clock);
        }
        // A caller that may not list transactions still gets the other findings.
        let coordinated = coordinated.into_iter().flat_map(|gathered| gathered.responses);
        let coordinated = coordinated.flat_map(|(_, list)| list.transactions);
        snapshot.transactions.extend(coordinated.filter_map(CoordinatedTransaction::if_open));
        let open = open.into_iter().flat_map(|gathered| gathered.responses);
        snapshot.partition_transactions.extend(open.flat_map(|(_, list)| list.transactions).map(Into::into));
        Ok(snapshot)
    }

    async fn clock_offset(&self, broker: u32) -> Option<ClockOffset> {
        let (started, sent_ms) = (self.backend.elapsed(), self.backend.now_ms());
        let clock =
            self.call_with(Some(broker), GATHER_TIMEOUT, READ_CLOCK, v1::ReadClockRequest {}).await.ok()?;
        let error_ms =
            i64::try_from(self.backend.elapsed().saturating_sub(started).as_millis()).ok()? / 2 + 1;
        Some(ClockOffset { offset_ms: clock.wall_ms.saturating_sub(sent_ms + error_ms), error_ms })
    }
}
