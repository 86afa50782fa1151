//! Finds the built-in filters that an expression needs, so that a sandbox compiles no others when it starts.
//!
//! Cairn's filters hide jaq's, also inside jaq's own definitions. `_jaq_NAME` calls the hidden native filter `NAME`.

use super::{
    builtins::{self, Data},
    rewrite,
};
use cairn_jq::{
    parse,
    tree::{self, Node, Signature},
};
use jaq_core::{
    Bind, Native,
    load::{Arena, parse::Def},
    native::Fun,
};
use std::collections::HashSet;

/// Each definition starts a line with `def`.
const DEFINITIONS: &str = include_str!("builtins.jq");

/// A native filter, with the name that the expression uses for it and its parameters.
type Named<'s> = (&'s str, Box<[Bind]>, Native<Data>);

/// The built-in filters that an expression calls, directly or indirectly.
pub(super) struct Linked<'s> {
    /// A definition comes after those that it calls.
    pub(super) definitions: Vec<Def<&'s str>>,
    pub(super) natives: Vec<Named<'s>>,
}

/// Rewrites `body`, and returns what it needs. The compiler reports the names that remain undefined.
pub(super) fn link<'s>(body: &mut Node<'s>, arena: &'s Arena) -> Result<Linked<'s>, String> {
    let mut linker = Linker {
        arena,
        own_definitions: DEFINITIONS.split("\ndef ").skip(1).collect(),
        own_natives: builtins::natives().collect(),
        jaq_definitions: jaq_core::defs().chain(jaq_std::defs()).chain(jaq_json::defs()).collect(),
        jaq_natives: jaq_core::funs().chain(jaq_std::funs()).collect(),
        seen: HashSet::new(),
        linked: Linked { definitions: Vec::new(), natives: Vec::new() },
    };
    linker.resolve_calls(body)?;
    Ok(linker.linked)
}

struct Linker<'s> {
    arena: &'s Arena,
    own_definitions: Vec<&'static str>,
    own_natives: Vec<Fun<Data>>,
    jaq_definitions: Vec<Def<&'s str>>,
    jaq_natives: Vec<Fun<Data>>,
    seen: HashSet<Signature<'s>>,
    linked: Linked<'s>,
}

impl<'s> Linker<'s> {
    fn resolve_calls(&mut self, body: &mut Node<'s>) -> Result<(), String> {
        rewrite::term(body);
        tree::calls(body).into_iter().try_for_each(|(name, arity)| self.resolve(name, arity))
    }

    fn resolve(&mut self, name: &'s str, arity: usize) -> Result<(), String> {
        if !self.seen.insert((name, arity)) {
            return Ok(());
        }
        if let Some((_, parameters, native)) = remove_native(&mut self.own_natives, name, arity) {
            self.linked.natives.push((name, parameters, native));
        } else if let Some(mut definition) = self.definition(name, arity)? {
            self.resolve_calls(&mut definition.body)?;
            self.linked.definitions.push(definition);
        } else {
            let native = remove_native(&mut self.jaq_natives, name.trim_start_matches("_jaq_"), arity);
            self.linked.natives.extend(native.map(|(_, parameters, native)| (name, parameters, native)));
        }
        Ok(())
    }

    fn definition(&self, name: &str, arity: usize) -> Result<Option<Def<&'s str>>, String> {
        let has_name =
            |text: &&&str| text.strip_prefix(name).is_some_and(|rest| rest.starts_with([':', '(']));
        for text in self.own_definitions.iter().filter(has_name) {
            let definition = parse::definition(text, self.arena)?;
            if definition.args.len() == arity {
                return Ok(Some(definition));
            }
        }
        Ok(self.jaq_definitions.iter().find(|one| one.name == name && one.args.len() == arity).cloned())
    }
}

fn remove_native(natives: &mut Vec<Fun<Data>>, name: &str, arity: usize) -> Option<Fun<Data>> {
    let position = natives.iter().position(|native| native.0 == name && native.1.len() == arity)?;
    Some(natives.swap_remove(position))
}
