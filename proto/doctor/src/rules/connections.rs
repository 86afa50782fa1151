//! Names the cause of a failed connection to a running process: a certificate, a limit, or a pause.
//!
//! A rejected certificate has no code, so the rules match on the text of rustls's error.

use super::partitions::impact_of;
use crate::{
    finding::{Finding, FindingId, Severity},
    snapshot::{AddressError, Snapshot},
};
use cairn_proto::v1::{BrokerStatus, ClientProblem, FailureCause};
use cairn_values::format;

pub(super) const RESUME_ADVICE: &str = "Its process exists, so do not start another. If it is paused, resume it (`kill -CONT PID`, `docker unpause`). \
    If its log shows a startup or a recovery, wait. Otherwise check its host for swapping or a hung disk, and restart it.";
const WAIT_COMMAND: &str = "cairn cluster health --wait 1m";
/// A broker counts as exhausted for this long after it last reached a limit on connections.
const EXHAUSTED_SECONDS: u32 = 10;

/// How rustls starts the error for a certificate that it rejects.
const INVALID_CERTIFICATE: &str = "invalid peer certificate";
/// The texts with which rustls continues that error, and the fault that they indicate.
const CERTIFICATE_FAULTS: [([&str; 2], &str); 3] = [
    (["UnknownIssuer", "BadSignature"], "is from another authority"),
    (["not valid for name", "NotValidForName"], "is for another host"),
    (["expired", "Expired"], "has expired"),
];

/// What is wrong with the certificate that the other side presented.
fn certificate_fault(error: &str) -> Option<&'static str> {
    let (_, detail) = error.split_once(INVALID_CERTIFICATE)?;
    let known =
        CERTIFICATE_FAULTS.into_iter().find(|(texts, _)| texts.iter().any(|text| detail.contains(text)));
    Some(known.map_or("is not valid", |(_, fault)| fault))
}

fn server_certificate(broker: &str, error: &AddressError) -> Option<Finding> {
    let summary = format!("the certificate of {broker} {}", certificate_fault(&error.message)?);
    Some(
        Finding::new(FindingId::CertificateRejected, summary)
            .impact("clients with the same address and CA file cannot connect to it")
            .remedy(
                "Check the doctor's --ca-file. If that is right, give the broker a certificate from that authority that names its advertised host. It loads new files within 10 s. `cairn security renew` renews generated certificates that have expired.",
                WAIT_COMMAND,
            ),
    )
}

/// Returns what a broker did to the limit behind `cause`, and the settings that raise that limit.
fn reached_limit(cause: FailureCause) -> Option<(&'static str, &'static str)> {
    match cause {
        FailureCause::ConnectionMemory => {
            Some(("used up its memory for connections", "connection-memory-bytes-max"))
        }
        FailureCause::ConnectionLimit => {
            Some(("reached its connection limit", "connections-max and limit of open files"))
        }
        _ => None,
    }
}

fn limit(broker: &str, cause: FailureCause) -> Option<Finding> {
    let (state, remedy) = reached_limit(cause)?;
    Some(
        Finding::new(FindingId::ConnectionsExhausted, format!("{broker} has {state}"))
            .impact("it runs and replicates, but rejects new client connections")
            .remedy(
                format!("Stop the client that holds too many connections; `ss -tn` on the broker's host lists them. If they are intended, restart the broker with a higher {remedy}."),
                WAIT_COMMAND,
            ),
    )
}

/// Whether the broker reached a limit on connections. The problem's client is then the address that had the most.
pub(super) fn is_exhaustion(problem: &ClientProblem) -> bool {
    reached_limit(problem.cause()).is_some()
}

/// Reports the limit that the broker itself remembers. It covers a burst that has ended, and a doctor on the broker's own host.
fn remembered_limit(snapshot: &Snapshot, id: u32) -> Option<Finding> {
    let health = snapshot.brokers.get(&id)?.health.as_ref()?;
    let mut problems: Vec<&ClientProblem> =
        health.clients.iter().filter(|found| is_exhaustion(found)).collect();
    problems.sort_by_key(|found| found.seconds_since_last);
    let latest = problems.first()?;
    let age = |found: &ClientProblem| format::duration(u64::from(found.seconds_since_last.max(1)) * 1000);
    let finding = if latest.seconds_since_last < EXHAUSTED_SECONDS {
        limit(&format!("broker {id}"), latest.cause())?
    } else {
        let (state, remedy) = reached_limit(latest.cause())?;
        Finding::new(FindingId::ConnectionsExhausted, format!("broker {id} {state} {} ago", age(latest)))
            .severity(Severity::Warning)
            .impact("it rejected new client connections at that time")
            .remedy(
                format!("Limit the client with the quota connections_max. If its connections are intended, restart the broker with a higher {remedy}. The warning ends after ten minutes."),
                "cairn quota list",
            )
    };
    let lines =
        problems.iter().map(|found| format!("{} had the most connections {} ago", found.client, age(found)));
    Some(finding.brokers([id]).evidence(lines))
}

