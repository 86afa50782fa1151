//! Tests the rules on constructed snapshots: each cause is found, its symptoms are not, and near misses give no finding.

mod functions;
mod links;
mod observed;
mod queues;
mod saturation;
mod sealers;
mod tables;
mod tiering;

use super::*;
use crate::snapshot::{ClockOffset, CoordinatedTransaction, Observation, PartitionTransaction};
use cairn_proto::v1::{self, BrokerReport, BrokerStatus, HistorySample};

const IDS: [u32; 3] = [1, 2, 3];

fn report(id: u32) -> BrokerReport {
    let probe = |peer: u32| v1::PeerProbe {
        broker_id: peer,
        address: format!("host{peer}:9096"),
        round_trip_us: 300,
        ..Default::default()
    };
    let sample = |step: u64| HistorySample {
        age_ms: (119 - step) * 5000,
        interval_ms: 5000,
        free_bytes: 100 << 30,
        records: 5000,
        syncs: 100,
        sync_us: 200_000,
        produces: 100,
        produce_us: 500_000,
    };
    let topic = v1::TopicReport {
        name: "orders".into(),
        partitions: 3,
        local_replicas: 3,
        retention_ms: Some(3_600_000),
        traffic: vec![v1::PartitionTraffic { partition: id - 1, records: 60_000, bytes: 6_000_000 }],
        ..Default::default()
    };
    let settings = [
        ("broker-id", id.to_string()),
        ("election-timeout-ms", "1000".into()),
        ("async-threads", "2".into()),
        ("connection-memory-bytes-max", "1024".into()),
        ("state-memory-bytes-max", "1024".into()),
    ];
    BrokerReport {
        broker_id: id,
        uptime_ms: 600_000,
        settings: settings.into_iter().map(|(key, value)| (key.to_owned(), value)).collect(),
        disk: Some(v1::DiskReport { path: "/data".into(), free_bytes: 100 << 30, ..Default::default() }),
        probes: IDS.into_iter().filter(|peer| *peer != id).map(probe).collect(),
        recent_history: (0..120).map(sample).collect(),
        topics: vec![topic],
        traffic_window_ms: 30_000,
        ..Default::default()
    }
}

fn healthy() -> Snapshot {
    let status = |id: u32| BrokerStatus {
        broker_id: id,
        grpc_address: format!("host{id}:9095"),
        version: "1".into(),
        replicas: 3,
        ..Default::default()
    };
    let observation = |id| Observation {
        status: Some(status(id)),
        is_waiting: false,
        pending_restore: None,
        report: Some(report(id)),
        health: None,
        backup: None,
        disk_activity: None,
        clock: Some(ClockOffset { offset_ms: 90_000, error_ms: 1 }),
    };
    let voters = IDS.map(|broker_id| v1::Voter { broker_id, ..Default::default() }).into();
    let quorum = Some(v1::Quorum { voters, ..Default::default() });
    Snapshot {
        view: Some(v1::StatusResponse {
            controller: 1,
            brokers: IDS.map(status).into(),
            quorum,
            ..Default::default()
        }),
        brokers: IDS.map(|id| (id, observation(id))).into(),
        responders: IDS.map(|id| (status(id).grpc_address, id)).into(),
        ..Snapshot::default()
    }
}

impl Snapshot {
    fn report(&mut self, id: u32) -> &mut BrokerReport {
        self.brokers.get_mut(&id).unwrap().report.as_mut().unwrap()
    }

    fn each_report(&mut self, change: impl FnMut(&mut BrokerReport)) {
        self.brokers.values_mut().filter_map(|broker| broker.report.as_mut()).for_each(change);
    }

    fn probe(&mut self, from: u32, to: u32) -> &mut v1::PeerProbe {
        self.report(from).probes.iter_mut().find(|probe| probe.broker_id == to).unwrap()
    }

    fn cut(&mut self, links: &[(u32, u32)]) {
        links.iter().for_each(|(from, to)| self.probe(*from, *to).error = "timed out".into());
    }

    /// Changes the last eight samples.
    fn lately(&mut self, id: u32, change: impl FnMut(&mut HistorySample)) {
        self.report(id).recent_history.iter_mut().rev().take(8).for_each(change);
    }

    fn lack(&mut self, leader: Option<u32>, missing: &[u32], partitions: u64) {
        let shortage =
            v1::ReplicaShortage { leader, missing: missing.into(), partitions, ..Default::default() };
        self.each_report(|report| report.shortages.push(shortage.clone()));
    }

    fn fence(&mut self, id: u32) {
        self.view.as_mut().unwrap().brokers[id as usize - 1].fenced = true;
    }

