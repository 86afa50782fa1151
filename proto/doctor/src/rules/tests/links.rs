//! The rules for the links that copy topics from other clusters.

use super::*;
use cairn_link_state::{
    Activity, Binding, Change, Cutover, Definition, Entry, Heartbeat, LINK_SCOPE, Loss, LossCause,
    PartitionProgress, Phase, Problem, Progress, SourceKind, State, Stop, StopCause, Verified,
};

const NOW_MS: u64 = 1_000_000_000;
const COPY_ID: &str = "id";

fn linked(name: &str, link: &str, is_promoted: bool) -> v1::LinkedTopic {
    v1::LinkedTopic { name: name.into(), link: link.into(), is_promoted, ..Default::default() }
}

fn heartbeat(age_ms: u64, failing: Option<Activity>) -> Entry {
    let problem = |activity: Activity| Problem {
        activity,
        name: if activity.names_topic() { "orders".into() } else { String::new() },
        reason: "denied".into(),
        since_ms: NOW_MS - 1000,
    };
    Entry::Heartbeat(Heartbeat {
        time_ms: NOW_MS - age_ms,
        interval_ms: 5000,
        has_exited: false,
        problems: failing.into_iter().map(problem).collect(),
        omitted_problems: 0,
        acl_differences: Vec::new(),
        options: std::collections::BTreeSet::new(),
    })
}

fn progress(lag: i64, caught_up_ms: u64) -> Entry {
    let partitions = vec![PartitionProgress { position: 100, source_end: 100 + lag }];
    Entry::Progress(Progress { partitions, caught_up_ms })
}

fn cutover(phase: Phase) -> Entry {
    Entry::Cutover(Cutover { phase, ..Cutover::default() })
}

/// Adds the link `old`, which has just copied all of `orders`. `entries` replace parts of that state.
fn add_link(cluster: &mut Snapshot, entries: Vec<Entry>) {
    let definition = Definition {
        source_kind: SourceKind::Kafka,
        source_cluster: "c".into(),
        groups: None,
        settings: Default::default(),
        expects_acls: false,
        expects_regex: false,
        exclude: None,
    };
    let binding = Binding { topic: "orders".into(), copy_id: COPY_ID.into(), ..Binding::default() };
    let usual = [Entry::Link(definition), Entry::Topic(binding), heartbeat(0, None), progress(0, NOW_MS)];
    let mut state = State::default();
    for entry in usual.into_iter().chain(entries) {
        let is_of_link = matches!(entry, Entry::Link(_) | Entry::Topic(_) | Entry::Heartbeat(_));
        state.apply(Change::set(if is_of_link { LINK_SCOPE } else { COPY_ID }, entry));
    }
    cluster.time_ms = i64::try_from(NOW_MS).unwrap();
    assert_eq!(cluster.links_to_read(Ok(vec![linked("orders", "old", false)])), ["old"]);
    cluster.add_link("old".into(), Ok(state.view("old", NOW_MS)));
    let is_promoted = state.cutover(COPY_ID).is_some_and(|cutover| cutover.phase == Phase::Promoted);
    cluster.links.get_mut("old").unwrap().copies.insert("orders".into(), is_promoted);
}

#[track_caller]
fn check_link(expected: &[&str], entries: Vec<Entry>) -> Vec<Finding> {
    check(expected, |cluster| add_link(cluster, entries))
}

#[test]
fn stale_link_is_reported_without_its_last_problems_unless_it_has_nothing_to_copy() {
    check_link(&[], vec![]);
    let stale = || heartbeat(31_000, Some(Activity::CopyTopic));
    let findings = check_link(&["link-not-running"], vec![stale(), progress(5, 1)]);
    assert_eq!(findings[0].topic.as_deref(), Some("orders"));
    assert_eq!(findings[0].command, "cairn link status old");
    check_link(&[], vec![stale(), cutover(Phase::Promoted)]);
    check(&[], |cluster| {
        add_link(cluster, vec![stale()]);
        cluster.links.get_mut("old").unwrap().copies.clear();
    });
}

#[test]
fn problems_of_the_link_and_of_its_topics_are_reported() {
    for activity in [Activity::Refresh, Activity::CopyGroup, Activity::CopyTopic] {
        let findings = check_link(&["link-failing"], vec![heartbeat(0, Some(activity))]);
        assert!(findings[0].evidence[0].ends_with(": denied"), "{findings:?}");
    }
}