/// The one finding of a snapshot without any status.
pub(super) fn no_response(snapshot: &Snapshot) -> Finding {
    let has_error = |cause| snapshot.errors.values().any(|error| error.cause == cause);
    let specific = snapshot.errors.iter().find_map(|(address, error)| {
        let broker = format!("the broker at {address}");
        server_certificate(&broker, error).or_else(|| limit(&broker, error.cause))
    });
    let (id, summary, advice) = if has_error(FailureCause::WaitingForQuorum)
        || has_error(FailureCause::ClusterForming)
    {
        (
            FindingId::QuorumLost,
            "the brokers that run are waiting for the metadata quorum",
            "Start the voters that the evidence names.",
        )
    } else if has_error(FailureCause::NoResponse) {
        (
            FindingId::ClusterUnreachable,
            "no broker responds: a process is paused, blocked or still starting",
            RESUME_ADVICE,
        )
    } else {
        (
            FindingId::ClusterUnreachable,
            "no broker responds",
            "Start the brokers, or check --broker and the network. A broker that has just started may still be recovering.",
        )
    };
    let general = Finding::new(id, summary)
        .impact("clients that use these addresses can neither produce nor consume")
        .remedy(advice, WAIT_COMMAND);
    specific
        .unwrap_or(general)
        .evidence(snapshot.errors.iter().map(|(address, error)| format!("{address}: {error}")))
}

/// Whether the broker's host accepts connections that its process does not serve.
pub(super) fn is_paused(snapshot: &Snapshot, broker: &BrokerStatus) -> bool {
    match snapshot.errors.get(&broker.grpc_address) {
        Some(error) => error.cause == FailureCause::NoResponse,
        // A probe that cannot connect fails sooner, with another error.
        None => {
            snapshot.probes_to(broker.broker_id).any(|(_, probe)| probe.cause() == FailureCause::NoResponse)
        }
    }
}

/// Applies `rule` to the doctor's own failure to reach a broker.
fn from_here(
    snapshot: &Snapshot,
    broker: &BrokerStatus,
    rule: fn(&str, &AddressError) -> Option<Finding>,
) -> Option<Finding> {
    let id = broker.broker_id;
    let address = &broker.grpc_address;
    let error = snapshot.errors.get(address)?;
    Some(
        rule(&format!("broker {id}"), error)?
            .brokers([id])
            .evidence([format!("from here to {address}: {error}")]),
    )
}

pub(super) fn exhausted(snapshot: &Snapshot) -> Vec<Finding> {
    let finding = |broker: &BrokerStatus| {
        from_here(snapshot, broker, |name, error| limit(name, error.cause))
            .or_else(|| remembered_limit(snapshot, broker.broker_id))
    };
    snapshot.registered().iter().filter_map(finding).collect()
}

pub(super) fn rejected_certificates(snapshot: &Snapshot) -> Vec<Finding> {
    let finding = |broker: &BrokerStatus| {
        // Only a warning, because clients may trust other authorities than the doctor.
        internal_certificate(snapshot, broker.broker_id)
            .or_else(|| Some(from_here(snapshot, broker, server_certificate)?.severity(Severity::Warning)))
    };
    snapshot.registered().iter().filter_map(finding).collect()
}

/// Blames a broker whose certificate all peers reject, or that alone rejects the certificates of all of its peers.
fn internal_certificate(snapshot: &Snapshot, id: u32) -> Option<Finding> {
    let inbound: Vec<_> = snapshot.probes_to(id).collect();
    let outbound: Vec<_> = snapshot.probes().filter(|(from, _)| *from == id).collect();
    let [presented, received] = [&inbound, &outbound].map(|links| {
        let faults: Option<Vec<_>> = links.iter().map(|(_, probe)| certificate_fault(&probe.error)).collect();
        faults?.pop()
    });
    let do_others_connect = snapshot.probes().any(|(_, probe)| probe.error.is_empty());
    let (summary, links) = match (presented, received) {
        (Some(fault), _) => (format!("the internal certificate of broker {id} {fault}"), inbound),
        (None, Some(_)) if do_others_connect && outbound.len() > 1 => {
            (format!("broker {id} does not trust the certificates of the other brokers"), outbound)
        }
        _ => return None,
    };
    let evidence =
        links.iter().map(|(from, probe)| format!("from broker {from} to {}: {}", probe.address, probe.error));
    Some(
        Finding::new(FindingId::CertificateRejected, summary)
            .brokers([id])
            .evidence(evidence)
            .impact(format!("it cannot open new connections with the other brokers; {}", impact_of(snapshot, &[id])))
            .remedy(
                "Give it the same internal CA file as the other brokers, and a certificate from that authority. Each run of `cairn security init` creates new authorities; `cairn security renew` keeps them.",
                WAIT_COMMAND,
            ),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::{
        CertificateError,
        pki_types::{ServerName, UnixTime},
    };
    use std::time::Duration;

    #[test]
    fn certificate_errors_of_rustls_are_recognized() {
        let time = UnixTime::since_unix_epoch(Duration::ZERO);
        let expected = ServerName::try_from("broker").unwrap();
        for (problem, fault) in [
            (CertificateError::UnknownIssuer, "is from another authority"),
            (CertificateError::BadSignature, "is from another authority"),
            (CertificateError::NotValidForName, "is for another host"),
            (
                CertificateError::NotValidForNameContext { expected, presented: Vec::new() },
                "is for another host",
            ),
            (CertificateError::Expired, "has expired"),
            (CertificateError::ExpiredContext { time, not_after: time }, "has expired"),
            (CertificateError::Revoked, "is not valid"),
        ] {
            let error = rustls::Error::InvalidCertificate(problem).to_string();
            assert_eq!(certificate_fault(&error), Some(fault), "{error}");
        }
        assert_eq!(certificate_fault(&rustls::Error::DecryptError.to_string()), None);
    }
}
