//! The cluster's status, health, voters and leaders.

use super::{functions::UnexaminedPool, present};
use crate::{
    caller::Caller,
    methods::{ADD_VOTER, ELECT_LEADERS, GET_AVAILABILITY, REMOVE_VOTER, STATUS},
    problem::{Problem, Result},
};
use axum::{Json, extract::Path, http::StatusCode};
use cairn_doctor::{Effect, Severity, summarize, worst};
use cairn_proto::v1;
use serde::Serialize;
use utoipa::ToSchema;

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Cluster {
    cluster_id: String,
    /// Null while the quorum has no leader.
    controller: Option<u32>,
    voters: Vec<u32>,
    feature_level: u32,
    brokers: usize,
    topics: u64,
    partitions: u64,
    offline_partitions: u64,
    /// Partitions with reduced fault tolerance.
    degraded_partitions: u64,
    /// Partitions that are being reassigned.
    moving_partitions: u64,
    /// Partitions in which writes with acks=all fail now.
    unwritable_partitions: u64,
    /// Partitions without a leader that responds.
    unreadable_partitions: u64,
    /// The broker reaches no quorum, so only the unwritable and unreadable partitions are current.
    stale: bool,
}

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Health {
    /// `ok`, `warning` or `critical`.
    status: &'static str,
    /// When the brokers were examined: at most a few seconds ago.
    time_ms: i64,
    /// The root causes, the most important first.
    findings: Vec<Finding>,
    /// The brokers that sent no report, so that most rules could not examine them.
    unexamined_brokers: Vec<u32>,
    /// The pools of functions whose topics could not be read.
    unexamined_pools: Vec<UnexaminedPool>,
    /// The links whose state topic could not be read.
    unexamined_links: Vec<UnexaminedLink>,
}

#[derive(Debug, Serialize, ToSchema)]
struct UnexaminedLink {
    link: String,
    reason: String,
}

#[derive(Debug, Serialize, ToSchema)]
struct Finding {
    /// A stable name, which docs/operate/runbook.md explains.
    id: &'static str,
    /// `info`, `warning` or `critical`.
    severity: &'static str,
    summary: String,
    brokers: Vec<u32>,
    topic: Option<String>,
    group: Option<String>,
    evidence: Vec<String>,
    impact: String,
    advice: String,
    command: String,
}

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Election {
    topic: String,
    partition: u32,
    leader: Option<u32>,
    /// Why the preferred replica does not lead.
    problem: Option<String>,
}

impl From<cairn_doctor::Finding> for Finding {
    fn from(finding: cairn_doctor::Finding) -> Self {
        let cairn_doctor::Finding {
            id,
            severity,
            summary,
            brokers,
            topic,
            group,
            evidence,
            impact,
            advice,
            command,
            ..
        } = finding;
        Self {
            id: id.name(),
            severity: severity.name(),
            summary,
            brokers,
            topic,
            group,
            evidence,
            impact,
            advice,
            command,
        }
    }
}

pub(crate) fn voters(status: &v1::StatusResponse) -> Vec<u32> {
    status.quorum.iter().flat_map(|quorum| &quorum.voters).map(|voter| voter.broker_id).collect()
}

impl Caller {
    /// Returns which reads and writes fail, in the topics that the caller may see.
    pub(crate) async fn availability(&self) -> Result<v1::Availability> {
        self.call(GET_AVAILABILITY, v1::AvailabilityRequest {}).await
    }

    /// Returns the hosting broker's view of the cluster. Fails unless the caller may describe the cluster.
    pub(crate) async fn status(&self) -> Result<v1::StatusResponse> {
        require_describe(self.call(STATUS, v1::StatusRequest {}).await?)
    }
}

/// Rejects the reduced status that a caller gets without the permission to describe the cluster.
pub(super) fn require_describe(status: v1::StatusResponse) -> Result<v1::StatusResponse> {
    match status.denial() {
        Some(denial) => Err(Problem::forbidden(denial)),
        None => Ok(status),
    }
}

/// Describe the cluster
#[utoipa::path(get, path = "/cluster", responses((status = 200, description = "The cluster.", body = Cluster)))]
pub(super) async fn describe_cluster(caller: Caller) -> Result<Json<Cluster>> {
    let (status, availability) = tokio::try_join!(caller.status(), caller.availability())?;
    let Effect { unwritable_partitions, unreadable_partitions, stale, .. } = Effect::of(&availability);
    Ok(Json(Cluster {
        unwritable_partitions,
        unreadable_partitions,
        stale,
        controller: present(status.controller),
        voters: voters(&status),
        feature_level: status.feature_level,
        brokers: status.brokers.len(),
        topics: status.topics,
        partitions: status.partitions,
        offline_partitions: status.partitions_without_leader,
        degraded_partitions: status.degraded_partitions,
        moving_partitions: status.moving_partitions,
        cluster_id: status.cluster_id,
    }))
}

/// Diagnose the cluster
#[utoipa::path(get, path = "/cluster/health",
    responses((status = 200, description = "The doctor's findings, also for an unhealthy cluster.", body = Health)))]
pub(super) async fn check_health(caller: Caller) -> Result<Json<Health>> {
    caller.status().await?;
    let diagnosis = caller.diagnose().await?;
    let links = diagnosis.unexamined_links.clone().into_iter();
    Ok(Json(Health {
        status: worst(&diagnosis.findings).map_or("ok", Severity::name),
        time_ms: diagnosis.time_ms,
        findings: summarize(&diagnosis.findings).into_iter().map(Into::into).collect(),
        unexamined_brokers: diagnosis.unexamined.clone(),
        unexamined_pools: diagnosis.unexamined_pools.clone(),
        unexamined_links: links.map(|(link, reason)| UnexaminedLink { link, reason }).collect(),
    }))
}

/// Add a voter to the metadata quorum
#[utoipa::path(put, path = "/cluster/voters/{broker}", responses((status = 204, description = "The broker is a voter.")))]
pub(super) async fn add_voter(caller: Caller, Path(broker_id): Path<u32>) -> Result<StatusCode> {
    caller.require_broker(broker_id)?;
    caller.call_controller(ADD_VOTER, v1::AddVoterRequest { broker_id }).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Remove a voter from the metadata quorum
#[utoipa::path(delete, path = "/cluster/voters/{broker}", responses((status = 204, description = "The broker is no voter.")))]
pub(super) async fn remove_voter(caller: Caller, Path(broker_id): Path<u32>) -> Result<StatusCode> {
    caller.call_controller(REMOVE_VOTER, v1::RemoveVoterRequest { broker_id }).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Return leadership to the preferred replicas
#[utoipa::path(post, path = "/cluster/elections",
    responses((status = 200, description = "The partitions that had another leader.", body = Vec<Election>)))]
pub(super) async fn elect_preferred_leaders(caller: Caller) -> Result<Json<Vec<Election>>> {
    let election = |outcome: v1::ElectionOutcome| Election {
        problem: Problem::check(outcome.error, &outcome.message).err().map(|problem| problem.detail),
        topic: outcome.topic,
        partition: outcome.partition,
        leader: present(outcome.leader),
    };
    let outcomes = caller.call(ELECT_LEADERS, v1::ElectLeadersRequest::default()).await?.outcomes;
    Ok(Json(outcomes.into_iter().map(election).collect()))
}