    fn hide(&mut self, id: u32) {
        self.brokers.remove(&id);
        self.responders.retain(|_, responder| *responder != id);
        self.errors.insert(format!("host{id}:9095"), "refused".to_owned().into());
    }

    fn kill(&mut self, id: u32) {
        self.hide(id);
        self.each_report(|report| {
            report
                .probes
                .iter_mut()
                .filter(|probe| probe.broker_id == id)
                .for_each(|probe| probe.error = "refused".into())
        });
    }

    fn lose_quorum(&mut self) {
        let view = self.view.as_mut().unwrap();
        view.controller = -1;
        view.quorum_loss = Some(v1::QuorumLoss::default());
    }

    /// Adds a group with one member that has 100,000 unread records in a partition that received 60,000 recently.
    fn lag(&mut self, change: impl FnOnce(&mut v1::GroupPartitionReport)) {
        let mut lag = v1::GroupPartitionReport {
            topic: "orders".into(),
            high_watermark: 100_000,
            consumed: Some(0),
            ..Default::default()
        };
        change(&mut lag);
        self.report(2).groups.push(v1::GroupReport {
            name: "g".into(),
            members: 1,
            lagging: vec![lag],
            ..Default::default()
        });
    }
}

/// Asserts all findings after `change`, each as its id followed by its brokers.
#[track_caller]
fn check(expected: &[&str], change: impl FnOnce(&mut Snapshot)) -> Vec<Finding> {
    let mut snapshot = healthy();
    change(&mut snapshot);
    let findings = diagnose(&snapshot);
    let describe = |finding: &Finding| {
        finding.brokers.iter().fold(finding.id.name().to_owned(), |text, id| format!("{text} {id}"))
    };
    assert_eq!(findings.iter().map(describe).collect::<Vec<_>>(), expected, "{findings:#?}");
    let is_complete = |finding: &Finding| {
        !(finding.evidence.is_empty() || finding.impact.is_empty() || finding.command.is_empty())
    };
    assert!(findings.iter().all(is_complete), "{findings:#?}");
    findings
}

#[test]
fn healthy_cluster_has_no_finding() {
    check(&[], |_| {});
    check(&[], |cluster| cluster.brokers.values_mut().for_each(|broker| broker.report = None));
}

#[test]
fn dead_broker_is_one_finding_with_its_effects_as_impact() {
    let findings = check(&["broker-down 3"], |cluster| {
        cluster.kill(3);
        cluster.fence(3);
        cluster.lack(Some(1), &[3], 3000);
        cluster.lack(None, &[3], 2);
        [1, 2].into_iter().for_each(|id| cluster.lately(id, |sample| sample.records = 0));
    });
    assert_eq!(
        findings[0].impact,
        "2 partitions without a leader; 3000 partitions available with fewer replicas"
    );
    check(&["broker-down 3"], |cluster| cluster.kill(3));
    check(&["cluster-unreachable"], |cluster| {
        IDS.into_iter().for_each(|id| cluster.hide(id));
        cluster.view = None;
    });
}

#[test]
fn lost_quorum_is_a_finding_only_if_dead_voters_do_not_explain_it() {
    for has_reports in [true, false] {
        let findings = check(&["broker-down 2", "broker-down 3"], |cluster| {
            [2, 3].into_iter().for_each(|id| cluster.kill(id));
            cluster.lose_quorum();
            cluster.brokers.get_mut(&1).unwrap().report.take_if(|_| !has_reports);
        });
        assert!(findings[0].impact.contains("quorum has no leader"));
    }
    check(&["broker-down 3", "quorum-lost"], |cluster| {
        cluster.kill(3);
        cluster.lose_quorum();
    });
}

#[test]
fn partitions_that_no_cause_explains_are_reported() {
    check(&["broker-down 3", "partitions-offline", "partitions-degraded 2"], |cluster| {
        cluster.kill(3);
        cluster.lack(Some(1), &[2], 5);
        cluster.lack(None, &[1, 2], 1);
    });
    check(&["partitions-degraded"], |cluster| {
        cluster.view.as_mut().unwrap().degraded = vec![v1::DegradedPartition::default()]
    });
}

#[test]
fn third_crash_replaces_broker_down() {
    for (crashes, expected) in [(2, "broker-down 3"), (3, "crash-loop 3")] {
        check(&[expected], |cluster| {
            cluster.kill(3);
            cluster.report(1).crashes = vec![v1::BrokerCrash { broker_id: 3, age_ms: 5000 }; crashes];
        });
    }
}

