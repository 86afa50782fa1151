//! Enforces that `Broker` stays small, and that the parts which the simulator runs depend on nothing that a seed does not decide.

use super::{source::Source, tokens::tokens};

const SERVICE: &str = "broker/service/src/";
const BROKER_METHODS_MAX: usize = 40;
/// The files and directories of the service layer that the simulator can run.
const SIMULATED: &[&str] = &[
    "base.rs",
    "groups/",
    "leaders/",
    "offsets_topic.rs",
    "partitions/",
    "queues/",
    "retry.rs",
    "routing.rs",
    "topic_patterns.rs",
    "topics/",
    "transactions/",
    "view.rs",
];

pub(super) fn violations(source: &Source) -> Vec<String> {
    let Some(file) = source.path.strip_prefix(SERVICE) else { return Vec::new() };
    let tokens = tokens(&source.text);
    let is_simulated = SIMULATED.iter().any(|start| file.starts_with(start)) && !file.contains("tests");
    let problem = |index: usize| match &tokens[index..] {
        ["impl", "Broker", "{", ..] if file != "broker.rs" => Some("add the method to a part"),
        ["tokio", "::", "time", ..]
        | ["spawn_blocking" | "JoinSet" | "new_v4", ..]
        | ["crate", "::", "with_timeout", ..]
        | [",", "with_timeout", ..]
            if is_simulated =>
        {
            Some("take timers, threads, tasks and random ids from the host")
        }
        ["select", "!", "{", first, ..] if is_simulated && *first != "biased" => {
            Some("make the select biased")
        }
        _ => None,
    };
    let mut problems: Vec<_> = (0..tokens.len()).filter_map(problem).collect();
    if file == "broker.rs" && tokens.iter().filter(|token| **token == "fn").count() > BROKER_METHODS_MAX {
        problems.push("Broker has too many methods: move some to a part");
    }
    problems.into_iter().map(|problem| format!("{}: {problem}", source.path)).collect()
}

#[test]
fn method_of_broker_and_unsimulated_call_are_found() {
    let found = |file: &str, text: &str| {
        violations(&Source { path: format!("{SERVICE}{file}"), text: text.into() }).len()
    };
    assert_eq!(found("admin/a.rs", "impl Broker {}"), 1);
    assert_eq!(found("broker.rs", &"fn f() {}".repeat(BROKER_METHODS_MAX)), 0);
    assert_eq!(found("broker.rs", &"fn f() {}".repeat(BROKER_METHODS_MAX + 1)), 1);
    for code in [
        "tokio::time::sleep(d)",
        "Uuid::new_v4()",
        "use crate::{A, with_timeout};",
        "select! { a = b => {} }",
    ] {
        assert_eq!(found("queues/a.rs", code), 1, "{code}");
        assert_eq!(found("status/a.rs", code), 0, "{code}");
    }
    assert_eq!(found("queues/a.rs", "select! { biased; a = base.with_timeout(d, f) => {} }"), 0);
}