#[test]
fn lag_is_a_warning_after_five_minutes_and_a_note_during_the_first_copy() {
    check_link(&[], vec![progress(5, NOW_MS - 300_000)]);
    check_link(&[], vec![progress(0, NOW_MS - 300_001)]);
    for (caught_up_ms, severity) in [(NOW_MS - 300_001, Severity::Warning), (0, Severity::Info)] {
        assert_eq!(check_link(&["link-lagging"], vec![progress(5, caught_up_ms)])[0].severity, severity);
    }
}

#[test]
fn loss_is_reported_until_it_is_acknowledged() {
    for (acknowledged, expected) in [(false, &["link-records-lost"][..]), (true, &[])] {
        let cause = LossCause::Deleted;
        let loss =
            Loss { topic: "orders".into(), partition: 0, cause, from: 5, to: 8, time_ms: 1, acknowledged };
        check_link(expected, vec![Entry::Loss(loss)]);
    }
}

#[test]
fn cutover_is_unfinished_only_after_its_command_has_ended() {
    for (age_ms, expected) in [(30_001, &["link-cutover-unfinished"][..]), (30_000, &[])] {
        check_link(expected, vec![cutover(Phase::Promoting), Entry::CommandHeartbeat(NOW_MS - age_ms)]);
    }
}

#[test]
fn promoted_topic_that_is_still_linked_is_an_unfinished_cutover() {
    check(&["link-cutover-unfinished"], |cluster| {
        add_link(cluster, vec![cutover(Phase::Promoted)]);
        cluster.links.get_mut("old").unwrap().copies.insert("orders".into(), false);
    });
}

#[test]
fn deleted_copy_is_an_unfinished_cutover_only_while_its_source_is_fenced() {
    for (fenced, expected) in [(true, &["link-cutover-unfinished"][..]), (false, &[])] {
        check(expected, |cluster| {
            add_link(cluster, vec![cutover(Phase::Promoting)]);
            let report = cluster.links.get_mut("old").unwrap();
            report.copies.clear();
            report.view.as_mut().unwrap().topics[0].fenced = fenced;
        });
    }
}

#[test]
fn stop_mismatch_cutover_and_written_source_each_give_one_finding() {
    let stop = Stop { cause: StopCause::SourceTruncated, reason: "truncated".into(), time_ms: NOW_MS };
    check_link(&["link-topic-diverged"], vec![Entry::Stop(stop), heartbeat(0, Some(Activity::CheckTopic))]);
    let mismatch = Verified { mismatch: Some("offset 7".into()), ..Verified::default() };
    check_link(&["link-topic-diverged"], vec![Entry::Verified(mismatch)]);
    for phase in [Phase::Promoting, Phase::Reverting] {
        check_link(&["link-cutover-unfinished"], vec![cutover(phase)]);
    }
    let written = heartbeat(0, Some(Activity::SourceWritten));
    check_link(&["link-source-written"], vec![cutover(Phase::Promoted), written]);
}

#[test]
fn linked_topic_is_an_orphan_only_if_the_state_was_read_and_lacks_it() {
    for (view, expected) in [(Ok(None), &["link-missing"][..]), (Err("denied".to_owned()), &[])] {
        check(expected, |cluster| {
            let listed = vec![linked("orders", "gone", false), linked("promoted", "finished", true)];
            assert_eq!(cluster.links_to_read(Ok(listed)), ["gone"]);
            cluster.add_link("gone".into(), view);
            assert_eq!(cluster.unexamined_links.len(), 1 - expected.len());
        });
    }
}

#[test]
fn outage_of_the_state_topic_is_not_blamed_on_the_link() {
    let mut cluster = healthy();
    add_link(&mut cluster, vec![heartbeat(31_000, None)]);
    let outage = v1::TopicOutage { topic: "cairn-link-old".into(), unwritable: vec![0], unreadable: vec![0] };
    cluster.health(1).availability = Some(v1::Availability { outages: vec![outage], ..Default::default() });
    assert!(diagnose(&cluster).iter().all(|found| found.id != FindingId::LinkNotRunning));
    cluster.links.clear();
    assert!(cluster.links_to_read(Ok(vec![linked("orders", "old", false)])).is_empty());
    assert_eq!(cluster.unexamined_links["old"], "its state topic is offline");
}
