//! Enforces the architecture: a module imports only lower layers, import cycles are small or absent, dangerous or
//! replaceable APIs are confined to specific files, and every file has a header comment. The rules are in the tables below,
//! and each is tested with a planted violation. The import rules do not apply to test code.

#![cfg(test)]

#[path = "layering/file_cycles.rs"]
mod file_cycles;
#[path = "layering/files.rs"]
mod files;
#[path = "layering/homes.rs"]
mod homes;
#[path = "layering/imports.rs"]
mod imports;
#[path = "layering/layers.rs"]
mod layers;
#[path = "layering/parts.rs"]
mod parts;
#[path = "layering/sibling_cycles.rs"]
mod sibling_cycles;
#[path = "layering/source.rs"]
mod source;
#[path = "layering/statements.rs"]
mod statements;
#[path = "layering/tokens.rs"]
mod tokens;

use imports::Modules;
use source::{Source, collect, project_root};
use std::fs;

/// The top-level modules of one crate, from the top layer to the bottom. A module may import only itself and modules of
/// lower layers. Modules of the bottom layer may also import each other. Cargo orders the crates themselves.
struct Layers {
    source_directory: &'static str,
    layers: &'static [&'static [&'static str]],
}

const CRATES: &[Layers] = &[
    Layers {
        source_directory: "client/cli/src/",
        layers: &[&["main"], &["command_line"], &["commands"], &["support"]],
    },
    Layers {
        source_directory: "client/checker/src/",
        layers: &[
            &["queue_workload", "transaction_workload"],
            &["workload"],
            &["history", "object_server", "relay", "stopwatch"],
        ],
    },
    Layers {
        source_directory: "broker/src/",
        layers: &[&["main"], &["command_line"], &["node"], &["http"], &["config", "listener"]],
    },
    Layers { source_directory: "broker/grpc/src/", layers: &[&["listener"], &["peers"]] },
    Layers {
        source_directory: "broker/kafka/src/",
        layers: &[
            &["login"],
            &["connection", "metering"],
            &[
                "call",
                "close_reason",
                "config_resource",
                "data_path",
                "dispatch",
                "error_code",
                "fetch_sessions",
                "frame_reader",
                "frozen_brokers",
                "handlers",
                "known_codes",
                "leader_hint",
                "metadata_refresh",
                "mutation_quota",
                "names",
                "pending_commits",
                "timer",
            ],
        ],
    },
    Layers {
        source_directory: "broker/service/src/",
        layers: &[
            &["accept"],
            &["socket"],
            &["diagnostics", "fixture"],
            &["broker"],
            &["tasks", "tiering"],
            &["admin", "schemas"],
            &["leaders", "status"],
            &["balancer", "queues", "transactions"],
            &["groups", "partitions"],
            &["offsets_topic"],
            &["topics"],
            &["audit", "directories", "maintenance", "retry", "routing", "view"],
            &["base"],
            &["admission"],
            &["security"],
            &["connection_memory", "image_cache", "response_memory", "topic_patterns"],
            &["admin_threads", "host", "part", "planted", "re2", "wake_relay"],
        ],
    },
    Layers {
        source_directory: "broker/telemetry/src/",
        layers: &[&["metrics", "spans"], &["filter", "https", "line", "timeline", "tracing"]],
    },
    Layers {
        source_directory: "broker/tier/src/",
        layers: &[
            &["handle"],
            &["marker"],
            &["owner"],
            &["audit"],
            &["upload"],
            &["reset"],
            &["repair", "restore"],
            &["cleanup"],
            &["context"],
            &["gate"],
            &["options"],
            &["read"],
            &["error", "format", "health", "host", "losses", "status"],
        ],
    },
    Layers {
        source_directory: "broker/replication/src/",
        layers: &[
            &["manager"],
            &["partition"],
            &["stream"],
            &["protocol"],
            &["error", "request", "setup", "status", "traffic", "transactions"],
        ],
    },
    Layers {
        source_directory: "broker/metadata/src/",
        layers: &[&["backup", "controller", "snapshot", "testing"], &["apply"], &["model"]],
    },
    Layers {
        source_directory: "broker/storage/src/",
        layers: &[
            &["verify", "fuzz"],
            &["store_set"],
            &["store"],
            &["recovery"],
            &["maintenance"],
            &["log"],
            &["engine"],
            &["state"],
            &["journal"],
            &["segment"],
            &["load"],
            &["decode", "delay", "error", "options", "status"],
        ],
    },
];

/// In these directories, sibling modules at any depth form no import cycle. A module's imports include its submodules'.
const ACYCLIC: &[&str] = &[
    "broker/console/src/",
    "broker/grpc/src/",
    "broker/kafka/src/",
    "broker/quorum/src/raft/",
    "broker/service/src/",
    "broker/telemetry/src/",
    "client/checker/src/",
    "client/cli/src/",
];

/// In these directories, a module also imports no item that one of its ancestors defines. Elsewhere it may, for example
/// to add methods to its parent's type.
const NO_ANCESTOR_ITEMS: &[&str] = &["client/cli/src/"];

/// The crates in these directories are the product.
const PRODUCT: &[&str] = &["broker/", "client/", "proto/"];

/// In the product, at most this many files may import each other, directly or through other files.
///
/// A file imports the file that defines each item or module that it names. The rule follows re-exports to that file, and
/// counts a `pub use` as an import too. Naming an ancestor module or one of its own items is not an import.
const CYCLE_FILES_MAX: usize = 3;

/// A token that may appear only in files whose path starts with one of the allowed prefixes.
struct Home {
    word: &'static str,
    homes: &'static [&'static str],
    why: &'static str,
}

