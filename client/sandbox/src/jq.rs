//! The jq engine: it decodes a record, runs the function's expressions, and writes each result as an output.
//!
//! A keyed topic stays right in three ways: a tombstone in the input passes, a keyed result of `null` becomes a tombstone, and a
//! record without a result deletes its key from [`Spec::keyed_outputs`].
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
#[cfg(test)]
mod tombstone_tests;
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
use codec::{Codec, Source};
use jaq_json::{Num, Val};
use program::{Program, Variables};

/// Why a tombstone fails in a function with a key expression. Without a value, the keys of the earlier outputs are unknown.
pub const REKEYED_TOMBSTONE: &str = "the record is a tombstone or its result is null, and with --key its key could belong to another record's output: \
    for null, let that expression yield $key to pass tombstones on, as in `.id // $key`, or empty to drop them";

/// Why a result of `null` fails if the key expression finds no key for it.
const KEYLESS_DELETION: &str = "the result is null, which deletes a key, but the key expression yields no key for it: \
    let that expression yield the key to delete, or drop the result with `values`";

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
    /// Whether the key expression mentions `$value`, from which it can compute the key for a result of `null`.
    key_reads_input: bool,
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
            key_reads_input: code.key.as_deref().is_some_and(|source| source.contains("$value")),
            route: code.route.as_deref().map(|source| compile("route", source)).transpose()?,
            env: Val::obj(env.collect()),
            variables,
            codec: Codec::new(code, start, host)?,
        })
    }

    /// Writes the record's outputs. After an error, the caller discards them.
    pub(crate) fn process(&mut self, input: &Input, host: &mut Host) -> Result<(), String> {
        let Some(payload) = &input.value else {
            if !self.keeps_tombstone(input)? {
                return Ok(());
            }
            let headers = || headers(input, |_| true);
            return (0..self.spec.outputs.len())
                .try_for_each(|topic| host.write(topic, input.key.as_deref(), None, headers()));
        };
        let source = self.codec.decode(payload, input.schema_header(Part::Value), host)?;
        let mut stale = if input.key.is_some() { self.spec.keyed_outputs.clone() } else { Vec::new() };
        self.write_results(input, &source, host, |topic| stale.retain(|other| *other != topic))?;
        // The readers of these topics must not see the record, so they get only the header that its key needs.
        let headers = || headers(input, |name| name == Part::Key.header().as_bytes());
        stale.into_iter().try_for_each(|topic| host.write(topic, input.key.as_deref(), None, headers()))
    }

    /// Runs the expressions on a value, and calls `on_output` with the topic of each output.
    fn write_results(
        &mut self,
        input: &Input,
        source: &Source,
        host: &mut Host,
        mut on_output: impl FnMut(usize),
    ) -> Result<(), String> {
        let variables = self.variables(input, &source.value);
        for result in self.expression.run(source.value.clone(), &variables) {
            let result = result?;
            let is_null = matches!(result, Val::Null);
            if is_null && !self.key_reads_input && !self.keeps_tombstone(input)? {
                continue;
            }
            let new_key = self.key.as_ref().map(|program| key(program, &result, &variables, self.spec));
            let new_key = new_key.transpose().map_err(|error| format!("key expression: {error}"))?;
            let key = new_key.as_ref().unwrap_or(&input.key).as_deref();
            let keeps_key = key == input.key.as_deref();
            if is_null && key.is_none() && !keeps_key {
                return Err(KEYLESS_DELETION.into());
            }
            let is_deletion = is_null && key.is_some();
            // Any output may hold the input's key. A new key, however, may belong to another record in other topics.
            let skips_route = is_deletion && keeps_key && self.route.is_some();
            let mut write = |topic: usize| -> Result<(), String> {
                on_output(topic);
                let encoded =
                    (!is_deletion).then(|| self.codec.encode(&result, source, topic)).transpose()?;
                let keeps_value = encoded.as_ref().is_some_and(|encoded| encoded.keeps_header);
                // A header that names the schema of a replaced key or value would make consumers misread the new one.
                let kept = headers(input, |name| {
                    if name == Part::Key.header().as_bytes() {
                        return keeps_key;
                    }
                    // The route may have kept the record, with its headers, from this topic's readers.
                    !skips_route && (keeps_value || name != Part::Value.header().as_bytes())
                });
                let added = encoded.as_ref().and_then(|encoded| encoded.header.as_deref());
                let added = added.map(|value| (Part::Value.header().as_bytes(), Some(value)));
                host.write(topic, key, encoded.as_ref().map(|encoded| encoded.value), kept.chain(added))
            };
            match self.route.as_ref().filter(|_| !skips_route) {
                None => (0..self.spec.outputs.len()).try_for_each(write)?,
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

/// Returns the input's headers whose names pass `is_kept`.
fn headers(input: &Input, is_kept: impl Fn(&[u8]) -> bool) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
    let kept = input.headers.iter().filter(move |header| is_kept(&header.key));
    kept.map(|header| (&*header.key, header.value.as_deref()))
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
