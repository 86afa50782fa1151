//! The rules that use the brokers' observed health, or the text of a connection's error.

use super::*;

const FOREIGN: &str = "the TLS handshake failed: invalid peer certificate: UnknownIssuer";

impl Snapshot {
    pub(super) fn health(&mut self, id: u32) -> &mut v1::HealthReport {
        self.brokers.get_mut(&id).unwrap().health.get_or_insert_default()
    }
}

fn outage() -> v1::Availability {
    let topic =
        |name: &str| v1::TopicOutage { topic: name.into(), unwritable: vec![0, 1], unreadable: vec![1] };
    let outages = ["__consumer_offsets", "a", "b", "c", "d"].map(topic).into();
    v1::Availability { is_stale: true, unreachable_brokers: vec![2, 3], partitions: 12, outages }
}

#[test]
fn impact_without_a_quorum_ignores_the_metadata() {
    for (observed, start) in [
        (
            Some(outage()),
            "writes fail in 10 of 12 partitions, and reads in 5 (affected: a, b, c, 1 more topic, consumer groups); ",
        ),
        (None, "writes fail wherever"),
    ] {
        let findings = check(&["broker-down 2", "broker-down 3"], |cluster| {
            [2, 3].into_iter().for_each(|id| cluster.kill(id));
            cluster.lack(Some(1), &[2], 12);
            cluster.lose_quorum();
            cluster.health(1).availability = observed;
        });
        assert!(findings[0].impact.starts_with(start), "{findings:?}");
    }
}

#[test]
fn waiting_brokers_are_not_said_to_keep_working() {
    let findings = check(&["quorum-lost"], |cluster| {
        cluster.lose_quorum();
        cluster.view.as_mut().unwrap().is_waiting = true;
    });
    assert!(findings[0].impact.starts_with("reads and writes fail"), "{findings:?}");
}

#[test]
fn isolated_broker_does_not_decide_the_effect() {
    let mut cluster = healthy();
    assert_eq!(cluster.effect(), None);
    cluster.health(2).availability = Some(v1::Availability::default());
    cluster.health(3).availability = Some(outage());
    assert_eq!(cluster.effect(), Some(crate::Effect::default()));
}

#[test]
fn certificate_errors_blame_the_one_broker_that_differs() {
    for links in [&[(1, 3), (2, 3)][..], &[(3, 1), (3, 2)], &[(1, 3), (2, 3), (3, 1), (3, 2)]] {
        check(&["certificate-rejected 3"], |cluster| {
            cluster.cut(&[(1, 3), (2, 3), (3, 1), (3, 2)]);
            links.iter().for_each(|(from, to)| cluster.probe(*from, *to).error = FOREIGN.into());
        });
    }
}

#[test]
fn rejected_connection_is_not_an_unreachable_address() {
    for (error, expected) in [
        (FOREIGN.to_owned().into(), "certificate-rejected 2"),
        (crate::AddressError::new(v1::FailureCause::ConnectionMemory, "full"), "connections-exhausted 2"),
    ] {
        check(&[expected], |cluster| {
            cluster.hide(2);
            cluster.errors.insert("host2:9095".into(), error.clone());
        });
    }
}

fn rejection(
    cause: v1::FailureCause,
    reason: &str,
    seconds: u32,
    seconds_since_last: u32,
) -> v1::ClientProblem {
    let rejected = Some(reason.to_owned());
    v1::ClientProblem {
        client: "a client at 192.0.2.1".into(),
        seconds,
        seconds_since_last,
        rejected,
        cause: cause.into(),
        ..Default::default()
    }
}

#[test]
fn exhausted_connections_remain_a_warning_after_the_burst() {
    for (seconds_since_last, severity) in
        [(0, Severity::Critical), (15, Severity::Warning), (500, Severity::Warning)]
    {
        let findings = check(&["connections-exhausted 2"], |cluster| {
            let problem = rejection(v1::FailureCause::ConnectionLimit, "full", 30, seconds_since_last);
            cluster.health(2).clients.push(problem);
        });
        assert_eq!(findings[0].severity, severity);
        assert!(findings[0].evidence[0].starts_with("a client at 192.0.2.1 had the most"), "{findings:?}");
    }
}

#[test]
fn outdated_client_is_reported_once_however_often_it_tried() {
    let reason = "Produce version 2 is too old";
    for (seconds, seconds_since_last) in [(0, 500), (30, 0)] {
        let findings = check(&["client-rejected"], |cluster| {
            cluster.health(2).clients.push(rejection(
                v1::FailureCause::OldRecordFormat,
                reason,
                seconds,
                seconds_since_last,
            ));
        });
        assert_eq!(findings[0].summary, "a client at 192.0.2.1 is too old");
        assert!(findings[0].evidence[0].ends_with(reason), "{findings:?}");
    }
}

