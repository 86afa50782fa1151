//! Parses `as` and its destructuring patterns, and expands the alternatives of `?//`, which jaq's syntax tree lacks.

use super::{Parsed, Parser};
use crate::tree::{self, Node, binary, bind, call, pipe, string};
use jaq_core::load::parse::{BinaryOp, Pattern, Term};
use std::collections::HashSet;

/// What a level of a pattern adds to the height. Each level visits all variables below it, so patterns must stay shallow.
const PATTERN_HEIGHT: usize = 64;

impl<'s> Parser<'s> {
    /// Parses an operation, and `as PATTERN | BODY` if that follows.
    pub(super) fn binding(&mut self, has_commas: bool) -> Parsed<Node<'s>> {
        let source = self.operation(0)?;
        if !self.input.skip("as") {
            return Ok(source);
        }
        let mut fallible = Vec::new();
        let mut last = self.pattern()?;
        while self.input.skip("?//") {
            fallible.push(last);
            last = self.pattern()?;
        }
        self.input.expect("|")?;
        let size_before = self.size;
        let body = self.pipeline(has_commas)?;
        if fallible.is_empty() {
            return Ok(binary(source, BinaryOp::Pipe(Some(last)), body));
        }
        let names: Vec<_> =
            fallible.iter_mut().chain([&mut last]).flat_map(tree::variables).map(|name| *name).collect();
        // Each pattern gets a copy of the body.
        self.size = self.size.saturating_add((self.size - size_before).saturating_mul(fallible.len()));
        self.grow(names.len() + 2 * fallible.len())?;
        Ok(bind(source, "$!source", alternatives(fallible, last, names, &body)))
    }

    pub(super) fn pattern(&mut self) -> Parsed<Pattern<&'s str>> {
        self.nested(PATTERN_HEIGHT, Self::pattern_level)
    }

    fn pattern_level(&mut self) -> Parsed<Pattern<&'s str>> {
        if self.input.skip("[") {
            return Ok(Pattern::Arr(self.list(Self::pattern, ",", "]")?));
        }
        if !self.input.skip("{") {
            return Ok(Pattern::Var(self.variable_name()?));
        }
        let mut fields: Vec<_> = self.fields(Self::pattern_field)?.into_iter().flatten().collect();
        // If several fields bind one variable, jq uses the first and jaq the last.
        let mut bound: HashSet<&str> = HashSet::new();
        for (_, pattern) in &mut fields {
            let (repeated, new): (Vec<_>, _) =
                tree::variables(pattern).into_iter().partition(|name| bound.contains(**name));
            repeated.into_iter().for_each(|name| *name = "$!unused");
            bound.extend(new.into_iter().map(|name| *name));
        }
        Ok(Pattern::Obj(fields))
    }

    /// `$name: pattern` binds the field twice.
    fn pattern_field(&mut self) -> Parsed<Vec<(Node<'s>, Pattern<&'s str>)>> {
        let Some(name) = self.input.name("$") else {
            let key = self.key()?;
            self.input.expect(":")?;
            return Ok(vec![(key, self.pattern()?)]);
        };
        let inner = if self.input.skip(":") { Some(self.pattern()?) } else { None };
        let patterns = [Pattern::Var(name)].into_iter().chain(inner);
        Ok(patterns.map(|pattern| (string(name.trim_start_matches('$')), pattern)).collect())
    }
}

/// Expands `$!source as first ?// last | body`. An error moves on to the next pattern, and the other `names` are null.
fn alternatives<'s>(
    fallible: Vec<Pattern<&'s str>>,
    last: Pattern<&'s str>,
    names: Vec<&'s str>,
    body: &Node<'s>,
) -> Node<'s> {
    let attempt = |pattern| binary(Term::Var("$!source"), BinaryOp::Pipe(Some(pattern)), body.clone());
    let attempts = fallible.into_iter().rev().fold(attempt(last), |next, pattern| {
        Term::TryCatch(attempt(pattern).into(), Some(pipe(Term::Var("$!input"), next).into()))
    });
    names.into_iter().fold(bind(Term::Id, "$!input", attempts), |rest, name| bind(call("null"), name, rest))
}
