//! Rewrites an expression's syntax tree where jaq's operators differ from jq's in everyday use.
//!
//! * An assignment such as `.a.b = 1` creates the missing objects. jaq fails on them.
//! * Arithmetic with a whole result yields an integer, which can index an array and prints without `.0`.
//! * Division by zero fails. jaq yields an infinity.

use jaq_core::{
    load::{
        lex::StrPart,
        parse::{BinaryOp, Pattern, Term},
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

/// Rewrites the target of an assignment from `.a[f]` to `. as $r | _field("a") | _field($r | f)`.
fn create_objects(target: &mut Node<'_>) {
    const ROOT: &str = "$_root";
    match target {
        Term::BinOp(left, BinaryOp::Pipe(None) | BinaryOp::Comma, right) => {
            create_objects(left);
            create_objects(right);
        }
        Term::Path(base, Path(parts)) => {
            create_objects(base);
            let from_root = |index| pipe(Term::Var(ROOT), index);
            let mut needs_root = false;
            let steps = take(parts).into_iter().fold(take(&mut **base), |steps, (part, optional)| {
                let step = |part| Term::Path(Term::Id.into(), Path(vec![(part, optional)]));
                let mut bind = |index| match index {
                    Term::Num(_) | Term::Var(_) => index,
                    Term::Str(None, ref parts)
                        if !parts.iter().any(|part| matches!(part, StrPart::Term(_))) =>
                    {
                        index
                    }
                    _ => {
                        needs_root = true;
                        from_root(index)
                    }
                };
                pipe(
                    steps,
                    match (part, optional) {
                        (Part::Index(index), Opt::Essential) => Term::Call("_field", vec![bind(index)]),
                        (Part::Index(index), _) => step(Part::Index(bind(index))),
                        (Part::Range(from, to), _) => {
                            step(Part::Range(from.map(&mut bind), to.map(&mut bind)))
                        }
                    },
                )
            });
            // A binding shares the input, so an update would copy it. Constant indexes need none.
            let binding = BinaryOp::Pipe(Some(Pattern::Var(ROOT)));
            *target = if needs_root { Term::BinOp(Term::Id.into(), binding, steps.into()) } else { steps };
        }
        _ => {}
    }
}
