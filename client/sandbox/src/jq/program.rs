//! Compiles and runs one jq expression with jaq's interpreter.

use super::{
    builtins::{self, Data, Globals, State},
    link,
    value::Value,
};
use crate::outbox::Outbox;
use cairn_jq::parse::{self, Precedence};
use jaq_core::{
    Compiler, Ctx, Exn, Filter, Vars,
    compile::Undefined,
    load::{Arena, File, Loader, parse::Def},
};
use jaq_json::Val;

/// The name under which the expression joins the built-in definitions. The loader accepts a syntax tree only there.
const MAIN: &str = "_function";

/// The values of the global variables, in the order of the names that [`Program::compile`] received.
pub(super) struct Variables(Vars<Value>);

impl Variables {
    pub(super) fn new(values: impl IntoIterator<Item = Val>) -> Self {
        Self(Vars::new(values.into_iter().map(Value)))
    }
}

/// A compiled expression.
pub(super) struct Program<'a> {
    filter: Filter<Data>,
    log: &'a Outbox,
    state: State,
}

impl<'a> Program<'a> {
    pub(super) fn compile(
        source: &str,
        precedence: Precedence,
        variables: &[&'static str],
        log: &'a Outbox,
    ) -> Result<Self, String> {
        let arena = Arena::default();
        let mut body = parse::expression(source, precedence, &arena)?;
        let mut linked = link::link(&mut body, &arena)?;
        linked.definitions.push(Def { name: MAIN, args: Vec::new(), body });
        let modules = Loader::new(linked.definitions).load(&arena, File { code: MAIN, path: () });
        let modules = modules.map_err(|errors| format!("{errors:?}"))?;
        let compiler =
            Compiler::default().with_funs(linked.natives).with_global_vars(variables.iter().copied());
        let filter = compiler.compile(modules).map_err(|errors| {
            let problems = errors.iter().flat_map(|(_, errors)| errors).map(|(name, kind)| match kind {
                Undefined::Filter(arity) => format!("{name}/{arity} is not defined"),
                Undefined::Var if !name.starts_with('$') => format!("the label ${name} is not defined"),
                _ => format!("{name} is not defined"),
            });
            problems.collect::<Vec<_>>().join(", ")
        })?;
        Ok(Self { filter, log, state: State::default() })
    }

    /// Returns the results lazily. `halt` ends them, and `halt_error` is an error.
    pub(super) fn run(&self, input: Val, variables: &Variables) -> impl Iterator<Item = Result<Val, String>> {
        let globals = Globals { lut: &self.filter.lut, log: self.log, state: &self.state };
        let results = self.filter.id.run((Ctx::<Data>::new(globals, variables.0.clone()), Value(input)));
        results.map_while(|result| match result {
            Ok(value) => Some(Ok(value.0)),
            Err(exception) => self.reason(exception).map(Err),
        })
    }

    /// Returns why the record fails, or `None` after `halt`.
    fn reason(&self, exception: Exn<'_, Value>) -> Option<String> {
        match exception.get_err().map_err(Exn::get_halt) {
            Ok(error) => Some(builtins::message(&error.into_val().0)),
            Err(Ok(0)) => None,
            Err(Ok(builtins::FAILED)) => Some(self.state.failure.take()),
            Err(Ok(code)) => Some(format!("the expression halted with code {code}")),
            Err(Err(_)) => Some("the interpreter raised an unexpected exception".into()),
        }
    }
}
