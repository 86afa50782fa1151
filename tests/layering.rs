//! Enforces the architecture: a module imports only lower layers, import cycles are small or absent, dangerous or
//! replaceable APIs are confined to specific files, and every file has a header comment. The rules are in the tables below,
//! and each is tested with a planted violation. The import rules do not apply to test code.

#![cfg(test)]

#[path = "layering/statements.rs"]
mod statements;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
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
                "dispatch",
                "error_code",
                "fetch_sessions",
                "frame_reader",
                "handlers",
                "leader_hint",
                "mutation_quota",
                "names",
                "share_sessions",
                "timer",
            ],
        ],
    },
    Layers {
        source_directory: "broker/service/src/",
        layers: &[
            &["accept"],
            &["socket"],
            &["queues"],
            &["share_groups"],
            &[
                "consumer_groups",
                "diagnostics",
                "fetch",
                "fixture",
                "former_names",
                "produce",
                "tiering",
                "transactions",
            ],
            &["groups", "schemas", "tasks"],
            &["offsets_topic"],
            &["admin"],
            &["balancer"],
            &["status"],
            &["view"],
            &["admission"],
            &["security"],
            &["connection_memory", "image_cache", "response_memory", "topic_patterns"],
            &["re2"],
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
            &["repair", "reset", "restore"],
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
            &["decode", "error", "options", "status"],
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
    Home { word: "unsafe", homes: &["broker/disk/src/map.rs"], why: "maps are the only unsafe code" },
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
            "tests/sim/tests/",
        ],
        why: "replication, the coordinator and the simulator build without Raft",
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
        homes: &["broker/kafka/", "proto/tests/", "tests/", "benches/"],
        why: "wire types stay in the listener",
    },
];

/// A source file: its path from the project's root, and its text.
struct Source {
    path: String,
    text: String,
}

fn is_in(directories: &[&str], file: &str) -> bool {
    directories.iter().any(|directory| file.starts_with(directory))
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
    let boundary = |character: Option<char>| !character.is_some_and(is_word_character);
    code.match_indices(word).any(|(at, _)| {
        boundary(code[..at].chars().next_back()) && boundary(code[at + word.len()..].chars().next())
    })
}

fn is_word_character(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

/// The length of the comment, literal, word, `::` or single character at the start of `text`.
fn token_length(text: &str) -> usize {
    let through =
        |from: usize, end: &str| text[from..].find(end).map_or(text.len(), |at| from + at + end.len());
    if let Some(raw) = text.strip_prefix("br").or_else(|| text.strip_prefix('r'))
        && let Some(body) = raw.trim_start_matches('#').strip_prefix('"')
    {
        let hashes = &raw[..raw.len() - body.len() - 1];
        return through(text.len() - body.len(), &format!("\"{hashes}"));
    }
    match text.as_bytes() {
        [b'/', b'/', ..] => through(2, "\n"),
        [b'/', b'*', ..] => through(2, "*/"),
        [b':', b':', ..] => 2,
        [b'\'', b'\\', ..] => through(3, "'"),
        [b'\'', _, b'\'', ..] => 3,
        bytes @ [b'"', ..] => {
            let mut at = 1;
            while bytes[at] != b'"' {
                at += if bytes[at] == b'\\' { 2 } else { 1 };
            }
            at + 1
        }
        _ if text.starts_with(is_word_character) => {
            text.len() - text.trim_start_matches(is_word_character).len()
        }
        _ => text.chars().next().map_or(0, char::len_utf8),
    }
}

/// Splits source text into tokens, without spaces and comments.
fn tokens(mut text: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    while !text.is_empty() {
        let (token, rest) = text.split_at(token_length(text));
        if !token.starts_with("//") && !token.starts_with("/*") {
            tokens.push(token);
        }
        text = rest.trim_start();
    }
    tokens
}

/// The number of tokens in the item, field or statement at the start of `tokens`.
fn item_length(tokens: &[&str]) -> usize {
    let mut depth = 0;
    for (index, token) in tokens.iter().enumerate() {
        match (*token, depth) {
            (";" | ",", 0) | ("}", 1) => return index + 1,
            ("}" | ")" | "]", 0) => return index,
            ("}" | ")" | "]", _) => depth -= 1,
            ("{" | "(" | "[", _) => depth += 1,
            _ => {}
        }
    }
    tokens.len()
}

/// The segments of a path. In an absolute path, the first one is the crate's directory.
type Segments<'a> = Vec<&'a str>;

/// Consumes a path or a `use` tree. Returns each of its paths with the name that it binds.
fn take_paths<'a>(tokens: &mut &[&'a str], mut path: Segments<'a>) -> Vec<(&'a str, Segments<'a>)> {
    while let [segment, "::", rest @ ..] = *tokens {
        path.push(segment);
        *tokens = rest;
    }
    let last = *tokens.split_off_first().expect("a complete path");
    if last == "{" {
        let mut paths = Vec::new();
        while tokens[0] != "}" {
            paths.extend(take_paths(tokens, path.clone()));
            *tokens = tokens.strip_prefix(&[","]).unwrap_or(tokens);
        }
        *tokens = &tokens[1..];
        return paths;
    }
    if last != "self" {
        path.push(last);
    }
    if let ["as", alias, rest @ ..] = *tokens {
        *tokens = rest;
        return vec![(alias, path)];
    }
    vec![(path.last().unwrap_or(&last), path)]
}

