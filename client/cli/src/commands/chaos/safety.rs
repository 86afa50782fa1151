//! Decides whether a cluster is safe to disturb: it is healthy, and its quorum and each of its topics can spare a broker.

use crate::{
    commands::cluster::health,
    support::{
        exit::Exit,
        failure::Failure,
        global_args::GlobalArgs,
        session,
        table::{counted, printable},
    },
};
use cairn_checker::stopwatch::Stopwatch;
use cairn_client::{AdminError, ClusterStatus, TopicDescription};
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const NO_SPARE: &str = "add --allow-downtime to accept an outage";

/// Returns the status of a cluster that is safe to disturb. Fails if it is not after `wait`.
pub(super) async fn wait_until_safe(
    global: &GlobalArgs,
    allow_downtime: bool,
    wait: Duration,
) -> Result<ClusterStatus, Failure> {
    let clock = Stopwatch::start();
    loop {
        match check(global, allow_downtime).await {
            Err(failure) if failure.exit != Exit::Usage && clock.elapsed() < wait => {}
            checked => return checked,
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn check(global: &GlobalArgs, allow_downtime: bool) -> Result<ClusterStatus, Failure> {
    let not_safe = |reason: String| {
        Failure::failed(format!("the cluster is not safe to disturb: {}", printable(&reason)))
    };
    // The topics take longest, so they come first and the status is fresh when the fault starts.
    let topic = if allow_downtime { None } else { first_topic_without_spare(global).await? };
    let status = health::check(global).await?;
    if let Some(problem) = health::first_problem(&status).or_else(|| change_in_progress(&status)) {
        return Err(not_safe(problem).advise("find the cause with: cairn doctor"));
    }
    match quorum_without_spare(&status).filter(|_| !allow_downtime).or(topic) {
        Some(reason) => Err(not_safe(reason).advise(NO_SPARE)),
        None => Ok(status),
    }
}

fn change_in_progress(status: &ClusterStatus) -> Option<String> {
    (status.moving_partitions > 0)
        .then(|| format!("it is reassigning {}", counted(status.moving_partitions, "partition")))
}

fn quorum_without_spare(status: &ClusterStatus) -> Option<String> {
    let voters = status.quorum.voters.len() as u64;
    (voters < 3).then(|| format!("a metadata quorum of {} cannot lose one", counted(voters, "voter")))
}

async fn first_topic_without_spare(global: &GlobalArgs) -> Result<Option<String>, Failure> {
    let admin = session::connect(global).await?.admin();
    for topic in admin.list_topics().await? {
        match admin.describe_topic(&topic.name).await.map(|topic| topic_without_spare(&topic)) {
            Ok(None) | Err(AdminError::UnknownTopic { .. }) => {}
            found => return Ok(found?),
        }
    }
    Ok(None)
}

fn topic_without_spare(topic: &TopicDescription) -> Option<String> {
    let setting = topic.configs.iter().find(|entry| entry.name == "min.insync.replicas");
    let minimum: usize = setting.and_then(|entry| entry.value.parse().ok()).unwrap_or(1);
    let partition = topic.partitions.iter().find(|partition| partition.replicas.len() <= minimum.max(1))?;
    Some(format!(
        "{}/{} needs all of its replicas ({}) for min.insync.replicas",
        topic.summary.name,
        partition.partition,
        partition.replicas.len()
    ))
}
