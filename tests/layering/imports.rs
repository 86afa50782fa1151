//! Parses the modules of the product's crates, and resolves the paths that they name. Skips test code.

use super::{
    PRODUCT,
    source::{Source, is_in},
    tokens::{is_word_character, item_length, tokens},
};
use std::collections::{BTreeMap, BTreeSet};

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
pub(super) struct Import<'a> {
    pub(super) file: &'a str,
    pub(super) from: Segments<'a>,
    pub(super) to: Segments<'a>,
}

impl Import<'_> {
    /// The two sibling modules that contain the ends of the import. `None` if one end contains the other.
    pub(super) fn siblings(&self) -> Option<(&[&str], &[&str])> {
        let fork = self.from.iter().zip(&self.to).position(|(from, to)| from != to)?;
        Some((&self.from[..=fork], &self.to[..=fork]))
    }
}

/// The absolute path of a file's module. `None` for test code.
pub(super) fn module_path(file: &str) -> Option<Segments<'_>> {
    let (directory, rest) = file.trim_end_matches(".rs").split_once("/src/")?;
    let names = rest.split('/').filter(|name| !["mod", "lib"].contains(name));
    let path: Segments<'_> = [directory].into_iter().chain(names).collect();
    (!path.iter().any(|name| name.ends_with("tests"))).then_some(path)
}

/// Modules by absolute path.
#[derive(Default)]
pub(super) struct Modules<'a>(BTreeMap<Segments<'a>, Module<'a>>);

impl<'a> Modules<'a> {
    /// Limits the re-exports that one lookup follows, because globs may import each other.
    const HOPS_MAX: u32 = 6;

    /// Parses the product's code among `sources`.
    pub(super) fn of(sources: &'a [Source]) -> Self {
        let mut modules = Self::default();
        for source in sources.iter().filter(|source| is_in(PRODUCT, &source.path)) {
            if let Some(path) = module_path(&source.path) {
                modules.parse(&source.path, path, &tokens(&source.text));
            }
        }
        modules
    }

    /// Returns the imports between modules. An import ends at the first module that is not an ancestor of the importer.
    pub(super) fn imports(&self) -> BTreeSet<Import<'a>> {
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
    pub(super) fn file_imports(&self) -> BTreeMap<&'a str, BTreeSet<&'a str>> {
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
