//! Runs the doctor's rules on reports that the hosting broker collects from all brokers.

use crate::{
    api::functions::UnexaminedPool,
    caller::{Caller, GATHER_TIMEOUT, off_thread},
    methods::{
        GET_BACKUP_CONDITION, GET_DISK_ACTIVITY, GET_HEALTH, GET_PROBES, GET_REPORT, LIST_ACLS,
        LIST_OPEN_TRANSACTIONS, LIST_TRANSACTIONS, READ_CLOCK, STATUS,
    },
    problem::{Problem, Result},
};
use cairn_doctor::{
    ClockOffset, CoordinatedTransaction, Coverage, Effect, Finding, PoolReport, ProbeCall, ProbePlan,
    Snapshot, diagnose,
};
use cairn_pool::Pool;
use cairn_proto::v1;
use futures_util::future::join_all;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};
use tokio::sync::Semaphore;

/// A diagnosis is reused for this long, so that many open consoles cost no more than one.
const FRESH: Duration = Duration::from_secs(3);
/// A page may show a diagnosis of this age while it requests a new one.
const RECENT: Duration = Duration::from_secs(15);
/// A pool that the caller may not read is requested this rarely, or the doctor would report the caller as `client-denied`.
const DENIAL_LIFETIME: Duration = Duration::from_secs(60);

/// The reason for which each pool was denied, and when.
type Denials = HashMap<String, (String, Duration)>;

