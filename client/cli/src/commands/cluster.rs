//! `cairn cluster`: shows the cluster's brokers, disks and problems, and dispatches the other cluster subcommands.

mod balancer;
mod config;
pub(crate) mod declare_lost;
mod decommission;
mod degraded;
mod demote;
mod drain;
pub(crate) mod events;
mod feature_level;
pub(crate) mod health;
mod log_level;
mod rebalance;
pub(crate) mod recover;
mod remove;
mod restore;
pub(crate) mod up;
mod voters;

use crate::{
    commands::doctor::{self, Finding, Severity},
    support::{
        failure::Failure,
        session::Session,
        table::{self, Align, Table},
    },
};
use cairn_client::{BrokerStatus, ClusterStatus, DegradedPartition, Demotion, QuorumLoss};
use clap::Subcommand;
use degraded::degraded_text;
use serde_json::{Value, json};
use std::fmt::Write;

/// Subcommands of `cluster`.
#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Show the brokers, their disks, the quorum voters, and any problems with advice
    Status,
    /// Exit 0 if the quorum has a leader, all brokers are up and all replicas are in sync; otherwise print why and exit 1
    Health(health::HealthArgs),
    /// List what happened in the cluster and why
    Events(events::EventsArgs),
    /// Show the cluster-wide defaults of topic settings, or change them with --set and --reset
    Config(config::ConfigArgs),
    /// Show or change the log level of running brokers
    LogLevel(log_level::LogLevelArgs),
    /// Move replicas and leadership until the brokers' disk use and traffic are even
    Rebalance(rebalance::RebalanceArgs),
    /// Show the balancer's state and the recommended number of brokers, or turn continuous balancing on or off
    Balancer(balancer::BalancerArgs),
    /// Drain a broker, transfer its vote and remove it, which stops it; run it again to resume after an interruption
    Decommission {
        /// ID of the broker to decommission
        #[arg(value_name = "BROKER")]
        number: u32,
        /// Succeed if the broker never joined the cluster
        #[arg(long, env = "CAIRN_DECOMMISSION_IF_EXISTS")]
        if_exists: bool,
    },
    /// Move all replicas off a broker so that it can be removed
    Drain(drain::DrainArgs),
    /// Make a broker give up its leaderships and leave the ISRs that do not need it; it keeps replicating
    Demote(demote::DemoteArgs),
    /// Remove a permanently stopped broker; it must be drained and must not be a voter
    RemoveBroker {
        /// ID of the broker to remove
        #[arg(value_name = "BROKER")]
        number: u32,
    },
    /// Add a broker to the metadata quorum; three voters tolerate one failure, and five tolerate two
    AddVoter {
        /// ID of the broker to add as a voter
        #[arg(value_name = "BROKER")]
        number: u32,
    },
    /// Remove a broker from the metadata quorum; it keeps its partitions
    RemoveVoter {
        /// ID of the voter to remove
        #[arg(value_name = "BROKER")]
        number: u32,
    },
    /// Rebuild the metadata quorum from one stopped voter, after most voters lost their data; a dry run by default
    Recover(recover::RecoverArgs),
    /// Rebuild a lost cluster from the remote store into this empty one; run it again to resume after an interruption
    Restore(restore::RestoreArgs),
    /// Give up a data directory of a stopped broker, so that the broker copies its replicas again
    DeclareLost(declare_lost::DeclareLostArgs),
    /// Start a cluster on this machine, for development, until Ctrl-C
    Up(up::UpArgs),
}

/// Runs the subcommand.
pub(crate) async fn run(command: &ClusterCommand, session: &Session) -> Result<(), Failure> {
    match command {
        ClusterCommand::Status => status(session).await,
        ClusterCommand::Events(args) => events::run(args, session).await,
        ClusterCommand::Config(args) => config::run(args, session).await,
        ClusterCommand::LogLevel(args) => log_level::run(args, session).await,
        ClusterCommand::Rebalance(args) => rebalance::run(args, session).await,
        ClusterCommand::Balancer(args) => balancer::run(args, session).await,
        ClusterCommand::Decommission { number, if_exists } => {
            Box::pin(decommission::run(*number, *if_exists, session)).await
        }
        ClusterCommand::Restore(args) => restore::run(args, session).await,
        ClusterCommand::Drain(args) => drain::run(args, session).await,
        ClusterCommand::Demote(args) => demote::run(args, session).await,
        ClusterCommand::RemoveBroker { number } => remove::run(*number, session).await,
        ClusterCommand::AddVoter { number } => voters::change(*number, true, session).await,
        ClusterCommand::RemoveVoter { number } => voters::change(*number, false, session).await,
        // These run without a session, because no broker may be reachable yet.
        ClusterCommand::Up(_)
        | ClusterCommand::Health(_)
        | ClusterCommand::Recover(_)
        | ClusterCommand::DeclareLost(_) => Ok(()),
    }
}

