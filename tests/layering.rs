//! Enforces the architecture: a broker layer imports only layers to its right, dangerous or replaceable APIs are
//! confined to specific files, and every file has a header comment. The rules are in one table, and each is tested with
//! a planted violation.

#![cfg(test)]

use std::{
    fs,
    path::{Path, PathBuf},
};

/// The top-level modules of one crate, from the top layer to the bottom. A module may import only itself and modules of
/// lower layers. Modules of the bottom layer may also import each other. Cargo orders the crates themselves.
struct Layers {
    source_directory: &'static str,
    layers: &'static [&'static [&'static str]],
}

const CRATES: &[Layers] = &[
    Layers {
        source_directory: "broker/src/",
        layers: &[
            &["main"],
            &["command_line"],
            &["node"],
            &["http"],
            &["config", "listener"],
            &["peers"],
            &["socket"],
            &["service"],
            &["telemetry"],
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
        layers: &[&["controller", "snapshot", "testing"], &["apply"], &["model"]],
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
            &["decode", "error", "options", "status"],
        ],
    },
];

/// A token that may appear only in files whose path starts with one of the allowed prefixes.
struct Home {
    word: &'static str,
    homes: &'static [&'static str],
    why: &'static str,
}

const HOMES: &[Home] = &[
    Home { word: "unsafe", homes: &["broker/disk/src/map.rs"], why: "maps are the only unsafe code" },
    Home { word: "memmap2", homes: &["broker/disk/src/map.rs"], why: "no memory map leaves the disk crate" },
    Home {
        word: "openraft",
        homes: &["broker/quorum/src/raft/"],
        why: "the quorum's library must be replaceable",
    },
    Home {
        word: "cairn_quorum",
        homes: &["broker/src/", "tests/sim/tests/"],
        why: "replication, the coordinator and the simulator build without Raft",
    },
    Home {
        word: "tonic::transport::Server",
        homes: &["broker/src/listener/", "client/tests/"],
        why: "servers belong in listeners",
    },
    Home {
        word: "transport::Server",
        homes: &["broker/src/listener/", "client/tests/"],
        why: "servers belong in listeners",
    },
    Home {
        word: "transport::Channel",
        homes: &["broker/src/peers/", "client/", "tests/", "benches/", "broker/src/node/tests/"],
        why: "the broker's connections to other brokers belong in peers",
    },
    Home {
        word: "Instant::now",
        homes: &[
            "broker/base/src/clock.rs",
            "client/",
            "tests/",
            "benches/",
            "proto/examples/",
            "broker/balancer/examples/",
        ],
        why: "the broker takes its clock",
    },
    Home {
        word: "SystemTime::now",
        homes: &["broker/base/src/clock.rs", "client/", "tests/", "benches/"],
        why: "the broker takes its clock",
    },
    Home {
        word: "cairn_proto::kafka",
        homes: &["broker/src/listener/", "proto/tests/", "tests/", "benches/"],
        why: "wire types stay in the listener",
    },
];

/// A source file: its path from the project's root, and its text.
struct Source {
    path: String,
    text: String,
}

fn project_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("tests/ lies in the project").to_path_buf()
}

fn collect(directory: &Path, root: &Path, into: &mut Vec<Source>) {
    let mut entries: Vec<_> = fs::read_dir(directory).expect("readable directory").flatten().collect();
    entries.sort_by_key(std::fs::DirEntry::path);
    for entry in entries {
        let path = entry.path();
        let name = entry.file_name().to_string_lossy().into_owned();
        if path.is_dir() {
            if name != "target" && name != "fixtures" && !name.starts_with('.') {
                collect(&path, root, into);
            }
        } else if name.ends_with(".rs") {
            let relative = path.strip_prefix(root).expect("below the root").to_string_lossy().into_owned();
            into.push(Source { path: relative, text: fs::read_to_string(&path).expect("UTF-8 source") });
        }
    }
}

/// Lines of code only: comments and the inside of string literals do not count.
fn code_lines(text: &str) -> impl Iterator<Item = (usize, String)> + '_ {
    text.lines().enumerate().map(|(number, line)| {
        let mut code = String::with_capacity(line.len());
        let mut in_string = false;
        let mut previous = ' ';
        let mut characters = line.chars().peekable();
        while let Some(character) = characters.next() {
            if !in_string && character == '/' && characters.peek() == Some(&'/') {
                break;
            }
            if character == '"' && previous != '\\' && !(previous == '\'' && characters.peek() == Some(&'\''))
            {
                in_string = !in_string;
            } else if !in_string {
                code.push(character);
            }
            previous = character;
        }
        (number + 1, code)
    })
}

