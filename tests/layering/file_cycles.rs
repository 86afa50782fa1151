//! Enforces `CYCLE_FILES_MAX`, the size limit of an import cycle in the product.

use super::{CYCLE_FILES_MAX, all_violations, imports::Modules, source::Source};
use std::collections::{BTreeMap, BTreeSet};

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
pub(super) fn violations(modules: &Modules<'_>) -> Vec<String> {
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
