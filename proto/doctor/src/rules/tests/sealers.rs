//! The rules for sealers.

use super::*;

const GROUP: &str = "cairn-seal.eu.orders.0123abcd";

#[test]
fn stopped_sealer_is_found_on_an_idle_topic_and_replaces_the_finding_for_its_group() {
    for (name, age_ms, is_busy, expected) in [
        (GROUP, 15_000, false, &["sealer-stopped"][..]),
        (GROUP, 90_000_000, false, &["sealer-stopped"]),
        (GROUP, 40_000, true, &["sealer-stopped"]),
        (GROUP, 5000, false, &[]),
        ("cairn-seal.orders", 15_000, false, &[]),
    ] {
        let findings = check(expected, |cluster| {
            if is_busy {
                cluster.lag(|_| {});
                let group = &mut cluster.report(2).groups[0];
                group.name = name.into();
                group.members = 0;
            }
            let presence = v1::GroupPresence {
                name: name.into(),
                last_member_age_ms: Some(age_ms),
                ..Default::default()
            };
            cluster.health(2).groups = vec![presence];
        });
        assert!(findings.iter().all(|finding| finding.topic.as_deref() == Some("eu.orders")));
    }
}

#[test]
fn sealer_lags_only_if_its_unsealed_records_are_older_than_the_traffic_window() {
    for (high_watermark, consumed, stalled_ms, expected) in [
        (100_000, Some(0), 50_000, &["sealer-lagging"][..]),
        (100_000, Some(1000), 0, &["sealer-lagging"]),
        (60_000, Some(0), 50_000, &[]),
        (100_000, None, 0, &[]),
    ] {
        check(expected, |cluster| {
            cluster.lag(|lag| {
                lag.high_watermark = high_watermark;
                lag.consumed = consumed;
                lag.stalled_ms = stalled_ms;
            });
            cluster.report(2).groups[0].name = GROUP.into();
        });
    }
}