const HOMES: &[Home] = &[
    Home {
        word: "unsafe",
        homes: &["broker/disk/src/map.rs", "client/cli/src/support/allocator.rs"],
        why: "only maps and the allocator's option need unsafe code",
    },
    Home { word: "memmap2", homes: &["broker/disk/src/map.rs"], why: "no memory map leaves the disk crate" },
    Home {
        word: "openraft",
        homes: &["broker/quorum/src/raft/"],
        why: "the quorum's library must be replaceable",
    },
    Home {
        word: "cairn_quorum",
        homes: &[
            "broker/src/",
            "broker/service/",
            "broker/kafka/",
            "broker/grpc/",
            "client/cli/src/commands/cluster/recover/offline.rs",
            "client/cli/src/commands/verify/offline.rs",
            // These run the cluster's clock, which needs no Raft.
            "tests/sim/src/simulator/broker_clock.rs",
            "tests/sim/src/simulator/clock.rs",
            "tests/sim/src/simulator/process/startup.rs",
            "tests/sim/src/simulator/wrong_clock.rs",
            "tests/sim/src/simulator/transactions/peers.rs",
            "tests/sim/tests/",
        ],
        why: "replication and the coordinator build without Raft, and the simulator models it",
    },
    Home {
        word: "tonic::transport::Server",
        homes: &["broker/grpc/src/listener/", "client/tests/"],
        why: "servers belong in listeners",
    },
    Home {
        word: "transport::Server",
        homes: &["broker/grpc/src/listener/", "client/tests/"],
        why: "servers belong in listeners",
    },
    Home {
        word: "transport::Channel",
        homes: &["broker/grpc/src/peers/", "client/", "tests/", "benches/", "broker/src/node/tests/"],
        why: "the broker's connections to other brokers belong in peers",
    },
    Home {
        word: "Instant::now",
        homes: &["broker/base/src/clock.rs", "client/", "tests/", "benches/", "broker/balancer/examples/"],
        why: "the broker takes its clock",
    },
    Home {
        word: "SystemTime::now",
        homes: &["broker/base/src/clock.rs", "client/", "tests/", "benches/"],
        why: "the broker takes its clock",
    },
    Home {
        word: "cairn_proto::kafka",
        homes: &["broker/kafka/", "client/kafka/", "proto/tests/", "tests/", "benches/"],
        why: "wire types stay in the listener and the Kafka client",
    },
];

fn all_violations(sources: &[Source]) -> Vec<String> {
    let modules = Modules::of(sources);
    let imports = modules.imports();
    let violations = |source| {
        [
            layers::violations(source, &imports),
            homes::violations(source),
            files::header_violations(source),
            files::name_violations(source),
            parts::violations(source),
            statements::violations(source),
        ]
    };
    let cycles = [sibling_cycles::violations(&imports), file_cycles::violations(&modules)];
    sources.iter().flat_map(violations).chain(cycles).flatten().collect()
}

#[test]
fn source_tree_follows_layer_location_and_header_rules() {
    let root = project_root();
    let mut sources = Vec::new();
    for top in ["broker", "client", "proto", "tests", "benches"] {
        collect(&root.join(top), &root, &mut sources);
    }
    assert!(sources.len() > 50, "only {} files found below {}", sources.len(), root.display());
    for directory in CRATES.iter().map(|layers| &layers.source_directory).chain(ACYCLIC) {
        assert!(root.join(directory).is_dir(), "a rule names {directory}, which does not exist");
    }
    let violations = all_violations(&sources);
    assert!(violations.is_empty(), "\n{}", violations.join("\n"));
}

/// Checks one file together with the real root of its crate.
fn planted(path: &str, text: &str) -> Vec<String> {
    let root = format!("{}/src/lib.rs", path.split_once("/src/").unwrap().0);
    let root = Source { text: fs::read_to_string(project_root().join(&root)).unwrap(), path: root };
    all_violations(&[root, Source { path: path.into(), text: text.into() }])
}