fn contains_word(code: &str, word: &str) -> bool {
    let boundary = |character: Option<char>| !character.is_some_and(|c| c.is_alphanumeric() || c == '_');
    code.match_indices(word).any(|(at, _)| {
        boundary(code[..at].chars().next_back()) && boundary(code[at + word.len()..].chars().next())
    })
}

/// The modules that a line of code names through `crate::` or `crate::{a, b::c}`.
fn imported(code: &str) -> Vec<String> {
    let mut modules = Vec::new();
    for (at, _) in code.match_indices("crate::") {
        let rest = &code[at + "crate::".len()..];
        if let Some(group) = rest.strip_prefix('{') {
            modules.extend(group.split(&[',', '}'][..]).map(first_segment));
        } else {
            modules.push(first_segment(rest));
        }
    }
    modules.retain(|module| !module.is_empty());
    modules
}

fn first_segment(path: &str) -> String {
    path.trim().chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect()
}

/// Folds a `use` tree that spans lines into one line, so that [`imported`] sees it whole. Nested groups keep only the
/// heads of their branches.
fn use_trees(text: &str) -> Vec<(usize, String)> {
    let mut folded: Vec<(usize, String)> = Vec::new();
    let mut open: Option<(usize, String, i32)> = None;
    for (number, code) in code_lines(text) {
        let opens = i32::try_from(code.matches('{').count()).unwrap_or(0);
        let closes = i32::try_from(code.matches('}').count()).unwrap_or(0);
        if let Some((start, mut tree, depth)) = open.take() {
            tree.push_str(code.trim());
            let depth = depth + opens - closes;
            if depth > 0 {
                open = Some((start, tree, depth));
            } else {
                folded.push((start, flatten(&tree)));
            }
        } else if code.contains("crate::{") {
            if opens > closes {
                open = Some((number, code, opens - closes));
            } else {
                folded.push((number, flatten(&code)));
            }
        } else {
            folded.push((number, code));
        }
    }
    folded
}

/// `crate::{a::{b, c}, d}` becomes `crate::{a::, d}`.
fn flatten(tree: &str) -> String {
    let mut flat = String::new();
    let mut depth = 0;
    for character in tree.chars() {
        match character {
            '{' => {
                depth += 1;
                if depth == 1 {
                    flat.push('{');
                }
            }
            '}' => {
                depth -= 1;
                if depth == 0 {
                    flat.push('}');
                }
            }
            other if depth <= 1 => flat.push(other),
            _ => {}
        }
    }
    flat
}

/// The module that defines an item which the crate's root re-exports.
fn module_behind(root: &str, item: &str) -> Option<String> {
    let exports = root.split("\npub use ").skip(1).filter_map(|rest| rest.split(';').next());
    exports.filter(|export| contains_word(export, item)).map(first_segment).next()
}

/// `root` returns the text of a crate's `lib.rs`. Tests may import any layer.
fn layering_violations(source: &Source, root: &dyn Fn(&str) -> String) -> Vec<String> {
    let Some(Layers { source_directory, layers }) =
        CRATES.iter().find(|layers| source.path.starts_with(layers.source_directory))
    else {
        return Vec::new();
    };
    let path = source.path[source_directory.len()..].trim_end_matches(".rs").trim_end_matches("/mod");
    let module = path.split('/').next().unwrap_or(path);
    if module == "lib" || path.split('/').any(|part| part.ends_with("tests")) {
        return Vec::new();
    }
    let layer_of = |module: &str| layers.iter().position(|layer| layer.contains(&module));
    let Some(from) = layer_of(module) else {
        return vec![format!("{}: give the module {module} a layer in tests/layering.rs", source.path)];
    };
    let product = source.text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let product = product.replace(&"super::".repeat(path.split('/').count()), "crate::");
    let root = root(source_directory);
    let mut violations = Vec::new();
    for (number, code) in use_trees(&product) {
        for name in imported(&code) {
            let target =
                if layer_of(&name).is_some() { name } else { module_behind(&root, &name).unwrap_or(name) };
            let is_allowed = |to| from < to || to == layers.len() - 1;
            if target != module && !layer_of(&target).is_none_or(is_allowed) {
                violations.push(format!("{}:{number}: {module} must not import {target}", source.path));
            }
        }
    }
    violations
}

