//! Compares the table with the sources and with the manual.

#![expect(clippy::disallowed_methods, reason = "the tests read the repository")]

use crate::{Backup, Handling, Move, STATES, TopicRole, omitted_by_export, omitted_by_restore, role};
use std::{collections::BTreeSet, fs, path::PathBuf};

const PAGE: &str = "docs/reference/durable-state.md";
/// The structs of the metadata. Each field is a record of its own.
const STRUCTS: [&str; 5] = ["ClusterState", "SnapshotBody", "TieringState", "SecurityState", "Topic"];
/// Fields that only contain another of those structs, or that no snapshot stores.
const NOT_RECORDS: [&str; 4] =
    ["ClusterState.tiering", "ClusterState.security", "ClusterState.rules", "ClusterState.plant"];
/// This code creates only disposable topics or examples, or only validates a creation.
const WITHOUT_STATE: [&str; 7] = [
    "client/checker/",
    "client/cli/src/commands/chaos",
    "client/cli/src/commands/cluster/up/",
    "client/cli/src/commands/verify/",
    "client/examples/",
    "client/link/src/check/",
    "client/src/",
];

fn path_of(relative: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../..").join(relative)
}

/// Returns the path and the text of each source file below `directory`, without tests.
fn sources(directory: &str) -> Vec<(String, String)> {
    let mut found = Vec::new();
    for entry in fs::read_dir(path_of(directory)).unwrap().map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        let path = format!("{directory}/{name}");
        if name.contains("test") {
            continue;
        }
        if entry.path().is_dir() {
            found.extend(sources(&path));
        } else if entry.path().extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(entry.path()).unwrap();
            found.push((path, text.split("#[cfg(test)]\nmod tests {").next().unwrap().to_owned()));
        }
    }
    found
}

fn metadata_records() -> BTreeSet<String> {
    let sources = sources("broker/metadata/src");
    let mut records = BTreeSet::new();
    for name in STRUCTS {
        let headers = [format!("struct {name} {{\n"), format!("struct {name}<P> {{\n")];
        let after = |text| headers.iter().find_map(|header| Some(str::split_once(text, header)?.1));
        let body = sources.iter().find_map(|(_, text)| after(text)).expect(name);
        let lines = body.lines().take_while(|line| *line != "}").map(str::trim);
        for (declaration, _) in
            lines.filter(|line| !line.starts_with(['/', '#'])).filter_map(|line| line.split_once(": "))
        {
            let field = declaration.rsplit(' ').next().unwrap();
            // A snapshot stores most fields of the state under the same name.
            if name != "SnapshotBody" || !records.contains(&format!("ClusterState.{field}")) {
                records.insert(format!("{name}.{field}"));
            }
        }
    }
    records.retain(|record| !NOT_RECORDS.contains(&record.as_str()));
    records
}

/// Returns the name and the value of each constant of this type that has its own line.
fn constants<'a>(text: &'a str, kind: &str) -> Vec<(&'a str, &'a str)> {
    let separator = format!(": {kind} = ");
    let declarations = text.lines().filter_map(|line| line.split_once("const ")?.1.split_once(&separator));
    declarations.map(|(name, value)| (name, value.trim_matches(['"', ';']))).collect()
}

/// The key types of the offsets topic, the topics that brokers create, and the files in which tools create topics.
fn topics_and_keys() -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for (path, text) in sources("broker") {
        let keys = constants(&text, "i16").into_iter().map(|(name, _)| name);
        let keys = keys.filter(|name| path.starts_with("broker/coordinator/") && name.ends_with("_KEY"));
        found.extend(keys.map(str::to_owned));
        let arguments = text.split(".ensure_internal_topic(").skip(1);
        found.extend(arguments.map(|rest| rest.split(',').next().unwrap().trim().to_owned()));
    }
    for (path, text) in sources("client") {
        if text.contains("NewTopic::named(") && !WITHOUT_STATE.iter().any(|prefix| path.starts_with(prefix)) {
            found.insert(path);
        }
    }
    found
}

#[test]
fn table_lists_all_durable_state() {
    let listed: BTreeSet<&str> = STATES.iter().flat_map(|state| state.code).copied().collect();
    let found = &metadata_records() | &topics_and_keys();
    let missing: Vec<_> = found.iter().filter(|name| !listed.contains(name.as_str())).collect();
    assert!(
        missing.is_empty(),
        "add {missing:?} to proto/durable/src/table.rs, and decide what each tool does with it"
    );
    // This also fails if the search above has stopped finding something.
    let texts: Vec<_> = ["client", "proto/link", "proto/pool"].into_iter().flat_map(sources).collect();
    let is_constant_of_a_tool =
        |name: &str| texts.iter().any(|(_, text)| text.contains(&format!("const {name}: ")));
    let stale: Vec<_> =
        listed.iter().filter(|name| !found.contains(**name) && !is_constant_of_a_tool(name)).collect();
    assert!(stale.is_empty(), "the table lists {stale:?}, which the sources lack");
}