/// What the product code of one module defines and mentions. Paths are relative to the module.
#[derive(Default)]
struct Module<'a> {
    file: &'a str,
    children: BTreeSet<&'a str>,
    items: BTreeSet<&'a str>,
    /// The names that `use` binds. A glob has the name `*`.
    bindings: Vec<(&'a str, Segments<'a>)>,
    mentions: BTreeSet<Segments<'a>>,
}

/// A dependency between two modules of one crate.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Import<'a> {
    file: &'a str,
    from: Segments<'a>,
    to: Segments<'a>,
}

impl Import<'_> {
    /// The two sibling modules that contain the ends of the import. `None` if one end contains the other.
    fn siblings(&self) -> Option<(&[&str], &[&str])> {
        let fork = self.from.iter().zip(&self.to).position(|(from, to)| from != to)?;
        Some((&self.from[..=fork], &self.to[..=fork]))
    }
}

/// The absolute path of a file's module. `None` for test code.
fn module_path(file: &str) -> Option<Segments<'_>> {
    let (directory, rest) = file.trim_end_matches(".rs").split_once("/src/")?;
    let names = rest.split('/').filter(|name| !["mod", "lib"].contains(name));
    let path: Segments<'_> = [directory].into_iter().chain(names).collect();
    (!path.iter().any(|name| name.ends_with("tests"))).then_some(path)
}

/// Modules by absolute path.
#[derive(Default)]
struct Modules<'a>(BTreeMap<Segments<'a>, Module<'a>>);

impl<'a> Modules<'a> {
    /// Limits the re-exports that one lookup follows, because globs may import each other.
    const HOPS_MAX: u32 = 6;

    /// Parses the product's code among `sources`.
    fn of(sources: &'a [Source]) -> Self {
        let mut modules = Self::default();
        for source in sources.iter().filter(|source| is_in(PRODUCT, &source.path)) {
            if let Some(path) = module_path(&source.path) {
                modules.parse(&source.path, path, &tokens(&source.text));
            }
        }
        modules
    }

