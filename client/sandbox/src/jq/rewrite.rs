//! Rewrites a syntax tree where jaq's interpreter would evaluate it differently from jq.
//!
//! Most rules concern terms with no result or several. They leave a term alone if it has exactly one, which keeps common
//! expressions fast.

use cairn_jq::tree::{self, Node, binary, bind, call, pipe, step};
use jaq_core::{
    load::{
        lex::StrPart,
        parse::{BinaryOp, Def, Pattern, Term},
    },
    ops::{Cmp, Math},
    path::{Opt, Part, Path},
};
use std::mem::{replace, take};

/// Rewrites a term and everything in it.
pub(super) fn term(node: &mut Node<'_>) {
    tree::children(node).into_iter().for_each(term);
    *node = match take(node) {
        Term::BinOp(left, operator, right) => operation(*left, operator, *right),
        Term::Path(base, Path(parts)) => {
            parts.into_iter().fold(*base, |base, (part, optional)| index(base, part, optional))
        }
        Term::Obj(fields) => object(fields),
        Term::Str(format, parts) => interpolation(format, parts),
        Term::Fold(keyword, source, pattern, arguments) => {
            Term::Fold(keyword, source, pattern, fold_arguments(keyword, arguments))
        }
        Term::Label(name, body) => label(name, *body),
        Term::Break(name) => raise(Term::Var(label_variable(name))),
        Term::Def(mut definitions, rest) => {
            definitions.iter_mut().for_each(parameters);
            Term::Def(definitions, rest)
        }
        other => other,
    };
}

/// Returns whether a term yields exactly one result and cannot fail.
fn is_constant(node: &Node<'_>) -> bool {
    match node {
        Term::Id | Term::Num(_) | Term::Var(_) | Term::Arr(None) => true,
        Term::Call("null" | "true" | "false", arguments) => arguments.is_empty(),
        Term::Str(_, parts) => !parts.iter().any(|part| matches!(part, StrPart::Term(_))),
        _ => false,
    }
}

/// Returns whether a term is known to yield exactly one result or one error.
fn is_single(node: &Node<'_>) -> bool {
    match node {
        Term::Arr(_) | Term::Call("!modify" | "!modify_single", _) => true,
        Term::Call("!assign", arguments) => arguments.last().is_some_and(is_single),
        Term::Neg(inner) => is_single(inner),
        Term::BinOp(_, BinaryOp::Comma | BinaryOp::Pipe(Some(Pattern::Arr(_) | Pattern::Obj(_))), _) => false,
        Term::BinOp(left, _, right) => is_single(right) && is_single(left),
        Term::Str(None, parts) => parts.iter().all(is_single_part),
        Term::Obj(fields) => fields.iter().all(is_single_field),
        Term::Path(base, Path(parts)) => {
            is_single(base) && parts.iter().all(|(part, optional)| is_single_step(part, *optional))
        }
        other => is_constant(other),
    }
}

fn is_single_part(part: &StrPart<&str, Node<'_>>) -> bool {
    !matches!(part, StrPart::Term(inner) if !is_single(inner))
}

fn is_single_field(field: &(Node<'_>, Option<Node<'_>>)) -> bool {
    is_single(&field.0) && field.1.iter().all(is_single)
}

fn is_single_step(part: &Part<Node<'_>>, optional: Opt) -> bool {
    match (part, optional) {
        (Part::Range(None, None), _) | (_, Opt::Optional) => false,
        (Part::Index(index), _) => is_single(index),
        (Part::Range(from, to), _) => from.iter().chain(to).all(is_single),
    }
}

fn operation<'s>(left: Node<'s>, operator: BinaryOp<&'s str>, right: Node<'s>) -> Node<'s> {
    let update_with = |target, operator, operand| {
        let change = binary(Term::Id, operator, Term::Var("$!right"));
        bind(operand, "$!right", Term::Call("!modify_single", vec![target, change]))
    };
    match operator {
        // jq assigns to the paths of the target, whereas jaq interprets the target directly.
        BinaryOp::Assign => Term::Call("!assign", vec![left, right]),
        BinaryOp::Update if is_single(&right) => Term::Call("!modify_single", vec![left, right]),
        BinaryOp::Update => Term::Call("!modify", vec![left, right]),
        BinaryOp::UpdateMath(math) => update_with(left, BinaryOp::Math(math), right),
        BinaryOp::UpdateAlt => update_with(left, BinaryOp::Alt, right),
        // As a path expression, jaq's `//` keeps the false results of its left side if another is true.
        BinaryOp::Alt if !is_single(&left) => {
            let if_true = Term::IfThenElse(vec![(Term::Id, Term::Id)], Some(call("!empty").into()));
            binary(pipe(left, if_true), operator, right)
        }
        BinaryOp::Math(_) | BinaryOp::Cmp(_) => right_first(left, operator, right),
        _ => binary(left, operator, right),
    }
}

