//! The jq engine: it decodes a record, runs the function's expressions, and writes each result as an output.
//!
//! After an upgrade of jaq, run `.ci/extended function-jq`, which compares the results with jq's.

mod builtins;
mod codec;
mod link;
mod matches;
mod number;
mod path;
mod program;
mod read;
mod regex;
mod rewrite;
mod strings;
#[cfg(test)]
mod tests;
mod time;
mod value;
mod write;

use crate::{
    host::Host,
    outbox::Outbox,
    protocol::{self, Start},
    spec::{Input, Spec},
};
use bytes::Bytes;
use cairn_jq::parse::Precedence;
use cairn_pool::Jq;
use cairn_proto::record::schema_id::Part;
use codec::Codec;
use jaq_json::{Num, Val};
use program::{Program, Variables};

/// Why a tombstone fails in a function with a key expression. Without a value, the keys of the earlier outputs are unknown.
pub const REKEYED_TOMBSTONE: &str = "the record is a tombstone, and with --key its key could belong to another record's output: \
    for null, let that expression yield $key to pass tombstones on, as in `.id // $key`, or empty to drop them";

/// A variable's name, and how to compute it from the record and its decoded value.
type Variable = (&'static str, fn(&Input, &Val) -> Val);

const VARIABLES: [Variable; 6] = [
    ("$key", |input, _| text(input.key.as_ref())),
    ("$value", |_, value| value.clone()),
    ("$headers", |input, _| {
        let headers = input.headers.iter();
        Val::obj(headers.map(|header| (text(Some(&header.key)), text(header.value.as_ref()))).collect())
    }),
    ("$partition", |input, _| Val::Num(Num::from_integral(input.partition))),
    ("$offset", |input, _| Val::Num(Num::from_integral(input.offset))),
    ("$timestamp", |input, _| Val::Num(Num::from_integral(input.timestamp_ms))),
];

fn text(bytes: Option<&Bytes>) -> Val {
    bytes.cloned().map_or(Val::Null, Val::utf8_str)
}

/// A compiled jq function.
pub(crate) struct Engine<'a> {
    spec: &'a Spec,
    expression: Program<'a>,
    key: Option<Program<'a>>,
    route: Option<Program<'a>>,
    env: Val,
    /// The variables that the expressions mention. The engine computes no others.
    variables: Vec<Variable>,
    codec: Codec,
}

impl<'a> Engine<'a> {
    pub(crate) fn new(code: &Jq, start: &'a Start, host: &mut Host, log: &'a Outbox) -> Result<Self, String> {
        let spec = &start.spec;
        let sources = [Some(code.expression.as_str()), code.key.as_deref(), code.route.as_deref()];
        let is_used = |(name, _): &Variable| sources.iter().flatten().any(|source| source.contains(name));
        let variables: Vec<_> = VARIABLES.into_iter().filter(is_used).collect();
        let names: Vec<_> = ["$ENV"].into_iter().chain(variables.iter().map(|(name, _)| *name)).collect();
        let precedence = Precedence::of(code);
        let compile = |flag: &str, source: &str| {
            Program::compile(source, precedence, &names, log)
                .map_err(|error| format!("invalid {flag} expression: {error}"))
        };
        let env = spec.env.iter().map(|(name, value)| (name.clone().into(), value.clone().into()));
        Ok(Self {
            spec,
            expression: compile("jq", &code.expression)?,
            key: code.key.as_deref().map(|source| compile("key", source)).transpose()?,
            route: code.route.as_deref().map(|source| compile("route", source)).transpose()?,
            env: Val::obj(env.collect()),
            variables,
            codec: Codec::new(code, start, host)?,
        })
    }

