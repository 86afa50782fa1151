//! Enforces `ACYCLIC` and `NO_ANCESTOR_ITEMS`: in those directories, sibling modules form no import cycle.

use super::{
    ACYCLIC, NO_ANCESTOR_ITEMS,
    imports::{Import, Modules},
    source::{Source, is_in},
};
use std::collections::{BTreeSet, VecDeque};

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
pub(super) fn violations(imports: &BTreeSet<Import<'_>>) -> Vec<String> {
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
    violations(&Modules::of(&sources).imports())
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
