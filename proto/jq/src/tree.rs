//! Builds and traverses jaq's syntax tree.
//!
//! A generated name starts with `!` or `$!`, so an expression can neither use nor redefine it.

use jaq_core::{
    load::{
        lex::StrPart,
        parse::{BinaryOp, Pattern, Term},
    },
    path::{Opt, Part, Path},
};

/// A term whose names and literals borrow from the source.
pub type Node<'s> = Term<&'s str>;

/// Builds a call without arguments.
pub fn call(name: &str) -> Node<'_> {
    Term::Call(name, Vec::new())
}

pub(crate) fn string(text: &str) -> Node<'_> {
    Term::Str(None, vec![StrPart::Str(text)])
}

/// Builds `left OPERATOR right`.
pub fn binary<'s>(left: Node<'s>, operator: BinaryOp<&'s str>, right: Node<'s>) -> Node<'s> {
    Term::BinOp(left.into(), operator, right.into())
}

/// Builds `left | right`.
pub fn pipe<'s>(left: Node<'s>, right: Node<'s>) -> Node<'s> {
    binary(left, BinaryOp::Pipe(None), right)
}

/// Builds `source as $name | body`.
pub fn bind<'s>(source: Node<'s>, name: &'s str, body: Node<'s>) -> Node<'s> {
    binary(source, BinaryOp::Pipe(Some(Pattern::Var(name))), body)
}

/// Builds `base[part]`.
pub fn step<'s>(base: Node<'s>, part: Part<Node<'s>>, optional: Opt) -> Node<'s> {
    Term::Path(base.into(), Path(vec![(part, optional)]))
}

/// Returns the terms that are directly inside a term.
pub fn children<'a, 's>(node: &'a mut Node<'s>) -> Vec<&'a mut Node<'s>> {
    match node {
        Term::Id | Term::Recurse | Term::Num(_) | Term::Break(_) | Term::Var(_) | Term::Arr(None) => {
            Vec::new()
        }
        Term::Arr(Some(inner)) | Term::Neg(inner) | Term::Label(_, inner) => vec![inner],
        Term::BinOp(left, BinaryOp::Pipe(Some(pattern)), right) => {
            pattern_keys(pattern).into_iter().chain([&mut **left, &mut **right]).collect()
        }
        Term::BinOp(left, _, right) => vec![left, right],
        Term::Str(_, parts) => parts
            .iter_mut()
            .filter_map(|part| if let StrPart::Term(inner) = part { Some(inner) } else { None })
            .collect(),
        Term::Obj(fields) => {
            fields.iter_mut().flat_map(|(key, value)| [key].into_iter().chain(value)).collect()
        }
        Term::Fold(_, source, pattern, arguments) => {
            arguments.iter_mut().chain([&mut **source]).chain(pattern_keys(pattern)).collect()
        }
        Term::TryCatch(body, handler) => handler.as_deref_mut().into_iter().chain([&mut **body]).collect(),
        Term::IfThenElse(branches, otherwise) => branches
            .iter_mut()
            .flat_map(|(condition, body)| [condition, body])
            .chain(otherwise.as_deref_mut())
            .collect(),
        Term::Def(definitions, rest) => {
            definitions.iter_mut().map(|one| &mut one.body).chain([&mut **rest]).collect()
        }
        Term::Call(_, arguments) => arguments.iter_mut().collect(),
        Term::Path(base, Path(parts)) => {
            parts.iter_mut().flat_map(|(part, _)| indexes(part)).chain([&mut **base]).collect()
        }
    }
}

/// Returns the index of a step, or the bounds of its slice.
pub fn indexes<'a, 's>(part: &'a mut Part<Node<'s>>) -> Vec<&'a mut Node<'s>> {
    match part {
        Part::Index(index) => vec![index],
        Part::Range(from, to) => from.iter_mut().chain(to).collect(),
    }
}

pub(crate) fn pattern_keys<'a, 's>(pattern: &'a mut Pattern<&'s str>) -> Vec<&'a mut Node<'s>> {
    match pattern {
        Pattern::Var(_) => Vec::new(),
        Pattern::Arr(items) => items.iter_mut().flat_map(pattern_keys).collect(),
        Pattern::Obj(fields) => {
            fields.iter_mut().flat_map(|(key, inner)| [key].into_iter().chain(pattern_keys(inner))).collect()
        }
    }
}

/// Returns the names of the variables that a pattern binds.
pub(crate) fn variables<'a, 's>(pattern: &'a mut Pattern<&'s str>) -> Vec<&'a mut &'s str> {
    let mut found = Vec::new();
    let mut pending = vec![pattern];
    while let Some(pattern) = pending.pop() {
        match pattern {
            Pattern::Var(name) => found.push(name),
            Pattern::Arr(items) => pending.extend(items.iter_mut().rev()),
            Pattern::Obj(fields) => pending.extend(fields.iter_mut().rev().map(|(_, inner)| inner)),
        }
    }
    found
}

/// A filter's name and its number of arguments.
pub type Signature<'s> = (&'s str, usize);

/// Returns every call in a term.
pub fn calls<'s>(node: &mut Node<'s>) -> Vec<Signature<'s>> {
    let mut found = Vec::new();
    let mut pending = vec![node];
    while let Some(node) = pending.pop() {
        match node {
            Term::Call(name, arguments) => found.push((*name, arguments.len())),
            Term::Str(Some(format), _) => found.push((*format, 0)),
            _ => {}
        }
        pending.extend(children(node));
    }
    found
}