/// jq's outer loop runs over the right operand.
fn right_first<'s>(left: Node<'s>, operator: BinaryOp<&'s str>, right: Node<'s>) -> Node<'s> {
    if is_constant(&left) || is_constant(&right) || (is_single(&right) && is_single(&left)) {
        return binary(left, operator, right);
    }
    bind(right, "$!right", binary(left, operator, Term::Var("$!right")))
}

/// jq evaluates an index before the term that it indexes.
fn index<'s>(base: Node<'s>, mut part: Part<Node<'s>>, optional: Opt) -> Node<'s> {
    let indexes = tree::indexes(&mut part);
    let is_ordered = indexes.iter().all(|index| is_constant(index))
        || (is_single(&base) && indexes.iter().all(|index| is_single(index)));
    if is_ordered {
        let Term::Path(start, Path(mut parts)) = base else { return step(base, part, optional) };
        parts.push((part, optional));
        return Term::Path(start, Path(parts));
    }
    let named = indexes.into_iter().zip(["$!start", "$!end"]);
    let sources: Vec<_> = named.map(|(index, name)| (replace(index, Term::Var(name)), name)).collect();
    sources
        .into_iter()
        .rev()
        .fold(step(base, part, optional), |rest, (source, name)| bind(source, name, rest))
}

/// jaq drops the error of a key or a field if a later one has no result.
fn object<'s>(mut fields: Vec<(Node<'s>, Option<Node<'s>>)>) -> Node<'s> {
    let Some(last_multiple) = fields.iter().rposition(|field| !is_single_field(field)) else {
        return Term::Obj(fields);
    };
    let tail = Some(fields.split_off(last_multiple + 1)).filter(|tail| !tail.is_empty()).map(Term::Obj);
    let singletons = fields.into_iter().map(|(key, value)| {
        if is_constant(&key) {
            return Term::Obj(vec![(key, value)]);
        }
        let value = value.unwrap_or_else(|| step(Term::Id, Part::Index(Term::Var("$!key")), Opt::Essential));
        bind(key, "$!key", Term::Obj(vec![(Term::Var("$!key"), Some(value))]))
    });
    let merge =
        |rest, first| bind(first, "$!left", binary(Term::Var("$!left"), BinaryOp::Math(Math::Add), rest));
    singletons.chain(tail).rev().reduce(merge).unwrap_or_default()
}

/// jq joins the parts of a string with `+`, so the last one is the outer loop.
fn interpolation<'s>(format: Option<&'s str>, mut parts: Vec<StrPart<&'s str, Node<'s>>>) -> Node<'s> {
    let mut terms = parts.iter().enumerate().filter(|(_, part)| matches!(part, StrPart::Term(_)));
    match (terms.next(), terms.next_back()) {
        (Some(_), Some((last, _))) if !parts.iter().all(is_single_part) => {
            let tail = Term::Str(format, parts.split_off(last));
            right_first(interpolation(format, parts), BinaryOp::Math(Math::Add), tail)
        }
        _ => Term::Str(format, parts),
    }
}

/// In jq, the next state is the last result of the update, or null. jaq continues with every result.
fn fold_arguments<'s>(keyword: &str, mut arguments: Vec<Node<'s>>) -> Vec<Node<'s>> {
    match (keyword, arguments.as_mut_slice()) {
        ("reduce", [_, update]) if !is_single(update) => {
            *update = Term::Call("!last_or_null", vec![take(update)]);
            arguments
        }
        // The state becomes the record of all results of the update.
        ("foreach", [initial, update, extract @ ..]) if extract.len() < 2 && !is_single(update) => {
            let record = |inner| Term::Call("!record", vec![inner]);
            vec![
                pipe(take(initial), record(Term::Id)),
                pipe(call("!last_recorded"), record(take(update))),
                pipe(call("!replay"), extract.first_mut().map(take).unwrap_or_default()),
            ]
        }
        _ => arguments,
    }
}

/// In jq, `break` raises an error that its label catches, so a `try` between them catches it first.
fn label<'s>(name: &'s str, body: Node<'s>) -> Node<'s> {
    let is_own = binary(Term::Id, BinaryOp::Cmp(Cmp::Eq), Term::Var(label_variable(name)));
    let handler = Term::IfThenElse(vec![(is_own, call("!empty"))], Some(raise(Term::Id).into()));
    bind(call("!label"), label_variable(name), Term::TryCatch(body.into(), Some(handler.into())))
}

/// Without its `$`, a label's name differs from that of every variable.
fn label_variable(name: &str) -> &str {
    name.trim_start_matches('$')
}

fn raise(error: Node<'_>) -> Node<'_> {
    Term::Call("!error", vec![error])
}

/// In jq, the parameter `$name` also defines the filter `name`.
fn parameters(definition: &mut Def<&str>) {
    let calls = tree::calls(&mut definition.body);
    let is_called = |name: &&str| name.strip_prefix('$').is_some_and(|name| calls.contains(&(name, 0)));
    if !definition.args.iter().any(is_called) {
        return;
    }
    for parameter in definition.args.iter_mut().rev() {
        if let Some(name) = parameter.strip_prefix('$') {
            definition.body = bind(call(name), replace(parameter, name), take(&mut definition.body));
        }
    }
}