    /// Returns the imports between modules. An import ends at the first module that is not an ancestor of the importer.
    fn imports(&self) -> BTreeSet<Import<'a>> {
        let mut imports = BTreeSet::new();
        for (from, module) in &self.0 {
            let targets = module
                .mentions
                .iter()
                .filter_map(|path| self.resolve(Some(from), from, path, Self::HOPS_MAX));
            imports.extend(targets.filter(|to| to != from).map(|to| Import {
                file: module.file,
                from: from.clone(),
                to,
            }));
        }
        imports
    }

    /// Returns the files that each file imports, as `CYCLE_FILES_MAX` defines it.
    fn file_imports(&self) -> BTreeMap<&'a str, BTreeSet<&'a str>> {
        let mut imports: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for (from, module) in &self.0 {
            // An item that a macro defines has no visible definition. The module that exports it stands for one.
            let definition = |path: &Segments<'a>| {
                let resolve = |importer| self.resolve(importer, from, path, Self::HOPS_MAX);
                resolve(None).or_else(|| resolve(Some(from)))
            };
            let targets = module.mentions.iter().filter_map(definition).filter(|to| !from.starts_with(to));
            let files = targets.filter_map(|to| Some(self.0.get(&to)?.file));
            imports.entry(module.file).or_default().extend(files);
        }
        imports
    }

    fn parse(&mut self, file: &'a str, path: Segments<'a>, mut tokens: &[&'a str]) {
        let mut module = Module { file, ..Module::default() };
        loop {
            match tokens {
                [] => break,
                ["#", "[", "cfg", "(", "test", ..] | ["#", "[", "cfg", "(", "all", "(", "test", ..] => {
                    tokens = &tokens[item_length(tokens)..];
                }
                ["mod", name, next, ..] => {
                    let (item, rest) = tokens.split_at(item_length(tokens));
                    module.children.insert(name);
                    if *next == "{" {
                        self.parse(file, [&path[..], &[name]].concat(), &item[2..]);
                    }
                    tokens = rest;
                }
                ["use", rest @ ..] => {
                    tokens = rest;
                    let paths = take_paths(&mut tokens, Vec::new());
                    module.mentions.extend(paths.iter().map(|(_, path)| path.clone()));
                    module.bindings.extend(paths);
                }
                ["fn" | "struct" | "enum" | "trait" | "type" | "const" | "static", name, ..] => {
                    module.items.insert(name);
                    tokens = &tokens[1..];
                }
                // A single word with a capital letter may come from a glob.
                [word, next, ..]
                    if word.starts_with(char::is_uppercase)
                        || (*next == "::" && word.starts_with(is_word_character)) =>
                {
                    module
                        .mentions
                        .extend(take_paths(&mut tokens, Vec::new()).into_iter().map(|(_, path)| path));
                }
                [_, rest @ ..] => tokens = rest,
            }
        }
        self.0.insert(path, module);
    }

    /// Returns the module that `path` leads to from `scope`, or `None` if it leaves the crate. With an `importer`, follows
    /// the `use` declarations of that module and its ancestors, and stops at the first other module. Without one, follows
    /// all of them to the module that defines the item.
    fn resolve(
        &self,
        importer: Option<&[&str]>,
        scope: &[&'a str],
        path: &[&'a str],
        hops: u32,
    ) -> Option<Segments<'a>> {
        let Some((name, rest)) = path.split_first().filter(|_| may_enter(importer, scope)) else {
            return Some(scope.to_vec());
        };
        let next = match *name {
            "*" | "self" => scope,
            "crate" => &scope[..1],
            "super" => &scope[..scope.len() - 1],
            _ if self.0.get(scope)?.children.contains(name) => &[scope, &[name]].concat(),
            _ => return self.resolve_item(importer, scope, path, hops.checked_sub(1)?),
        };
        self.resolve(importer, next, rest, hops)
    }

    /// Resolves a path whose first segment is not a submodule of `scope`.
    fn resolve_item(
        &self,
        importer: Option<&[&str]>,
        scope: &[&'a str],
        path: &[&'a str],
        hops: u32,
    ) -> Option<Segments<'a>> {
        let module = self.0.get(scope)?;
        if let Some((_, target)) = module.bindings.iter().find(|(name, _)| *name == path[0]) {
            return self.resolve(importer, scope, &[target, &path[1..]].concat(), hops);
        }
        if module.items.contains(path[0]) {
            return Some(scope.to_vec());
        }
        module.bindings.iter().filter(|(name, _)| *name == "*").find_map(|(_, glob)| {
            let source = self.resolve(importer, scope, glob, hops)?;
            let found = self.resolve(importer.and(Some(&source[..])), &source, path, hops)?;
            Some(if may_enter(importer, &source) { found } else { source })
        })
    }
}

/// Whether a lookup for `importer` continues inside `module`.
fn may_enter(importer: Option<&[&str]>, module: &[&str]) -> bool {
    importer.is_none_or(|importer| importer.starts_with(module))
}

fn layering_violations(source: &Source, imports: &BTreeSet<Import<'_>>) -> Vec<String> {
    let layers = CRATES.iter().find(|layers| source.path.starts_with(layers.source_directory));
    let module = module_path(&source.path).and_then(|path| path.get(1).copied());
    let Some((Layers { layers, .. }, module)) = layers.zip(module) else { return Vec::new() };
    let layer_of = |module: &str| layers.iter().position(|layer| layer.contains(&module));
    let Some(from) = layer_of(module) else {
        return vec![format!("{}: give the module {module} a layer in tests/layering.rs", source.path)];
    };
    let is_allowed = |to| from < to || to == layers.len() - 1;
    imports
        .iter()
        .filter(|import| import.file == source.path)
        .filter_map(|import| import.to.get(1).copied())
        .filter(|target| *target != module && !layer_of(target).is_none_or(is_allowed))
        .map(|target| format!("{}: {module} must not import {target}", source.path))
        .collect()
}

/// The nodes of a shortest path in a directed graph, including both ends.
fn shortest_path<Node: Copy + Ord>(
    edges: &BTreeSet<(Node, Node)>,
    start: Node,
    goal: Node,
) -> Option<Vec<Node>> {
    let mut queue = VecDeque::from([vec![start]]);
    let mut seen = BTreeSet::from([start]);
    while let Some(path) = queue.pop_front() {
        let last = *path.last()?;
        if last == goal {
            return Some(path);
        }
        let onward = edges.iter().filter(|(from, to)| *from == last && seen.insert(*to));
        queue.extend(onward.map(|(_, to)| [&path[..], &[*to]].concat()));
    }
    None
}

/// Reports each import that is part of a cycle.
fn cycle_violations(imports: &BTreeSet<Import<'_>>) -> Vec<String> {
    let checked = imports.iter().filter(|import| is_in(ACYCLIC, import.file));
    let edges = checked.clone().filter_map(Import::siblings).collect();
    let violation = |import: &Import<'_>| {
        if import.from.starts_with(&import.to) && is_in(NO_ANCESTOR_ITEMS, import.file) {
            let ancestor = import.to.join("::");
            return Some(format!("{}: move what it imports from {ancestor} to a submodule", import.file));
        }
        let (from, to) = import.siblings()?;
        let cycle = [from].into_iter().chain(shortest_path(&edges, to, from)?);
        let names: Vec<_> = cycle.filter_map(|module| module.last().copied()).collect();
        Some(format!("{}: import cycle {}", import.file, names.join(" -> ")))
    };
    checked.filter_map(violation).collect()
}

/// The files that `start` imports directly or indirectly, including itself.
fn reachable<'a>(imports: &BTreeMap<&'a str, BTreeSet<&'a str>>, start: &'a str) -> BTreeSet<&'a str> {
    let mut seen = BTreeSet::from([start]);
    let mut pending = vec![start];
    while let Some(file) = pending.pop() {
        pending.extend(imports.get(file).into_iter().flatten().filter(|next| seen.insert(**next)));
    }
    seen
}