/// The findings at one time.
#[derive(Debug)]
pub(crate) struct Diagnosis {
    pub(crate) time_ms: i64,
    pub(crate) findings: Vec<Finding>,
    pub(crate) effect: Option<Effect>,
    /// The brokers that sent no report.
    pub(crate) unexamined: Vec<u32>,
    pub(crate) unexamined_pools: Vec<UnexaminedPool>,
    /// Why the state of each of these links could not be read.
    pub(crate) unexamined_links: BTreeMap<String, String>,
    denials: Denials,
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
        let mut latest = self.shared.diagnoses.latest.lock();
        let now = self.backend.elapsed();
        latest.retain(|_, diagnosis| now < diagnosis.finished + RECENT);
        latest.get(&self.identity()).cloned()
    }

    /// Returns a current diagnosis. The caller must have checked the permission to describe the cluster.
    pub(crate) async fn diagnose(&self) -> Result<Arc<Diagnosis>> {
        let _permit = self.shared.diagnoses.collection.acquire().await.map_err(Problem::internal)?;
        let last = self.recent_diagnosis();
        let mut denials = last.as_ref().map(|last| last.denials.clone()).unwrap_or_default();
        if let Some(fresh) = last.filter(|last| self.backend.elapsed() < last.finished + FRESH) {
            return Ok(fresh);
        }
        let mut snapshot = self.collect().await?;
        let mut plan = ProbePlan::new(&snapshot, Coverage::AllPairs);
        while let Some(calls) = plan.next_round(&mut snapshot) {
            let calls: Vec<_> = calls.into_iter().map(|call| self.probe(call)).collect();
            plan.record(&mut snapshot, join_all(calls).await.into_iter().flatten().collect());
        }
        self.collect_pools(&mut snapshot, &mut denials).await;
        Box::pin(self.collect_links(&mut snapshot)).await;
        let acls = self.call(LIST_ACLS, v1::AclFilter::default()).await.unwrap_or_default();
        let examine = move || {
            snapshot.add_acls(acls);
            (diagnose(&snapshot), snapshot)
        };
        let (findings, snapshot) = off_thread(examine).await?;
        let registered = snapshot.registered().iter().map(|broker| broker.broker_id);
        let unexamined = registered.filter(|id| !snapshot.has_report(*id)).collect();
        let time_ms = self.backend.now_ms();
        let finished = self.backend.elapsed();
        let effect = snapshot.effect();
        let pools = snapshot.unexamined_pools.into_iter();
        let unexamined_pools = pools.map(|(pool, reason)| UnexaminedPool { pool, reason }).collect();
        let diagnosis = Arc::new(Diagnosis {
            time_ms,
            findings,
            effect,
            unexamined,
            unexamined_pools,
            unexamined_links: snapshot.unexamined_links,
            denials,
            finished,
        });
        self.shared.diagnoses.latest.lock().insert(self.identity(), Arc::clone(&diagnosis));
        Ok(diagnosis)
    }

    async fn collect(&self) -> Result<Snapshot> {
        let mut snapshot = Snapshot { time_ms: self.backend.now_ms(), ..Snapshot::default() };
        let brokers: Vec<u32> = self.backend.topology()?.brokers.into_keys().collect();
        let (statuses, reports, health, backups, disks, clocks, coordinated, open) = tokio::join!(
            self.gather(STATUS, brokers.iter().map(|id| (*id, v1::StatusRequest {})).collect()),
            join_all(brokers.iter().map(|id| self.broker_report(*id)).collect::<Vec<_>>()),
            self.call_all(GET_HEALTH, v1::HealthReportRequest {}),
            self.call_all(GET_BACKUP_CONDITION, v1::BackupHealthRequest {}),
            Box::pin(self.call_all(GET_DISK_ACTIVITY, v1::DiskActivityRequest {})),
            join_all(brokers.iter().map(|id| self.clock_offset(*id)).collect::<Vec<_>>()),
            self.call_all(LIST_TRANSACTIONS, v1::ListTransactionsRequest {}),
            self.call_all(LIST_OPEN_TRANSACTIONS, v1::ListOpenTransactionsRequest {}),
        );
        for (id, status) in statuses?.responses {
            let own = status.brokers.iter().find(|broker| broker.broker_id == id);
            snapshot.brokers.entry(id).or_default().status = own.cloned();
            snapshot.offer_view(status);
        }
        for (id, report) in brokers.iter().zip(reports) {
            if let Some(report) = report? {
                snapshot.brokers.entry(*id).or_default().report = Some(report);
            }
        }
        for (id, health) in health?.responses {
            snapshot.brokers.entry(id).or_default().health = Some(health);
        }
        for (id, backup) in backups?.responses {
            snapshot.brokers.entry(id).or_default().backup = Some(backup);
        }
        for (id, activity) in disks?.responses {
            snapshot.brokers.entry(id).or_default().disk_activity = Some(activity);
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

    async fn broker_report(&self, broker: u32) -> Result<Option<v1::BrokerReport>> {
        let mut gathered =
            self.gather(GET_REPORT, vec![(broker, v1::BrokerReportRequest::default())]).await?;
        Ok(gathered.responses.pop().map(|(_, report)| report))
    }

    async fn probe(&self, call: ProbeCall) -> Option<(u32, Vec<v1::PeerProbe>)> {
        tokio::time::sleep(call.delay).await;
        let request = v1::ProbesRequest { broker_ids: call.peers };
        let mut gathered = self.gather(GET_PROBES, vec![(call.broker, request)]).await.ok()?;
        gathered.responses.pop().map(|(_, response)| (call.broker, response.probes))
    }

    /// Adds the functions and tables. A failure affects only its pool.
    async fn collect_pools(&self, snapshot: &mut Snapshot, denials: &mut Denials) {
        let now = self.backend.elapsed();
        let now_ms = snapshot.broker_time_ms();
        denials.retain(|_, (_, denied)| now < *denied + DENIAL_LIFETIME);
        let mut names = snapshot.pools_to_read();
        names.retain(|name| !denials.contains_key(name));
        let summarize = move |pool: &Pool| PoolReport::of(pool, now_ms);
        let reads: Vec<_> = names.iter().map(|name| self.read_pool(name, None, summarize)).collect();
        for (result, name) in join_all(reads).await.into_iter().zip(names) {
            match result {
                Err(problem) if problem.rejects_caller() => drop(denials.insert(name, (problem.detail, now))),
                result => snapshot.add_pool(name, result.map_err(|problem| problem.detail)),
            }
        }
        for (name, (reason, _)) in &*denials {
            snapshot.add_pool(name.clone(), Err(reason.clone()));
        }
    }

    /// Adds the links. A failure affects only its link.
    async fn collect_links(&self, snapshot: &mut Snapshot) {
        let now_ms = snapshot.broker_time_ms();
        let linked = self.linked_topics().await.map_err(|problem| problem.detail);
        let names = snapshot.links_to_read(linked);
        let reads: Vec<_> = names.iter().map(|name| self.read_link(name, now_ms)).collect();
        for (view, name) in join_all(reads).await.into_iter().zip(names) {
            snapshot.add_link(name, view);
        }
    }

    async fn clock_offset(&self, broker: u32) -> Option<ClockOffset> {
        let started = self.backend.elapsed();
        let sent_ms = self.backend.now_ms();
        let clock =
            self.call_with(Some(broker), GATHER_TIMEOUT, READ_CLOCK, v1::ReadClockRequest {}).await.ok()?;
        let error_ms =
            i64::try_from(self.backend.elapsed().saturating_sub(started).as_millis()).ok()? / 2 + 1;
        Some(ClockOffset { offset_ms: clock.wall_ms.saturating_sub(sent_ms + error_ms), error_ms })
    }
}
