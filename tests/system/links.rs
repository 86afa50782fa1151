//! Checks the links and anchors in Markdown files, the manual's paths in all other files, and the manual's index.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

const INDEX: &str = "docs/README.md";
/// Directories that tools create.
const GENERATED: [&str; 7] =
    [".git", "__pycache__", "artifacts", "cairn-data", "corpus", "node_modules", "target"];

/// The text of each file, by its path from the project's root. Directories, symbolic links and binary files have an empty text.
type Files = BTreeMap<String, String>;

fn read_tree(root: &Path, directory: &Path, files: &mut Files) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if GENERATED.iter().any(|name| path.ends_with(name)) || path.join("CACHEDIR.TAG").exists() {
            continue;
        }
        let name = path.strip_prefix(root).unwrap().to_string_lossy().into_owned();
        let text = fs::read_to_string(&path).ok().filter(|_| !path.is_symlink());
        files.insert(name, text.unwrap_or_default());
        if path.is_dir() && !path.is_symlink() {
            read_tree(root, &path, files);
        }
    }
}

/// The lines outside fenced code blocks.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    let mut is_code = false;
    text.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        is_code ^= is_fence;
        !is_code && !is_fence
    })
}

/// The anchors that GitHub derives from the headings. A repeated heading gets a numbered one.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for heading in prose(text).filter(|line| line.starts_with('#')) {
        let mut anchor = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        anchor.retain(|c| c.is_alphanumeric() || "-_".contains(c));
        let mut candidate = anchor.clone();
        let mut repeats = 0;
        while !anchors.insert(candidate) {
            repeats += 1;
            candidate = format!("{anchor}-{repeats}");
        }
    }
    anchors
}

/// The targets of a page's relative links and link definitions, as paths from the project's root.
fn links(page: &str, text: &str) -> Vec<String> {
    let text = prose(text).collect::<Vec<_>>().join("\n");
    let without_code = |paragraph: &str| paragraph.split('`').step_by(2).collect::<String>() + "\n";
    let text: String = text.split("\n\n").map(without_code).collect();
    let inline = text.split("](").skip(1);
    let defined = text.lines().filter_map(|line| Some(line.strip_prefix('[')?.split_once("]: ")?.1));
    let targets = inline.chain(defined).filter_map(|rest| rest.split([')', ' ']).next());
    targets.filter(|target| !target.contains(':')).map(|target| resolve(page, target)).collect()
}

fn resolve(page: &str, target: &str) -> String {
    if target.starts_with('#') {
        return format!("{page}{target}");
    }
    let mut parts: Vec<&str> = page.split('/').collect();
    parts.pop();
    for part in target.split('/').filter(|part| !["", "."].contains(part)) {
        if part == ".." && parts.last().is_some_and(|last| *last != "..") {
            parts.pop();
        } else {
            parts.push(part);
        }
    }
    parts.join("/")
}

/// The paths of manual pages that occur anywhere in a text, with their anchors.
fn mentions(text: &str) -> impl Iterator<Item = &str> {
    text.match_indices("docs/").filter_map(|(start, _)| {
        let word = text[start..].split(|c: char| !c.is_alphanumeric() && !"/-_.#".contains(c)).next()?;
        let word = word.trim_end_matches('.');
        (word.ends_with(".md") || word.contains(".md#")).then_some(word)
    })
}

fn broken_links(files: &Files) -> BTreeSet<String> {
    let mut broken = BTreeSet::new();
    for (path, text) in files {
        let links = if path.ends_with(".md") { links(path, text) } else { Vec::new() };
        for target in mentions(text).chain(links.iter().map(String::as_str)) {
            let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
            let needs_anchor = file.ends_with(".md") && !anchor.is_empty();
            if files.get(file).is_none_or(|text| needs_anchor && !anchors(text).contains(anchor)) {
                broken.insert(format!("{path} -> {target}"));
            }
        }
    }
    broken
}

/// The pages that their index does not link to. Decision records have an index of their own.
fn unlisted_pages(files: &Files) -> Vec<&str> {
    let is_listed = |page: &str| {
        let index = match page.split_once("/decisions/") {
            Some((_, name)) if name != "README.md" => resolve(page, "README.md"),
            _ => INDEX.to_owned(),
        };
        let links = links(&index, files.get(&index).map_or("", String::as_str));
        links.iter().any(|link| link == page || format!("{link}/README.md") == page)
    };
    let paths = files.keys().map(String::as_str);
    paths
        .filter(|path| {
            path.starts_with("docs/") && path.ends_with(".md") && *path != INDEX && !is_listed(path)
        })
        .collect()
}

fn files_of(files: &[(&str, &str)]) -> Files {
    files.iter().map(|&(path, text)| (path.to_owned(), text.to_owned())).collect()
}

#[test]
fn every_link_resolves_and_every_page_is_listed() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut files = Files::new();
    read_tree(root, root, &mut files);
    // The examples below are broken on purpose.
    files.get_mut(file!()).expect("the tree includes this file").clear();
    let broken = broken_links(&files);
    let unlisted = unlisted_pages(&files);
    assert!(broken.is_empty() && unlisted.is_empty(), "broken: {broken:#?}\nnot in the index: {unlisted:#?}");
}

#[test]
fn missing_files_and_anchors_are_found() {
    let files = files_of(&[
        ("docs/a.md", "# The `x.y` key\n## B\n## B\n```\n# C\n[](code)\n```\n[](#the-xy-key) [](#c)"),
        ("docs/b/b.md", "[](../a.md#b-1) [`a`](a.md) `[](code)` [](https://example.com)\n[d]: d.md"),
        ("main.rs", "// See docs/a.md#b, docs/a.md#e and docs/f.md."),
    ]);
    let expected = [
        "docs/a.md -> docs/a.md#c",
        "docs/b/b.md -> docs/b/a.md",
        "docs/b/b.md -> docs/b/d.md",
        "main.rs -> docs/a.md#e",
        "main.rs -> docs/f.md",
    ];
    assert_eq!(Vec::from_iter(broken_links(&files)), expected);
}

#[test]
fn unlisted_pages_and_decisions_are_found() {
    let files = files_of(&[
        (INDEX, "[](a.md) [](decisions/)"),
        ("docs/a.md", "[](b.md)"),
        ("docs/b.md", ""),
        ("docs/decisions/README.md", "[](1.md)"),
        ("docs/decisions/1.md", ""),
        ("docs/decisions/2.md", ""),
    ]);
    assert_eq!(unlisted_pages(&files), ["docs/b.md", "docs/decisions/2.md"]);
}