#[test]
fn failed_probes_are_attributed_to_a_link_an_address_or_a_broker() {
    let one_way = check(&["link-down 1 2"], |cluster| {
        cluster.cut(&[(1, 2)]);
        cluster.lack(Some(2), &[1], 10);
    });
    assert_eq!(one_way[0].summary, "broker 1 cannot connect to broker 2");
    assert_eq!(one_way[0].command, "nc -vz -w 5 host2 9096");
    let both_ways = check(&["link-down 1 2"], |cluster| cluster.cut(&[(1, 2), (2, 1)]));
    assert_eq!(both_ways[0].command, "nc -vz -w 5 host1 9096; nc -vz -w 5 host2 9096");
    assert!(both_ways[0].advice.ends_with("on the hosts of brokers 1, 2."), "{both_ways:?}");
    check(&["address-unreachable 3"], |cluster| {
        cluster.cut(&[(1, 3), (2, 3)]);
        cluster.lack(Some(3), &[1, 2], 10);
    });
    check(&["link-down 3"], |cluster| {
        cluster.cut(&[(1, 3), (2, 3), (3, 1), (3, 2)]);
        cluster.fence(3);
    });
    check(&["link-down 1 2 3"], |cluster| {
        cluster.cut(&[(1, 2), (2, 1), (1, 3), (2, 3), (3, 1), (3, 2)]);
        cluster.lose_quorum();
    });
    let hidden = check(&["address-unreachable 2"], |cluster| cluster.hide(2));
    assert_eq!(
        (hidden[0].severity, hidden[0].command.as_str()),
        (Severity::Warning, "nc -vz -w 5 host2 9095")
    );
    check(&["address-unreachable 2"], |cluster| _ = cluster.responders.insert("host2:9095".into(), 1));
}

#[test]
fn link_is_slow_relative_to_the_others_or_to_the_election_timeout() {
    let all = |round_trip_us| {
        move |cluster: &mut Snapshot| {
            cluster.each_report(|report| {
                report.probes.iter_mut().for_each(|probe| probe.round_trip_us = round_trip_us)
            })
        }
    };
    check(&[], all(300_000));
    let slow = check(&["link-slow 1 2 3"], all(500_000));
    assert_eq!(slow[0].command, "ping -c 5 host1; ping -c 5 host2; ping -c 5 host3");
    check(&[], |cluster| cluster.probe(1, 2).round_trip_us = 90_000);
    check(&["link-slow 3"], |cluster| {
        [1, 2].into_iter().for_each(|from| cluster.probe(from, 3).round_trip_us = 150_000);
        cluster.lately(1, |sample| sample.produce_us = 20_000_000);
    });
}

#[test]
fn live_group_is_listed_before_abandoned_ones() {
    let mut cluster = healthy();
    cluster.lag(|lag| lag.oldest_unread_age_ms = Some(3_500_000));
    let live = cluster.report(2).groups[0].clone();
    let abandoned = |number| v1::GroupReport { name: format!("a{number}"), members: 0, ..live.clone() };
    cluster.report(1).groups.extend((0..1000).map(abandoned));
    let listed = crate::summarize(&diagnose(&cluster));
    assert_eq!((listed.len(), listed[0].group.as_deref(), listed[9].count), (10, Some("g"), 992));
}

#[test]
fn clock_is_skewed_only_beyond_the_measurement_error() {
    let set = |offset_ms, error_ms| {
        move |cluster: &mut Snapshot| {
            cluster.brokers.get_mut(&2).unwrap().clock = Some(ClockOffset { offset_ms, error_ms })
        }
    };
    assert_eq!(
        check(&["clock-skew 2"], set(30_000, 5))[0].summary,
        "the clock of broker 2 is 60 s behind the others"
    );
    check(&[], set(93_000, 1500));
}

#[test]
fn worst_disk_condition_hides_the_others() {
    let disk = |change: fn(&mut v1::DiskReport)| {
        move |cluster: &mut Snapshot| change(cluster.report(2).disk.as_mut().unwrap())
    };
    check(&["disk-low 2"], disk(|disk| disk.free_bytes = 1 << 29));
    check(
        &["disk-full 2"],
        disk(|disk| {
            disk.free_bytes = 0;
            disk.is_full = true;
        }),
    );
    check(
        &["disk-failed 2"],
        disk(|disk| {
            disk.free_bytes = 0;
            disk.is_full = true;
            disk.failure = "sync".into();
        }),
    );
    check(&["broker-problem 2"], disk(|disk| disk.problems = vec!["a log is missing".into()]));
    assert_eq!(
        check(&["disk-corrupt 2"], disk(|disk| disk.corrupt_ranges = 1))[0].severity,
        Severity::Critical
    );
    assert_eq!(
        check(&["disk-corrupt 2"], disk(|disk| disk.corruptions_found = 1))[0].severity,
        Severity::Warning
    );
    check(
        &[],
        disk(|disk| {
            disk.corruptions_found = 1;
            disk.last_corruption_age_ms = 700_000;
        }),
    );
}