/// Prints the status.
async fn status(session: &Session) -> Result<(), Failure> {
    let admin = session.client.admin();
    let collection = Box::pin(doctor::collect(&session.global, doctor::Coverage::Symptoms));
    let (status, snapshot) = tokio::join!(admin.cluster_status_and_level(), collection);
    let (status, level) = status?;
    let findings = doctor::summarize(&doctor::diagnose(&snapshot));
    let mut value = status_json(&status);
    if let Some(fields) = value.as_object_mut() {
        fields.insert("feature_level".into(), feature_level::json(&level));
        fields.insert("effect".into(), json!(snapshot.effect()));
        fields.insert("findings".into(), json!(findings));
    }
    session.output.print(&value, || {
        doctor::effect_text(&snapshot) + &status_text(&status, &feature_level::text(&level), &findings)
    })
}

fn status_json(status: &ClusterStatus) -> Value {
    json!({
        "cluster_id": status.cluster_id,
        "controller": status.controller,
        "metadata_index": status.metadata_index,
        "topics": status.topics,
        "partitions": status.partitions,
        "partitions_without_leader": status.partitions_without_leader,
        "partitions_under_min_isr": status.partitions_under_min_isr,
        "degraded_partitions": status.degraded_partitions,
        "degraded": status.degraded.iter().map(degraded_json).collect::<Vec<_>>(),
        "moving_partitions": status.moving_partitions,
        "quorum": voters::json(&status.quorum),
        "quorum_loss": status.quorum_loss.as_ref().map(loss_json),
        "problems": problems(status),
        "brokers": status.brokers.iter().map(|broker| broker_json(broker, status)).collect::<Vec<_>>(),
    })
}

fn loss_json(loss: &QuorumLoss) -> Value {
    json!({
        "silent_for_ms": loss.silent_for_ms,
        "silent_voters": loss.silent_voters,
        "reason": loss.reason,
        "advice": loss.advice,
    })
}

fn degraded_json(partition: &DegradedPartition) -> Value {
    json!({
        "topic": partition.topic,
        "partition": partition.partition,
        "reason": partition.reason,
        "advice": partition.advice,
    })
}

fn broker_json(broker: &BrokerStatus, status: &ClusterStatus) -> Value {
    let directories = broker.directories.iter().map(|directory| {
        json!({
            "directory_id": directory.directory_id,
            "path": directory.path,
            "healthy": directory.healthy,
            "problem": directory.problem,
            "free_bytes": directory.free_bytes,
            "log_bytes": directory.log_bytes,
        })
    });
    json!({
        "broker_id": broker.broker_id,
        "broker_epoch": broker.broker_epoch,
        "grpc_address": broker.grpc_address,
        "kafka_address": broker.kafka_address,
        "state": state(broker, status),
        "demotion": broker.demotion.map(|demotion| match demotion {
            Demotion::Slow => "slow",
            Demotion::Operator => "operator",
        }),
        "version": broker.version,
        "uptime_ms": broker.uptime_ms,
        "rack": broker.rack,
        "leads": broker.leads,
        "replicas": broker.replicas,
        "directories": directories.collect::<Vec<_>>(),
    })
}

fn state(broker: &BrokerStatus, status: &ClusterStatus) -> &'static str {
    // Without a quorum, an unresponsive broker cannot be fenced. A broker without an address was not queried.
    let is_silent = (status.quorum_loss.is_some() || status.controller.is_none())
        && broker.version.is_empty()
        && !broker.grpc_address.is_empty();
    match broker {
        BrokerStatus { fenced: true, .. } => "fenced",
        _ if is_silent => "silent",
        BrokerStatus { shutting_down: true, .. } => "leaving",
        BrokerStatus { draining: true, replicas: 0, .. } => "drained",
        BrokerStatus { draining: true, .. } => "draining",
        BrokerStatus { demotion: Some(_), .. } => "demoted",
        _ => "up",
    }
}