#[test]
fn command_grants_every_denied_name_once() {
    let denial = |name: &str| {
        let denied = Some(v1::DeniedOperation {
            operation: "read".into(),
            resource_type: "topic".into(),
            resource_name: name.into(),
            is_explicit: false,
        });
        v1::ClientProblem { client: "User:app".into(), seconds: 5, denied, ..Default::default() }
    };
    let findings = check(&["client-denied"], |cluster| {
        IDS.into_iter().for_each(|id| cluster.health(id).clients.extend(["a", "b"].map(denial)));
    });
    let allow = "cairn acl allow User:app --operation read";
    assert_eq!(findings[0].command, format!("{allow} --topic=a && {allow} --topic=b"));
}

#[test]
fn placement_command_covers_every_topic() {
    let findings = check(&["single-replica"], |cluster| {
        for id in IDS {
            cluster.report(id).topics.extend((0..12).map(|number| v1::TopicReport {
                name: format!("t{number}"),
                partitions: if number == 11 { 2 } else { 1 },
                single_replica_partitions: 1,
                ..Default::default()
            }));
        }
    });
    let Finding { advice, command, .. } = &findings[0];
    assert_eq!(command.matches("cairn topic reassign").count(), 11, "{command}");
    assert!(command.ends_with(" && cairn topic describe t11"), "{command}");
    assert!(advice.contains("cairn doctor --fix") && advice.contains("skips 1 topic"), "{advice}");
}

#[test]
fn voters_are_added_only_if_three_brokers_can_vote() {
    let keep = |cluster: &mut Snapshot, count| {
        cluster.view.as_mut().unwrap().quorum.as_mut().unwrap().voters.truncate(count)
    };
    let findings = check(&["too-few-voters 1 2"], |cluster| keep(cluster, 2));
    assert_eq!(findings[0].command, "cairn cluster add-voter 3");
    check(&[], |cluster| {
        keep(cluster, 1);
        cluster.view.as_mut().unwrap().brokers[2].draining = true;
    });
}

#[test]
fn slow_and_departed_consumers_are_not_called_stalled() {
    let presence = v1::GroupPresence { name: "g".into(), ..Default::default() };
    check(&["consumer-slow"], |cluster| cluster.lag(|lag| lag.consumed = Some(10_000)));
    check(&[], |cluster| cluster.lag(|lag| lag.consumed = Some(55_000)));
    check(&["consumer-slow"], |cluster| {
        cluster.lag(|lag| lag.stalled_ms = 50_000);
        cluster.health(2).groups =
            vec![v1::GroupPresence { queued_partitions: vec!["orders/0".into()], ..presence.clone() }];
    });
    for (last_member_age_ms, expected) in
        [(Some(40_000), &["consumer-gone"][..]), (Some(10_000), &[]), (Some(90_000_000), &[]), (None, &[])]
    {
        check(expected, |cluster| {
            cluster.lag(|_| {});
            cluster.report(2).groups[0].members = 0;
            cluster.health(2).groups = vec![v1::GroupPresence { last_member_age_ms, ..presence.clone() }];
        });
    }
}

#[test]
fn group_of_a_redrive_is_not_reported_as_abandoned() {
    let findings = check(&["retention-risk"], |cluster| {
        let name = cairn_pool::redrive_group("default", "f", "orders");
        cluster.lag(|lag| lag.oldest_unread_age_ms = Some(3_000_000));
        cluster.report(2).groups[0].members = 0;
        cluster.report(2).groups[0].name.clone_from(&name);
        cluster.health(2).groups =
            vec![v1::GroupPresence { name, last_member_age_ms: Some(40_000), ..Default::default() }];
    });
    assert_eq!(findings[0].advice, "Run `cairn function redrive`, or raise the topic's retention.");
    assert!(findings[0].evidence.iter().any(|line| line.contains("the group is internal")));
}

#[test]
fn denial_must_repeat_and_its_command_grants_only_one_name() {
    let deny = |seconds, seconds_since_last, name: &str| {
        let denied = Some(v1::DeniedOperation {
            operation: "read".into(),
            resource_type: "group".into(),
            resource_name: name.into(),
            is_explicit: false,
        });
        let problem = v1::ClientProblem {
            client: "User:app".into(),
            seconds,
            seconds_since_last,
            denied,
            ..Default::default()
        };
        move |cluster: &mut Snapshot| {
            IDS.into_iter().for_each(|id| cluster.health(id).clients.push(problem.clone()))
        }
    };
    check(&[], deny(4, 0, "g"));
    check(&[], deny(30, 20, "g"));
    let command = |name| check(&["client-denied"], deny(5, 0, name)).remove(0).command;
    assert_eq!(command("-a; b"), "cairn acl allow User:app --operation read --group='-a; b'");
    assert_eq!(command("*"), "cairn acl list");
}

#[test]
fn unavailable_registry_is_critical_unless_its_topic_is_external() {
    for (external, severity) in [(false, Severity::Critical), (true, Severity::Info)] {
        let findings = check(&["registry-unavailable 2"], |cluster| {
            cluster.health(2).schema_registry =
                Some(v1::RegistryProblem { reason: "corrupt".into(), external });
        });
        assert_eq!((findings[0].severity, findings[0].evidence[0].as_str()), (severity, "corrupt"));
    }
}