/// Reports each set of too many files that import each other, with the imports among them.
fn large_cycle_violations(modules: &Modules<'_>) -> Vec<String> {
    let imports = modules.file_imports();
    let reach: BTreeMap<_, _> = imports.keys().map(|file| (*file, reachable(&imports, file))).collect();
    let cycles: BTreeSet<BTreeSet<&str>> = reach
        .iter()
        .map(|(file, others)| others.iter().copied().filter(|other| reach[other].contains(file)).collect())
        .collect();
    let violation = |cycle: &BTreeSet<&str>| {
        let mut text =
            format!("{} files import each other; move the items that close the cycle:", cycle.len());
        for file in cycle {
            let others: Vec<&str> =
                imports[file].intersection(cycle).copied().filter(|other| other != file).collect();
            text += &format!("\n  {file} -> {}", others.join(", "));
        }
        text
    };
    cycles.iter().filter(|cycle| cycle.len() > CYCLE_FILES_MAX).map(violation).collect()
}

fn home_violations(source: &Source) -> Vec<String> {
    let mut violations = Vec::new();
    if source.path == "tests/layering.rs" {
        return violations;
    }
    for rule in HOMES {
        if rule.homes.iter().any(|home| source.path.starts_with(home)) || !source.text.contains(rule.word) {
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
    let modules = Modules::of(sources);
    let imports = modules.imports();
    let violations = |source| {
        [
            layering_violations(source, &imports),
            home_violations(source),
            header_violations(source),
            name_violations(source),
            statements::violations(source),
        ]
    };
    let cycles = [cycle_violations(&imports), large_cycle_violations(&modules)];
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
    assert_eq!(found("broker/grpc/src/peers/a.rs", "fn f(x: &crate::listener::A) {}"), 1);
    assert_eq!(found("broker/grpc/src/listener/log.rs", "fn f(x: &crate::peers::Peers) {}"), 0);
    assert_eq!(found("broker/service/src/fetch/a.rs", "use crate::produce::A;"), 1, "the same layer");
    assert_eq!(found("client/cli/src/support/a.rs", "use crate::commands::topic;"), 1);
    assert_eq!(found("broker/storage/src/unlisted.rs", ""), 1);
}

/// Plants `code` in `c/inner.rs` of a directory in which `a` imports `b`, and `b` imports `c`.
fn planted_cycles(directory: &str, code: &str) -> Vec<String> {
    let files = [
        ("lib.rs", "mod raft;"),
        ("raft/mod.rs", "mod a; mod b; mod c; mod d; pub use a::{A as Alias, *}; use std::fmt; struct Own;"),
        ("raft/a.rs", "use super::b::B; pub struct A;"),
        ("raft/b.rs", "use crate::raft::c::C;"),
        ("raft/c.rs", "mod inner;"),
        ("raft/c/inner.rs", code),
    ];
    let sources =
        files.map(|(path, text)| Source { path: format!("{directory}/src/{path}"), text: text.into() });
    cycle_violations(&Modules::of(&sources).imports())
}

#[test]
fn cycle_is_found_through_every_form_of_import() {
    for code in [
        "use crate::raft::a::A;",
        "use super::super::a;",
        "use super::{C, super::{d::D, a::{self, A}}};",
        "use crate::{\n    raft::{d as e, a::*},\n};",
        "use {std::fmt, crate::raft::a};",
        "use super::super::Alias;",
        "use super::super::A;",
        "use super::super::*; fn f(x: Alias) {}",
        "use crate::raft::{self as r}; fn f() { r::a::g::<u8>() }",
        "fn f<'x>() { g('\"', '\\'', \"//\", super::super::a::A) }",
        "mod inline { use super::super::super::a; }",
        "#[cfg(test)] mod tests { fn f() {} } use crate::raft::a;",
    ] {
        let found = planted_cycles("broker/quorum", code);
        assert_eq!(found.len(), 3, "{code}: {found:?}");
        assert_eq!(found[2], "broker/quorum/src/raft/c/inner.rs: import cycle c -> a -> b -> c");
    }
}

#[test]
fn tests_comments_strings_and_other_crates_form_no_cycle() {
    for code in [
        "use super::super::{d::a, fmt};",
        "use other::a::A;",
        "// crate::raft::a\n/* crate::raft::a */",
        "fn f() { g(\"\\\"\ncrate::raft::a\", r#\"\" crate::raft::a\"#) }",
        "#[cfg(test)] use crate::raft::{d, a};",
        "#[cfg(all(test, unix))] mod tests { use crate::raft::a; }",
    ] {
        assert_eq!(planted_cycles("client/cli", code), [""; 0], "{code}");
    }
}

#[test]
fn ancestor_item_is_found_only_where_it_is_forbidden() {
    assert_eq!(planted_cycles("client/cli", "use super::super::Own;").len(), 1);
    assert_eq!(planted_cycles("broker/service", "use super::super::Own;").len(), 0);
}

/// Checks all rules on a crate in which `a` imports `b`, `b` imports `c` through a re-export, and `c` imports `d`. Plants
/// `code` in `d`.
fn planted_chain(directory: &str, code: &str) -> Vec<String> {
    let files = [
        ("lib.rs", "mod a; mod b; mod d; mod outer; pub use a::A; pub struct Root(A);"),
        ("a.rs", "use crate::b::B; pub struct A;"),
        ("b.rs", "use crate::outer::C; pub struct B;"),
        ("outer.rs", "mod c; mod e; pub use c::*; pub use e::E;"),
        ("outer/c.rs", "use crate::d::D; pub struct C;"),
        ("outer/e.rs", "pub struct E;"),
        ("d.rs", &format!("pub struct D; {code}")),
    ];
    all_violations(&files.map(|(path, code)| Source {
        path: format!("{directory}/src/{path}"),
        text: format!("//! A planted file.\n{code}\n"),
    }))
}

#[test]
fn cycle_of_four_files_is_found_in_every_part_of_the_product() {
    for directory in ["broker/disk", "client", "proto/record"] {
        for code in ["use crate::a::A;", "use crate::A;", "use super::*; fn f(x: A) {}"] {
            let found = planted_chain(directory, code).concat();
            assert!(found.starts_with("4 files import each other"), "{code}: {found}");
            assert!(found.contains(&format!("{directory}/src/d.rs -> {directory}/src/a.rs")), "{found}");
        }
    }
    assert_eq!(planted_chain("tests/sim", "use crate::A;"), [""; 0]);
}

#[test]
fn three_files_ancestors_and_unrelated_re_exports_form_no_large_cycle() {
    for code in
        ["use crate::b::B;", "use crate::Root;", "use crate::{b::B, outer::E};", "#[cfg(test)] use crate::A;"]
    {
        assert_eq!(planted_chain("client", code), [""; 0], "{code}");
    }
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