fn status_text(status: &ClusterStatus, level_line: &str, findings: &[Finding]) -> String {
    let controller =
        status.controller.map_or_else(|| "none".into(), |controller| format!("broker {controller}"));
    let current = |count: u64| status.controller.map_or_else(|| "unknown".into(), |_| count.to_string());
    let mut text = status.quorum_loss.as_ref().map(loss_text).unwrap_or_default();
    let _ = write!(
        text,
        "cluster {}   controller {controller}   metadata index {}\ntopics {}   partitions {}   without leader {}   \
         under min ISR {}\n{level_line}\n",
        table::printable(&status.cluster_id),
        status.metadata_index,
        status.topics,
        status.partitions,
        current(status.partitions_without_leader),
        current(status.partitions_under_min_isr)
    );
    text.push_str(&voters::text(&status.quorum, &voters::fenced(&status.brokers)));
    text.push('\n');
    text.push_str(&brokers_text(status));
    text.push('\n');
    text.push_str(&directories_text(&status.brokers));
    if status.moving_partitions > 0 {
        let _ = writeln!(text, "\npartitions being reassigned: {}", status.moving_partitions);
    }
    text.push_str(&degraded_text(status));
    let problems = problems(status);
    let has_warning = findings.iter().any(|finding| finding.severity > Severity::Info);
    if problems.is_empty() && status.degraded_partitions == 0 && status.quorum_loss.is_none() && !has_warning
    {
        text.push_str("\nno problems\n");
    }
    for problem in &problems {
        // Writing into a String cannot fail.
        let _ = writeln!(text, "\nproblem: {}", table::printable(problem));
    }
    if !findings.is_empty() {
        text.push_str("\nfindings (`cairn doctor` gives the evidence and advice):\n");
    }
    for finding in findings {
        let _ = writeln!(text, "  {}", doctor::headline(finding));
    }
    text
}

/// The problems that brokers reported, preceded by a missing quorum leader.
fn problems(status: &ClusterStatus) -> Vec<String> {
    health::missing_leader(status).into_iter().chain(status.problems.iter().cloned()).collect()
}

/// Describes a lost quorum. It is printed first, because the rest of the status may be stale.
fn loss_text(loss: &QuorumLoss) -> String {
    let [reason, advice] = [&loss.reason, &loss.advice].map(|text| table::printable(text));
    let ago = table::duration(loss.silent_for_ms);
    format!("problem: {reason}\n  {advice}\n\nThe status below is from {ago} ago and may be out of date.\n\n")
}

fn brokers_text(status: &ClusterStatus) -> String {
    let mut table = Table::new(&[
        ("BROKER", Align::Right),
        ("STATE", Align::Left),
        ("GRPC", Align::Left),
        ("KAFKA", Align::Left),
        ("RACK", Align::Left),
        ("LEADS", Align::Right),
        ("HOLDS", Align::Right),
        ("VERSION", Align::Left),
        ("UP", Align::Right),
    ]);
    let or_off = |address: &str| if address.is_empty() { "off".to_owned() } else { address.to_owned() };
    for broker in &status.brokers {
        table.row([
            broker.broker_id.to_string(),
            state(broker, status).into(),
            or_off(&broker.grpc_address),
            or_off(&broker.kafka_address),
            if broker.rack.is_empty() { "-".into() } else { broker.rack.clone() },
            broker.leads.to_string(),
            broker.replicas.to_string(),
            broker.version.clone(),
            if broker.version.is_empty() { "-".into() } else { table::duration(broker.uptime_ms) },
        ]);
    }
    table.render()
}

