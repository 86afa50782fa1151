//! Compiles and runs one jq expression with jaq.

use super::{
    builtins::{self, Data, Globals},
    rewrite,
};
use crate::outbox::Outbox;
use jaq_core::{
    Compiler, Ctx, Filter, Vars,
    compile::Undefined,
    load::{
        Arena, File, Lexer, Loader, Parser,
        lex::Token,
        parse::{Def, Term},
    },
};
use jaq_json::Val;

/// The name under which the expression joins the built-in definitions. The loader accepts a syntax tree only there.
const MAIN: &str = "_function";

/// A compiled expression.
pub(super) struct Program<'a> {
    filter: Filter<Data>,
    log: &'a Outbox,
}

impl<'a> Program<'a> {
    pub(super) fn compile(source: &str, variables: &[&'static str], log: &'a Outbox) -> Result<Self, String> {
        let source = source.strip_prefix('\u{feff}').unwrap_or(source);
        let mut body = parse(source)?;
        rewrite::term(&mut body);
        let mut definitions: Vec<Def<&str>> = builtins::definitions();
        definitions.push(Def { name: MAIN, args: Vec::new(), body });
        let arena = Arena::default();
        let modules = Loader::new(definitions).load(&arena, File { code: MAIN, path: () });
        let modules = modules.map_err(|errors| format!("{errors:?}"))?;
        let compiler =
            Compiler::default().with_funs(builtins::natives()).with_global_vars(variables.iter().copied());
        let filter = compiler.compile(modules).map_err(|errors| {
            let problems = errors.iter().flat_map(|(_, errors)| errors).map(|(name, kind)| match kind {
                Undefined::Filter(arity) => format!("{name}/{arity} is not defined"),
                _ => format!("{name} is not defined"),
            });
            problems.collect::<Vec<_>>().join(", ")
        })?;
        Ok(Self { filter, log })
    }

    /// Returns the results lazily. `halt` ends them, and `halt_error` is an error.
    pub(super) fn run(&self, input: Val, variables: &Vars<Val>) -> impl Iterator<Item = Result<Val, String>> {
        let context = Ctx::<Data>::new(Globals { lut: &self.filter.lut, log: self.log }, variables.clone());
        self.filter.id.run((context, input)).map_while(|result| {
            match result.map_err(|exception| exception.get_err()) {
                Ok(value) => Some(Ok(value)),
                Err(Ok(error)) => Some(Err(builtins::message(&error.into_val()))),
                Err(Err(exception)) => match exception.get_halt() {
                    Ok(0) => None,
                    Ok(code) => Some(Err(format!("the expression halted with code {code}"))),
                    Err(_) => Some(Err("the expression left a loop that had already ended".into())),
                },
            }
        })
    }
}

fn parse(source: &str) -> Result<Term<&str>, String> {
    let tokens = Lexer::new(source).lex().map_err(|errors| {
        errors
            .first()
            .map(|(expected, found)| syntax_error(source, expected.as_str(), found))
            .unwrap_or_default()
    })?;
    if let Some(Token("import" | "include" | "module", _)) = tokens.first() {
        return Err("a function cannot load modules; copy their definitions into the expression".into());
    }
    Parser::new(&tokens).parse(Parser::term).map_err(|errors| {
        let first = errors.first();
        first
            .map(|(expected, found)| {
                syntax_error(source, expected.as_str(), Token::opt_as_str(*found, source))
            })
            .unwrap_or_default()
    })
}

/// `found` is a slice of `source`.
fn syntax_error(source: &str, expected: &str, found: &str) -> String {
    let offset = found.as_ptr().addr().wrapping_sub(source.as_ptr().addr());
    let expected = if expected == "nothing" { "an operator or the end" } else { expected };
    match source.split_at_checked(offset) {
        Some((before, rest)) if !rest.is_empty() => {
            let line = before.split('\n').count();
            let column = before.chars().rev().take_while(|&c| c != '\n').count() + 1;
            let excerpt: String = rest.chars().take_while(|&c| c != '\n').take(20).collect();
            format!("expected {expected} at line {line}, column {column}, before `{excerpt}`")
        }
        _ => format!("expected {expected} at the end"),
    }
}