    /// Writes the record's outputs. After an error, the caller discards them.
    pub(crate) fn process(&mut self, input: &Input, host: &mut Host) -> Result<(), String> {
        let headers = || input.headers.iter().map(|header| (&*header.key, header.value.as_deref()));
        let all_topics = 0..self.spec.outputs.len();
        let Some(payload) = &input.value else {
            if !self.keeps_tombstone(input)? {
                return Ok(());
            }
            return all_topics
                .into_iter()
                .try_for_each(|topic| host.write(topic, input.key.as_deref(), None, headers()));
        };
        let source = self.codec.decode(payload, input.schema_header(Part::Value), host)?;
        let variables = self.variables(input, &source.value);
        for result in self.expression.run(source.value.clone(), &variables) {
            let result = result?;
            let new_key = self.key.as_ref().map(|program| key(program, &result, &variables, self.spec));
            let new_key = new_key.transpose().map_err(|error| format!("key expression: {error}"))?;
            let key = new_key.as_ref().unwrap_or(&input.key).as_deref();
            let keeps_key = key == input.key.as_deref();
            let mut write = |topic: usize| -> Result<(), String> {
                let encoded = self.codec.encode(&result, &source, topic)?;
                // A header that names the schema of a replaced key or value would make consumers misread the new one.
                let is_stale = |name: &[u8]| {
                    (!keeps_key && name == Part::Key.header().as_bytes())
                        || (!encoded.keeps_header && name == Part::Value.header().as_bytes())
                };
                let kept = input.headers.iter().filter(|header| !is_stale(&header.key));
                let kept = kept.map(|header| (&*header.key, header.value.as_deref()));
                let added =
                    encoded.header.as_deref().map(|value| (Part::Value.header().as_bytes(), Some(value)));
                host.write(topic, key, Some(encoded.value), kept.chain(added))
            };
            match &self.route {
                None => all_topics.clone().try_for_each(write)?,
                Some(route) => route.run(result.clone(), &variables).try_for_each(|name| {
                    let topic = name.and_then(|name| topic(&name, &self.spec.outputs));
                    write(topic.map_err(|error| format!("route expression: {error}"))?)
                })?,
            }
        }
        Ok(())
    }

    /// Runs the key expression on `null`. Any other result than the input's key or none is an error, because an expression such as
    /// `.id | tostring` makes a key even of a missing value.
    fn keeps_tombstone(&self, input: &Input) -> Result<bool, String> {
        let (Some(program), Some(own_key)) = (&self.key, &input.key) else { return Ok(true) };
        let variables = self.variables(input, &Val::Null);
        let mut keys = program.run(Val::Null, &variables);
        match (keys.next(), keys.next()) {
            (None, _) => Ok(false),
            (Some(Ok(Val::TStr(key) | Val::BStr(key))), None) if *key == *own_key => Ok(true),
            _ => Err(REKEYED_TOMBSTONE.into()),
        }
    }

    fn variables(&self, input: &Input, value: &Val) -> Variables {
        let values = self.variables.iter().map(|(_, compute)| compute(input, value));
        Variables::new([self.env.clone()].into_iter().chain(values))
    }
}

fn key(program: &Program, result: &Val, variables: &Variables, spec: &Spec) -> Result<Option<Bytes>, String> {
    let mut keys = program.run(result.clone(), variables);
    match (keys.next().transpose()?, keys.next().transpose()?) {
        (None, _) => Err("it must yield one value, but yields none".into()),
        (_, Some(_)) => Err("it must yield one value, but yields several".into()),
        (Some(Val::Null), _) => Ok(None),
        (Some(Val::TStr(text) | Val::BStr(text)), _) => Ok(Some(*text)),
        (Some(other), _) => {
            let mut json = Vec::new();
            write::json(&other, &mut json, protocol::output_bytes_max(&spec.limits))?;
            Ok(Some(json.into()))
        }
    }
}

fn topic(name: &Val, topics: &[String]) -> Result<usize, String> {
    let index = match name {
        Val::TStr(name) => topics.iter().position(|topic| topic.as_bytes() == **name),
        _ => None,
    };
    index.ok_or_else(|| format!("{name} is not one of the output topics ({})", topics.join(", ")))
}