#[test]
fn giving_up_is_advised_only_for_a_corrupt_leader_with_other_replicas() {
    for (leader, missing, is_advised) in [(2, &[1, 2, 3][..], true), (2, &[2], false), (1, &[2, 3], false)] {
        let mut cluster = healthy();
        cluster.report(2).disk.as_mut().unwrap().corrupt_ranges = 1;
        cluster.lack(Some(leader), missing, 1);
        cluster.each_report(|report| report.shortages[0].examples = vec!["orders/1".into()]);
        let advice = diagnose(&cluster).remove(0).advice;
        let command = "`cairn topic reassign orders --partition 1 --replicas 2`";
        assert_eq!(advice.contains(command), is_advised, "{advice}");
    }
}

#[test]
fn one_slow_disk_explains_latency_but_equally_slow_disks_do_not() {
    let slow_down = |ids: &'static [u32]| {
        move |cluster: &mut Snapshot| {
            ids.iter().for_each(|id| cluster.lately(*id, |sample| sample.sync_us = 20_000_000));
            IDS.into_iter().for_each(|id| cluster.lately(id, |sample| sample.produce_us = 20_000_000));
        }
    };
    check(&["disk-slow 2"], slow_down(&[2]));
    check(&["latency-rise 1 2 3"], slow_down(&IDS));
    check(&[], |cluster| cluster.report(2).recent_history[119].sync_us = 400_000_000);
    check(&["disk-slow 2"], |cluster| cluster.report(2).sync_in_flight_ms = 12_000);
}

#[test]
fn traffic_that_moves_between_brokers_is_not_a_drop() {
    check(&["traffic-drop"], |cluster| {
        IDS.into_iter().for_each(|id| cluster.lately(id, |sample| sample.records = 100))
    });
    check(&[], |cluster| {
        cluster.lately(1, |sample| sample.records = 0);
        cluster.lately(2, |sample| sample.records = 10_000);
    });
    check(&["hot-partition"], |cluster| cluster.report(1).topics[0].traffic[0].bytes = 60_000_000);
    check(&[], |cluster| cluster.report(1).topics[0].traffic[0].bytes = 20_000_000);
}

#[test]
fn groups_are_judged_by_progress() {
    let stalled = check(&["consumer-stalled"], |cluster| cluster.lag(|lag| lag.stalled_ms = 50_000));
    assert_eq!(
        stalled[0].affected,
        [crate::Affected::Position { topic: "orders".into(), partition: 0, offset: 0 }]
    );
    check(&[], |cluster| {
        cluster.lag(|lag| {
            lag.stalled_ms = 50_000;
            lag.high_watermark = 60_000;
        })
    });
    check(&["retention-risk"], |cluster| cluster.lag(|lag| lag.oldest_unread_age_ms = Some(3_000_000)));
    check(&["retention-risk"], |cluster| cluster.lag(|lag| lag.oldest_unread_stored_ms = Some(3_000_000)));
    check(&[], |cluster| {
        cluster.lag(|lag| {
            lag.oldest_unread_age_ms = Some(3_000_000);
            lag.oldest_unread_stored_ms = Some(1_000);
        })
    });
    check(&[], |cluster| {
        cluster.lag(|lag| {
            lag.oldest_unread_age_ms = Some(3_000_000);
            lag.consumed = Some(70_000);
        })
    });
    check(&["rebalance-storm"], |cluster| {
        cluster.lag(|lag| lag.stalled_ms = 50_000);
        cluster.report(2).groups[0].rebalance_ages_ms = vec![41_000, 31_000, 21_000, 11_000, 1000];
    });
}