fn home_violations(source: &Source) -> Vec<String> {
    let mut violations = Vec::new();
    if source.path == "tests/layering.rs" {
        return violations;
    }
    for rule in HOMES {
        if rule.homes.iter().any(|home| source.path.starts_with(home)) {
            continue;
        }
        for (number, code) in code_lines(&source.text) {
            let attribute = code.contains("unsafe_code");
            if contains_word(&code, rule.word) && !attribute {
                violations.push(format!("{}:{number}: `{}` here, but {}", source.path, rule.word, rule.why));
            }
        }
    }
    violations
}

fn header_violations(source: &Source) -> Vec<String> {
    let first = source.text.lines().next().unwrap_or("");
    if first.starts_with("//!") && first.len() > 8 {
        return Vec::new();
    }
    vec![format!("{}:1: the first line must say why the file exists (//!)", source.path)]
}

fn name_violations(source: &Source) -> Vec<String> {
    let name = source.path.rsplit('/').next().unwrap_or("");
    let banned = ["util.rs", "utils.rs", "helpers.rs", "common.rs", "misc.rs"];
    let folder =
        source.path.split('/').any(|part| ["util", "utils", "helpers", "common", "misc"].contains(&part));
    if banned.contains(&name) || folder {
        return vec![format!("{}: name what it is for, not that it is shared", source.path)];
    }
    Vec::new()
}

fn all_violations(sources: &[Source]) -> Vec<String> {
    let root = |directory: &str| {
        fs::read_to_string(project_root().join(directory).join("lib.rs")).expect("every crate has a root")
    };
    let violations = |source| {
        [
            layering_violations(source, &root),
            home_violations(source),
            header_violations(source),
            name_violations(source),
        ]
    };
    sources.iter().flat_map(violations).flatten().collect()
}

#[test]
fn source_tree_follows_layer_location_and_header_rules() {
    let root = project_root();
    let mut sources = Vec::new();
    for top in ["broker", "client", "proto", "tests", "benches"] {
        collect(&root.join(top), &root, &mut sources);
    }
    assert!(sources.len() > 50, "only {} files found below {}", sources.len(), root.display());
    let violations = all_violations(&sources);
    assert!(violations.is_empty(), "\n{}", violations.join("\n"));
}

fn planted(path: &str, text: &str) -> Vec<String> {
    all_violations(&[Source { path: path.into(), text: text.into() }])
}

#[test]
fn import_from_a_higher_layer_is_found() {
    let found = |path, code: &str| planted(path, &format!("//! A planted file.\n{code}\n")).len();
    assert_eq!(found("broker/storage/src/engine/mod.rs", "use crate::{state::State, log::{a, b}};"), 1);
    assert_eq!(
        found("broker/storage/src/engine/mod.rs", "use crate::{\n    state::State,\n    log::a,\n};"),
        1
    );
    assert_eq!(found("broker/storage/src/engine/reserve.rs", "use super::super::log::a;"), 1);
    assert_eq!(found("broker/replication/src/stream/sender.rs", "use crate::Replicas;"), 1, "a re-export");
    assert_eq!(found("broker/src/service/groups.rs", "fn f(x: &crate::peers::Peers) {}"), 1);
    assert_eq!(found("broker/src/listener/grpc/log.rs", "fn f(x: &crate::peers::Peers) {}"), 0);
    assert_eq!(found("broker/src/listener/grpc/log.rs", "use crate::config::Config;"), 1, "the same layer");
    assert_eq!(found("broker/storage/src/unlisted.rs", ""), 1);
}

#[test]
fn token_outside_its_allowed_files_is_found() {
    let text = "//! A planted file.\nfn f() { unsafe { g() } }\n";
    assert_eq!(planted("broker/storage/src/log/mod.rs", text).len(), 1);
    assert_eq!(planted("broker/disk/src/map.rs", text).len(), 0);
    let clock = "//! A planted file.\nlet now = std::time::Instant::now();\n";
    assert_eq!(planted("broker/storage/src/log/mod.rs", clock).len(), 1);
    let comment = "//! A planted file.\n// unsafe is a word, and so is \"unsafe\"\nlet text = \"unsafe\";\n";
    assert_eq!(planted("broker/storage/src/log/mod.rs", comment).len(), 0);
}

#[test]
fn file_without_a_header_is_found() {
    assert_eq!(planted("broker/disk/src/os.rs", "use std::fmt;\n").len(), 1);
    assert_eq!(planted("broker/disk/src/util.rs", "//! A planted file.\n").len(), 1);
}