#[test]
fn roles_use_the_names_of_the_sources() {
    let texts: Vec<_> = ["broker", "client"].into_iter().flat_map(sources).collect();
    let declared: BTreeSet<_> = texts.iter().flat_map(|(_, text)| constants(text, "&str")).collect();
    for constant in [
        ("OFFSETS_TOPIC", role::OFFSETS_TOPIC),
        ("TRANSACTION_TOPIC", role::TRANSACTION_TOPIC),
        ("SCHEMAS_TOPIC", role::SCHEMAS_TOPIC),
        ("CANARY_TOPIC", role::CANARY_TOPIC),
        ("STATE_TOPIC_PREFIX", role::MIRROR_PREFIX),
    ] {
        assert!(declared.contains(&constant), "{constant:?}");
    }
}

#[test]
fn topics_are_described_in_a_users_terms() {
    for (name, accepts_dead_letters, expected) in [
        ("orders", false, None),
        ("cairn-canary", false, None),
        ("cairn-functions-default", false, Some("the functions of pool default")),
        ("cairn-function-status-edge", false, Some("the function status of pool edge")),
        ("cairn-mirror-east", false, Some("the progress of mirror east")),
        ("cairn-link-old", false, Some("the state of link old")),
        ("big-dead-letters", false, Some("the dead letters of function big")),
        ("jobs.dead", true, Some("the dead letters of queue workers")),
    ] {
        let role = TopicRole::of(name, accepts_dead_letters);
        assert_eq!(role.contents(&["workers"]).as_deref(), expected);
        assert_eq!(role.is_backed_up(), expected.is_some(), "{name}");
    }
}

#[test]
fn topics_of_tools_are_internal_and_dead_letters_are_not() {
    let is_internal = |name| TopicRole::of(name, false).is_internal();
    assert!(
        ["cairn-canary", "cairn-functions-a", "cairn-function-status-a", "cairn-mirror-a"]
            .into_iter()
            .all(is_internal)
    );
    assert!(!["orders", "cairn-orders", "big-dead-letters"].into_iter().any(is_internal));
}

#[test]
fn omissions_are_named() {
    assert!(omitted_by_restore().contains("transactional ids") && !omitted_by_restore().contains("schemas"));
    assert!(omitted_by_export().contains("passwords") && !omitted_by_export().contains("quotas"));
}

fn cell(handling: Handling) -> String {
    match handling {
        Handling::Carried("") => "yes".into(),
        Handling::Carried(detail) => format!("yes: {detail}"),
        Handling::Omitted("") => "**no**".into(),
        Handling::Omitted(detail) => format!("**no**: {detail}"),
        Handling::NotNeeded => "not needed".into(),
    }
}

/// Has one row for all kinds of state with the same writers and actors.
fn trust_section() -> String {
    let rows = STATES.iter().filter_map(|state| {
        let names: Vec<_> =
            STATES.iter().filter(|other| other.trust == state.trust).map(|other| other.name).collect();
        let crate::Trust { writers, actors, limit } = state.trust;
        (names[0] == state.name)
            .then(|| format!("| {} | {writers} | {actors} | {limit} |\n", names.join("; ")))
    });
    format!(
        "\n## Who can write it\n\n\
         A restore also trusts everyone who can write the bucket, and `cairn apply` trusts its file.\n\n\
         | state | writing needs | whose permissions act on it | limit |\n|---|---|---|---|\n{}",
        rows.collect::<String>()
    )
}

#[test]
fn reference_page_is_current() {
    let rows = STATES.iter().map(|state| {
        let backup = match state.backup {
            Backup::Metadata => "with the metadata",
            Backup::Automatic => "automatic",
            Backup::OnRequest => "on request",
            Backup::Never => "no",
        };
        let cells = [state.restore, state.export, state.apply, state.mirror].map(cell).join(" | ");
        let link = match state.link {
            Move::Moved(_, detail) => cell(Handling::Carried(detail)),
            Move::Named(_, detail) => cell(Handling::Omitted(detail)),
            Move::PerCluster => "per cluster".into(),
        };
        format!("| {} | {backup} | {cells} | {link} |\n", state.name)
    });
    let page = format!(
        "# Durable state\n\n\
         What each way of copying a cluster carries. See [backup and restore](../operate/backup-and-restore.md#what-is-backed-up),\n\
         [`export` and `apply`](../operate/apply.md), the [mirror](../operate/mirror.md), and a link's [planned move](links.md#what-moves).\n\
         A restore and an export name what they omit.\n\n\
         This page is generated from `proto/durable/src/table.rs`: `WRITE_STATE_PAGE=1 cargo test -p cairn-durable --lib reference`.\n\n\
         | state | backup | restore | export | apply | mirror | planned move |\n|---|---|---|---|---|---|---|\n{}{}",
        rows.collect::<String>(),
        trust_section()
    );
    if std::env::var_os("WRITE_STATE_PAGE").is_some() {
        fs::write(path_of(PAGE), &page).unwrap();
    }
    assert!(
        fs::read_to_string(path_of(PAGE)).unwrap() == page,
        "{PAGE} is outdated: run the command at its top"
    );
}