#[test]
fn long_transaction_is_named_instead_of_the_consumer_that_it_stalls() {
    // The leader's age restarts after a failover, so the coordinator's age counts too.
    let open = |cluster: &mut Snapshot, open_ms| {
        let transactional_id = "my job".to_owned();
        let topic = "orders".to_owned();
        cluster.transactions.push(CoordinatedTransaction {
            transactional_id,
            producer_id: 7,
            open_ms,
            timeout_ms: 900_000,
        });
        cluster.partition_transactions.push(PartitionTransaction {
            topic,
            partition: 0,
            producer_id: 7,
            first_offset: 40,
            high_watermark: 100,
            open_ms: 1000,
        });
    };
    check(&[], |cluster| open(cluster, 29_000));
    check(&["long-transaction"], |cluster| open(cluster, 30_000));
    let findings = check(&["long-transaction"], |cluster| {
        open(cluster, 50_000);
        cluster.lag(|lag| lag.stalled_ms = 50_000);
    });
    assert_eq!(findings[0].command, "cairn transaction abort 'my job'");
    assert_eq!(
        findings[0].evidence[0],
        "it holds back orders/0 at offset 40, 60 offsets before the high watermark"
    );
    let findings = check(&["long-transaction"], |cluster| {
        open(cluster, 0);
        cluster.transactions.clear();
        cluster.partition_transactions[0].open_ms = 50_000;
    });
    assert!(findings[0].summary.contains("producer 7"), "{findings:?}");
}

#[test]
fn configuration_mistakes_are_found() {
    let set = |key: &'static str| {
        move |cluster: &mut Snapshot| _ = cluster.report(3).settings.insert(key.into(), "5000".into())
    };
    assert_eq!(check(&["settings-differ 3"], set("election-timeout-ms"))[0].severity, Severity::Warning);
    for key in ["async-threads", "connection-memory-bytes-max", "state-memory-bytes-max"] {
        assert_eq!(check(&["settings-differ 3"], set(key))[0].severity, Severity::Info);
    }
    check(&["mixed-versions 2"], |cluster| {
        cluster.brokers.get_mut(&2).unwrap().status.as_mut().unwrap().feature_level_supported = 2
    });
    let topic = |change: fn(&mut v1::TopicReport)| {
        move |cluster: &mut Snapshot| cluster.each_report(|report| change(&mut report.topics[0]))
    };
    check(&["single-replica"], topic(|topic| topic.single_replica_partitions = 1));
    check(&["single-rack"], topic(|topic| topic.single_rack_partitions = 1));
    check(&["retention-exceeds-disk 1 2 3"], topic(|topic| topic.retention_bytes = Some(40 << 30)));
    check(&[], topic(|topic| topic.retention_bytes = Some(30 << 30)));
    for (uptime_ms, expected) in [(600_000, &[][..]), (7_200_000, &["retention-exceeds-disk 1 2 3"][..])] {
        check(expected, |cluster| {
            cluster.each_report(|report| {
                report.uptime_ms = uptime_ms;
                report.topics[0].produced_bytes = 80 << 30;
            })
        });
    }
}

#[test]
fn open_listeners_and_expiring_certificates_are_reported() {
    let found = |snapshot: &Snapshot| {
        diagnose(snapshot)
            .into_iter()
            .map(|finding| (finding.id, finding.severity, finding.brokers))
            .collect::<Vec<_>>()
    };
    let mut snapshot = healthy();
    snapshot.report(1).open_listeners =
        vec!["kafka/default at 0.0.0.0:9092".into(), "internal at 0.0.0.0:9096".into()];
    let open = (FindingId::OpenListener, Severity::Warning, vec![1]);
    for (days, severity) in [
        (30, None),
        (29, Some(Severity::Warning)),
        (2, Some(Severity::Critical)),
        (-1, Some(Severity::Critical)),
    ] {
        snapshot.report(2).certificates =
            vec![v1::CertificateReport { path: "server.pem".into(), expires_in_seconds: days * 86_400 }];
        let expiring = severity.map(|severity| (FindingId::CertificateExpiring, severity, vec![2]));
        assert_eq!(found(&snapshot), expiring.into_iter().chain([open.clone()]).collect::<Vec<_>>());
    }
}

#[test]
fn runbook_has_an_entry_for_every_id() {
    let runbook = include_str!("../../../../docs/operate/runbook.md");
    for id in FindingId::ALL {
        assert!(runbook.contains(&format!("\n### {}\n", id.name())), "{}", id.name());
    }
}

#[test]
fn demotion_explains_only_its_own_standby_replicas() {
    let demote = |cluster: &mut Snapshot| {
        let broker = &mut cluster.view.as_mut().unwrap().brokers[2];
        broker.set_demotion(v1::Demotion::Slow);
        broker.standby_replicas = 2;
        cluster.lack(Some(1), &[3], 2);
    };
    let findings = check(&["broker-demoted 3"], demote);
    assert!(findings[0].impact.ends_with("of 2 partitions"), "{findings:?}");
    check(&["broker-demoted 3", "partitions-degraded 2"], |cluster| {
        demote(cluster);
        cluster.lack(Some(1), &[2], 1);
    });
    check(&["broker-down 3"], |cluster| {
        demote(cluster);
        cluster.kill(3);
    });
}
