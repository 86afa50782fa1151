//! Decides whether a function's expressions compile, without compiling or running them: they must parse, and define every name.
//!
//! A broker calls this on the text of a request. The parser's limits bound the time, the memory and the depth of recursion, and the
//! check has a thread of its own, whose stack fits that depth.

use crate::{
    parse::{self, Precedence},
    tree::{self, Node, Signature},
};
use cairn_pool::Jq;
use jaq_core::load::{
    Arena,
    parse::{BinaryOp, Def, Pattern, Term},
};
use std::{collections::HashMap, io, thread};

/// The variables that every expression may use.
pub const VARIABLES: [&str; 7] =
    ["$ENV", "$key", "$value", "$headers", "$partition", "$offset", "$timestamp"];

/// Fits the deepest tree in an unoptimized build. Only the pages that a check uses take memory.
const STACK_BYTES: usize = 64 << 20;

/// Why a function has not passed the check.
#[derive(Debug, thiserror::Error)]
pub enum Rejection {
    /// An expression does not compile.
    #[error("invalid {0} expression: {1}")]
    Invalid(&'static str, String),
    /// The expression exceeds the limits of the check. It may be valid.
    #[error("the {0} expression is too deeply nested or too large to check")]
    TooComplex(&'static str),
    /// The check's thread has failed.
    #[error("cannot check the expressions: {0}")]
    Thread(#[from] io::Error),
}

/// Returns the name and the number of arguments of each built-in filter. A test of the sandbox compares them with its own.
pub fn builtins() -> impl Iterator<Item = Signature<'static>> {
    let entries = include_str!("builtins.txt").split_whitespace().filter_map(|entry| entry.split_once('/'));
    entries.filter_map(|(name, arity)| Some((name, arity.parse().ok()?)))
}

/// Checks the expressions of a function, and blocks meanwhile. Their size must have passed [`cairn_pool::Spec::validate`].
///
/// # Errors
/// Returns the first mistake.
pub fn check(code: &Jq) -> Result<(), Rejection> {
    let sources =
        [("jq", Some(&code.expression)), ("key", code.key.as_ref()), ("route", code.route.as_ref())];
    let check_all = || {
        sources.into_iter().try_for_each(|(role, source)| {
            source.map_or(Ok(()), |source| check_expression(role, source, Precedence::of(code)))
        })
    };
    thread::scope(|scope| {
        let builder = thread::Builder::new().name("jq-check".into()).stack_size(STACK_BYTES);
        let joined = builder.spawn_scoped(scope, check_all)?.join();
        joined.unwrap_or_else(|_panic| Err(io::Error::other("the thread has panicked").into()))
    })
}

fn check_expression(role: &'static str, source: &str, precedence: Precedence) -> Result<(), Rejection> {
    let invalid = |reason| Rejection::Invalid(role, reason);
    let arena = Arena::default();
    let parsed = parse::bounded(source, precedence, &arena).ok_or(Rejection::TooComplex(role))?;
    let mut body = parsed.map_err(invalid)?;
    let filters = builtins().map(|(name, arity)| Name::Filter(name, arity));
    let globals = filters.chain(VARIABLES.map(Name::Variable));
    Scope(globals.map(|name| (name, 1)).collect()).term(&mut body).map_err(invalid)
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Name<'s> {
    Filter(&'s str, usize),
    Variable(&'s str),
    Label(&'s str),
}

/// Counts the enclosing definitions of each name.
struct Scope<'s>(HashMap<Name<'s>, usize>);

type Checked = Result<(), String>;

impl<'s> Scope<'s> {
    fn term(&mut self, node: &mut Node<'s>) -> Checked {
        match node {
            Term::Var(name) => self.require(Name::Variable(name))?,
            Term::Break(name) => self.require(Name::Label(name))?,
            Term::Call(name, arguments) => self.require(Name::Filter(name, arguments.len()))?,
            Term::Str(Some(format), _) => self.require(Name::Filter(format, 0))?,
            Term::Label(name, body) => return self.with(&[Name::Label(name)], |scope| scope.term(body)),
            Term::Def(definitions, rest) => return self.definitions(definitions, rest),
            Term::BinOp(source, BinaryOp::Pipe(Some(pattern)), body) => {
                self.term(source)?;
                return self.bound(pattern, std::slice::from_mut(&mut **body));
            }
            Term::Fold(keyword, source, pattern, arguments) => {
                let (initial, steps) = match (*keyword, arguments.split_first_mut()) {
                    (_, Some((initial, steps @ [_]))) | ("foreach", Some((initial, steps @ [_, _]))) => {
                        (initial, steps)
                    }
                    _ => return Err(format!("{keyword}/{} is not defined", arguments.len())),
                };
                self.term(source)?;
                self.term(initial)?;
                return self.bound(pattern, steps);
            }
            _ => {}
        }
        for child in tree::children(node) {
            self.term(child)?;
        }
        Ok(())
    }

    /// Checks a pattern, and the terms that see its variables. Its own keys do not see them.
    fn bound(&mut self, pattern: &mut Pattern<&'s str>, terms: &mut [Node<'s>]) -> Checked {
        for key in tree::pattern_keys(pattern) {
            self.term(key)?;
        }
        let names: Vec<_> = tree::variables(pattern).into_iter().map(|name| Name::Variable(name)).collect();
        self.with(&names, |scope| terms.iter_mut().try_for_each(|term| scope.term(term)))
    }

    /// A definition sees itself and the earlier ones. The parameter `$name` also defines the filter `name`.
    fn definitions(&mut self, definitions: &mut [Def<&'s str>], rest: &mut Node<'s>) -> Checked {
        let mut defined = Vec::new();
        for Def { name, args, body } in definitions {
            let own = Name::Filter(name, args.len());
            self.add(&[own]);
            defined.push(own);
            let filters = args.iter().map(|&name| Name::Filter(name.trim_start_matches('$'), 0));
            let parameters: Vec<_> = filters.chain(args.iter().map(|&name| Name::Variable(name))).collect();
            self.with(&parameters, |scope| scope.term(body))?;
        }
        self.term(rest)?;
        self.remove(&defined);
        Ok(())
    }

    fn with(&mut self, names: &[Name<'s>], check: impl FnOnce(&mut Self) -> Checked) -> Checked {
        self.add(names);
        check(self)?;
        self.remove(names);
        Ok(())
    }

    fn add(&mut self, names: &[Name<'s>]) {
        for name in names {
            *self.0.entry(*name).or_default() += 1;
        }
    }

    fn remove(&mut self, names: &[Name<'s>]) {
        for name in names {
            self.0.entry(*name).and_modify(|count| *count -= 1);
        }
    }

    fn require(&self, name: Name<'s>) -> Checked {
        match (self.0.get(&name), name) {
            (Some(1..), _) => Ok(()),
            (_, Name::Filter(name, arity)) => Err(format!("{name}/{arity} is not defined")),
            (_, Name::Variable(name)) => Err(format!("{name} is not defined")),
            (_, Name::Label(name)) => Err(format!("the label {name} is not defined")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_jq(expression: &str) -> Result<(), Rejection> {
        check(&Jq { expression: expression.into(), ..Jq::default() })
    }

    #[test]
    fn mistake_names_its_expression() {
        let code = Jq { expression: ".".into(), route: Some("selekt(.a)".into()), ..Jq::default() };
        assert_eq!(
            check(&code).unwrap_err().to_string(),
            "invalid route expression: selekt/1 is not defined"
        );
        assert_eq!(
            check_jq("select(.a").unwrap_err().to_string(),
            "invalid jq expression: expected `)` at the end"
        );
    }

    /// `?//` adds this to the height of its body. The copy of the body for each pattern is the deepest recursion.
    const ALTERNATIVES: (&str, usize) = (". as [$a] ?// $a | ", 5);

    fn assert_limit(deepest: usize, nested: impl Fn(usize) -> String) {
        let shape = nested(1);
        let at_limit = check_jq(&nested(deepest));
        assert!(at_limit.is_ok(), "{shape}: {at_limit:?}");
        let beyond = check_jq(&nested(deepest + 1));
        assert!(matches!(beyond, Err(Rejection::TooComplex(_))), "{shape}: {beyond:?}");
    }

    #[test]
    fn every_kind_of_nesting_ends_at_the_limit() {
        // The height is `base`, plus `step` for each repetition.
        for (start, open, middle, close, base, step) in [
            ("", "(", ".", ")", 3, 3),
            ("", "[", ".", "]", 3, 3),
            ("", "{a:", ".", "}", 3, 3),
            ("", "{(", ".", "):1}", 3, 3),
            ("", "-", "1", "", 3, 1),
            ("", "try ", ".", "", 3, 1),
            ("", "map(", ".", ")", 3, 3),
            ("", "\"\\(", ".", ")\"", 3, 3),
            ("", ".[", ".", "]", 3, 4),
            ("", "def f:", ".", ";f", 3, 3),
            ("", "if ", ".", " then . end", 3, 3),
            ("", "reduce ", ".", " as $a (.;.)", 65, 2),
            ("", "label $a|", ".", "", 3, 3),
            ("", ". as $a|", ".", "", 64, 1),
            ("", ".|", ".", "", 3, 1),
            ("", ".//", ".", "", 3, 2),
            ("", "", ".", ",.", 3, 1),
            ("", "", "1", "+1", 4, 1),
            ("", "", ".a", ".a", 4, 1),
            ("", "", ".", "?", 3, 1),
            ("", "(", ".", ",.,.,.,.,.,.,.,.)", 3, 11),
            (". as ", "[", "$a", "]", 65, 64),
            (". as ", "{a:", "$a", "}", 65, 64),
            (". as $a", "", "", "?//$a", 66, 3),
        ] {
            let end = if start.is_empty() { "" } else { "|." };
            for (prefix, added) in [("", 0), ALTERNATIVES] {
                assert_limit((parse::HEIGHT_MAX - base - added) / step, |count| {
                    format!("{prefix}{start}{}{middle}{}{end}", open.repeat(count), close.repeat(count))
                });
            }
        }
    }

    #[test]
    fn nested_alternatives_end_at_the_size_limit() {
        // Each level doubles the size.
        assert_limit(15, |count| format!("{}.", ". as $a ?// $b|".repeat(count)));
    }

    #[test]
    fn long_expressions_of_usual_shapes_pass() {
        check_jq(&format!("IN({}0)", "\"a\", ".repeat(3000))).unwrap();
        check_jq(&format!("{{{}}}", "a: (.b.c // 1), ".repeat(4000))).unwrap();
        check_jq(&format!("{}.", ".a = 1 | ".repeat(2000))).unwrap();
        check_jq(&format!("if . then 1 {} end", "elif . == 1 then 2 ".repeat(3000))).unwrap();
    }
}