fn directories_text(brokers: &[BrokerStatus]) -> String {
    let mut table = Table::new(&[
        ("BROKER", Align::Right),
        ("DIRECTORY", Align::Left),
        ("LOGS", Align::Right),
        ("FREE", Align::Right),
        ("HEALTH", Align::Left),
    ]);
    for broker in brokers {
        for directory in &broker.directories {
            let health = match (directory.healthy, directory.problem.as_str()) {
                (true, "") if directory.free_bytes == 0 => "full",
                (true, "") => "ok",
                (false, "") => "failed",
                (_, problem) => problem,
            };
            // A broker reports 0 for a directory that it cannot examine.
            let is_measured = directory.healthy || directory.free_bytes > 0;
            table.row([
                broker.broker_id.to_string(),
                directory.path.clone(),
                table::bytes(directory.log_bytes),
                if is_measured { table::bytes(directory.free_bytes) } else { "-".into() },
                health.into(),
            ]);
        }
    }
    table.render()
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_client::DirectoryStatus;

    fn degraded(partition: u32) -> DegradedPartition {
        let reason = "broker 2 is away".into();
        let advice = "Start broker 2.".into();
        DegradedPartition { topic: "orders".into(), partition, reason, advice }
    }

    pub(super) fn sample() -> ClusterStatus {
        let directory = DirectoryStatus {
            directory_id: "d".into(),
            path: "/data".into(),
            healthy: false,
            problem: "sync failed: journal/0001.journal".into(),
            free_bytes: 1 << 30,
            log_bytes: 1 << 20,
        };
        let broker = BrokerStatus {
            broker_id: 1,
            broker_epoch: 9,
            grpc_address: "127.0.0.1:9095".into(),
            kafka_address: String::new(),
            fenced: false,
            shutting_down: true,
            draining: false,
            demotion: None,
            version: "0.1.0".into(),
            uptime_ms: 61_000,
            rack: "a".into(),
            leads: 2,
            replicas: 3,
            directories: vec![directory],
        };
        ClusterStatus {
            cluster_id: "c".into(),
            controller: Some(1),
            metadata_index: 12,
            brokers: vec![broker],
            topics: 2,
            partitions: 5,
            partitions_without_leader: 1,
            partitions_under_min_isr: 0,
            degraded_partitions: 2,
            degraded: [0, 1].map(degraded).into(),
            moving_partitions: 0,
            quorum: cairn_client::QuorumDescription::default(),
            quorum_loss: None,
            problems: vec!["a sync failed: replace the disk".into()],
        }
    }

    #[test]
    fn text_shows_state_disks_and_problems() {
        let text = status_text(&sample(), "", &[]);
        assert!(text.contains("controller broker 1"), "{text}");
        assert!(
            text.contains("1  leaving  127.0.0.1:9095  off    a         2      3  0.1.0    1m 1s\n"),
            "{text}"
        );
        assert!(text.contains("1.0 MiB  1.0 GiB  sync failed: journal/0001.journal\n"), "{text}");
        assert!(text.ends_with("\nproblem: a sync failed: replace the disk\n"), "{text}");
        assert!(
            text.contains(
                "\ndegraded: broker 2 is away\n  Start broker 2.\n  partitions: orders/0 orders/1\n"
            ),
            "{text}"
        );
        let healthy =
            ClusterStatus { problems: vec![], degraded: vec![], degraded_partitions: 0, ..sample() };
        assert!(status_text(&healthy, "", &[]).ends_with("no problems\n"));
    }

    #[test]
    fn lost_quorum_is_printed_first_and_status_is_not_healthy() {
        let loss = QuorumLoss {
            silent_for_ms: 31_000,
            silent_voters: vec![3, 4],
            reason: "no majority".into(),
            advice: "Start brokers 3, 4.".into(),
        };
        let status = ClusterStatus {
            quorum_loss: Some(loss),
            problems: vec![],
            degraded: vec![],
            degraded_partitions: 0,
            ..sample()
        };
        let text = status_text(&status, "", &[]);
        assert!(
            text.starts_with(
                "problem: no majority\n  Start brokers 3, 4.\n\nThe status below is from 31s ago"
            ),
            "{text}"
        );
        assert!(!text.contains("no problems"), "{text}");
        let mut status = status;
        status.brokers[0].version.clear();
        let value = status_json(&status);
        assert_eq!(value["quorum_loss"]["silent_voters"], json!([3, 4]));
        assert_eq!(value["brokers"][0]["state"], "silent");
        status.brokers[0].grpc_address.clear();
        assert_eq!(status_json(&status)["brokers"][0]["state"], "leaving", "it was not queried");
        assert!(
            status_text(&status, "", &[]).contains("1  leaving  off   off "),
            "{}",
            status_text(&status, "", &[])
        );
        assert_eq!(status_json(&sample())["quorum_loss"], Value::Null);
    }

    #[test]
    fn json_reports_broker_state_disks_and_partitions() {
        let value = status_json(&sample());
        assert_eq!(value["brokers"][0]["state"], "leaving");
        let mut broker = sample().brokers.remove(0);
        broker.shutting_down = false;
        broker.draining = true;
        assert_eq!(state(&broker, &sample()), "draining");
        broker.replicas = 0;
        assert_eq!(state(&broker, &sample()), "drained");
        assert_eq!(value["brokers"][0]["directories"][0]["healthy"], false);
        assert_eq!(value["partitions_without_leader"], 1);
    }
}
