//! Rewrites an expression's syntax tree where jaq's operators differ from jq's in everyday use.
//!
//! * An assignment such as `.a.b = 1` creates the missing objects. jaq fails on them.
//! * Arithmetic with a whole result yields an integer, which can index an array and prints without `.0`.
//! * Division by zero fails. jaq yields an infinity.

use jaq_core::{
    load::{
        lex::StrPart,
        parse::{BinaryOp, Term},
    },
    ops::Math,
    path::{Opt, Part, Path},
};
use std::mem::take;

type Node<'s> = Term<&'s str>;

fn pipe<'s>(left: Node<'s>, right: Node<'s>) -> Node<'s> {
    Term::BinOp(left.into(), BinaryOp::Pipe(None), right.into())
}

fn then(node: &mut Node<'_>, builtin: &'static str) {
    *node = pipe(take(node), Term::Call(builtin, Vec::new()));
}

/// Rewrites a term and everything in it.
pub(super) fn term(node: &mut Node<'_>) {
    children(node).into_iter().for_each(term);
    let Term::BinOp(left, operator, right) = node else { return };
    if let BinaryOp::Math(Math::Div) | BinaryOp::UpdateMath(Math::Div) = operator {
        then(right, "_divisor");
    }
    match operator {
        BinaryOp::Math(_) => then(node, "_whole"),
        BinaryOp::Assign | BinaryOp::Update | BinaryOp::UpdateMath(_) | BinaryOp::UpdateAlt => {
            create_objects(left)
        }
        _ => {}
    }
}

fn children<'a, 's>(node: &'a mut Node<'s>) -> Vec<&'a mut Node<'s>> {
    match node {
        Term::Id | Term::Recurse | Term::Num(_) | Term::Break(_) | Term::Var(_) | Term::Arr(None) => {
            Vec::new()
        }
        Term::Arr(Some(inner)) | Term::Neg(inner) | Term::Label(_, inner) => vec![inner],
        Term::BinOp(left, _, right) => vec![left, right],
        Term::Str(_, parts) => parts
            .iter_mut()
            .filter_map(|part| if let StrPart::Term(inner) = part { Some(inner) } else { None })
            .collect(),
        Term::Obj(fields) => {
            fields.iter_mut().flat_map(|(key, value)| [key].into_iter().chain(value)).collect()
        }
        Term::Fold(_, source, _, arguments) => arguments.iter_mut().chain([&mut **source]).collect(),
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
            let indexes = parts.iter_mut().flat_map(|(part, _)| match part {
                Part::Index(index) => [Some(index), None],
                Part::Range(from, to) => [from.as_mut(), to.as_mut()],
            });
            indexes.flatten().chain([&mut **base]).collect()
        }
    }
}

/// Makes the target of an assignment create what is missing on its paths.
fn create_objects(target: &mut Node<'_>) {
    *target = constant_path(target).unwrap_or_else(|| Term::Call("_target", vec![take(target)]));
}

/// Rewrites `.a[0]` to `_field("a") | _field(0)`, which is faster than computing the path for each record.
fn constant_path<'s>(target: &Node<'s>) -> Option<Node<'s>> {
    let Term::Path(base, Path(parts)) = target else { return None };
    let Term::Id = **base else { return None };
    parts.iter().try_fold(Term::Id, |steps, part| {
        let (Part::Index(index), Opt::Essential) = part else { return None };
        let is_constant = match index {
            Term::Str(None, parts) => !parts.iter().any(|part| matches!(part, StrPart::Term(_))),
            other => matches!(other, Term::Num(_) | Term::Var(_)),
        };
        is_constant.then(|| pipe(steps, Term::Call("_field", vec![index.clone()])))
    })
}
