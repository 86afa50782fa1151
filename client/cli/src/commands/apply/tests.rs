//! Tests of parsing, planning and exporting.

use super::{
    export,
    parse::parse,
    plan::{Options, Plan, plan},
    state::State,
};

fn state(text: &str) -> State {
    parse(text.as_bytes()).unwrap()
}

fn planned(declared: &str, current: &str, prune: bool) -> Plan {
    let options =
        Options { prune, update_passwords: true, caller: Some("me"), password: &|_| Ok("secret".into()) };
    plan(&state(declared), &state(current), &options)
}

fn text(plan: &Plan) -> String {
    plan.steps.iter().flat_map(|step| &step.differences).map(ToString::to_string).collect()
}

#[test]
fn spellings_of_a_setting_are_equivalent() {
    let expected = state("topics = [{name = 't', config = {'retention.ms' = 604800000}}]");
    for form in [
        "\u{feff}[[topics]]\r\nname = 't'\r\nconfig.retention.ms = '7d'\r\n",
        r#" {"topics": [{"name": "t", "config": {"retention.ms": 6.048e8}}], "users": null}"#,
    ] {
        assert_eq!(state(form), expected, "{form}");
    }
}

#[test]
fn count_may_be_quoted_or_have_a_decimal_point() {
    assert_eq!(
        state("topics = [{name = 't', partitions = '6', replication-factor = 3.0}]"),
        state("topics = [{name = 't', partitions = 6, replication-factor = 3}]")
    );
}

#[test]
fn invalid_file_names_its_problem() {
    for (file, expected) in [
        ("", "declares no"),
        ("\ntopics\u{a0}= []", "; replace the no-break space"),
        ("topics = [{name = 't', partitions = 1.5}]", "count of 1 or more, found 1.5"),
        ("schemas = [{subject = 's', file = 'f', references = [{name = 'n', subject = 's'}]}]", "cycle"),
        ("schemas = [{subject = 's', file = 'f', compatibility = 'some'}]", "unknown compatibility level"),
        ("topics:\n- name: t", "YAML"),
        ("[[topics]]\nname = 't'\npartition = 1", "line 3: unknown field"),
        ("topics = [{name = 't'}, {name = 't'}]", "entry 2 of topics: t appears twice"),
        ("topics = [{name = 't', config = {a.b = 1, 'a.b' = 2}}]", "a.b appears twice"),
        (r#"{"topics": [{"name": "t", "config": {"a": {"b": 1, "b": 2}}}]}"#, "twice at line 1"),
        (r#"{"quotas": [{"user": "a", "limits": {"b": 1, "b": 2}}]}"#, "twice at line 1"),
        ("acls = [{principal = 'a', deny = ['read']}]", "one of topics"),
        ("quotas = [{user = 'a', limits = {producer_byte_rate = '1M'}}]", "ambiguous"),
    ] {
        let problem = parse(file.as_bytes()).unwrap_err();
        assert!(problem.contains(expected), "{file}: {problem}");
    }
    assert!(parse(&vec![b' '; 4 << 20]).unwrap_err().contains("smaller than"));
}

#[test]
fn only_pruning_deletes_and_only_in_declared_sections() {
    let current = "users = [{name = 'u'}]
        topics = [{name = 'old'}, {name = 'cairn-canary'}, {name = 'cairn-mirror-edge'},
            {name = 't', config = {retention.ms = -1, leader.replication.throttled.replicas = '*'}}]";
    let kept = planned("topics = [{name = 't'}]", current, false);
    assert!(kept.steps.is_empty() && kept.data_loss.is_empty());
    assert_eq!(kept.kept, ["retention.ms of topic t", "topic old"]);
    let pruned = planned("topics = [{name = 't'}]", current, true);
    assert_eq!(text(&pruned), "~ topic t\n    retention.ms: -1 -> (not set)\n- topic old\n");
    assert_eq!(pruned.data_loss, ["t", "old"]);
}

#[test]
fn pruning_a_backup_or_a_dead_letter_topic_needs_consent() {
    let current = "topics = [{name = 'jobs', config = {remote.backup.enable = true}}]
        groups = [{name = 'jobs', config = {errors.deadletterqueue.topic.name = 'dead'}},
            {name = 'other', config = {share.delivery.count.limit = 2}}]";
    let declared = "topics = [{name = 'jobs'}]\ngroups = []";
    assert!(planned(declared, current, false).data_loss.is_empty());
    let pruned = planned(declared, current, true);
    assert_eq!(pruned.data_loss, ["jobs", "group:jobs"]);
    assert_eq!(
        super::data_loss::warning(&pruned),
        "the changes can permanently delete the records of 1 topic, and make 1 queue stop writing dead letters"
    );
    let dead_letters = "topics = [{name = 'jobs', config = {errors.deadletterqueue.group.enable = true}}]";
    assert_eq!(planned(declared, dead_letters, true).data_loss, ["jobs"]);
}

#[test]
fn declared_state_topic_of_a_mirror_keeps_its_settings() {
    let current = "topics = [{name = 'cairn-mirror-edge', config = {cleanup.policy = 'compact'}}]";
    assert!(planned("topics = [{name = 'cairn-mirror-edge'}]", current, true).steps.is_empty());
}

#[test]
fn denials_come_first_and_go_last() {
    let acls = "acls = [{principal = 'a', allow = ['all'], deny = ['write'], topics = ['t']}]";
    assert!(text(&planned(acls, "acls = []", true)).starts_with("+ acl deny"));
    assert!(text(&planned("acls = []", acls, true)).starts_with("- acl allow"));
}

#[test]
fn caller_can_log_in_until_the_end() {
    let current = "users = [{name = 'me'}, {name = 'old'}]";
    assert_eq!(text(&planned("users = []", current, true)), "- user old\n");
    assert_eq!(
        text(&planned("users = [{name = 'me', password-env = 'P'}]", current, true)),
        "- user old\n~ password me\n"
    );
}

#[test]
fn only_a_new_unmatchable_acl_is_a_problem() {
    let acls = "acls = [{principal = 'a', deny = ['read'], topics = ['pay*', 'shop/money.proto'], host = '10.0.0.0/8'}]";
    let problems = planned(acls, "acls = []", false).problems;
    assert!(problems.len() == 1 && problems[0].contains("--prefixed"), "{problems:?}");
    assert!(planned(acls, acls, true).problems.is_empty());
}

#[test]
fn export_is_read_back_unchanged_unless_truncated() {
    let original = state(
        "users = [{name = 'u'}]
        topics = [{name = 't', partitions = 2, config = {retention.ms = '36h', retention.bytes = 1025}}]
        acls = [{principal = 'Group:g', allow = ['read'], deny = ['all'], groups = ['a'], prefixed = true, host = '::1'},
            {principal = '*', allow = ['describe'], transactional-ids = ['x'], cluster = true}]
        quotas = [{user = '<default>', client-id = 'c', limits = {request_percentage = 0.5, producer_byte_rate = '1MiB'}}]",
    );
    let document = export::document(original.clone());
    let file = export::toml_text(&document).unwrap();
    assert_eq!(state(&file), original);
    assert!((0..file.trim_end().len()).all(|length| parse(&file.as_bytes()[..length]).is_err()));
    assert_eq!(state(&serde_json::to_string(&document).unwrap()), original);
}
