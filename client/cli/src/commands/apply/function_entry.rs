//! A function in a declaration file. Its keys are the options of `cairn function deploy`. Does no I/O.

use super::value::{is_default, text};
use crate::{
    commands::function::{
        code::{CodeArgs, Numbers, Unions},
        deploy::{DeployArgs, parse_on_error},
        target::PoolArg,
    },
    support::position,
};
use cairn_pool::{Code, DEFAULT_POOL, Jq, Spec};
use cairn_values::setting::with_exact_unit;
use clap::ValueEnum as _;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::{
    collections::BTreeMap,
    fmt::Display,
    path::{Path, PathBuf},
};

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", expecting = "a function with name, from and to")]
pub(super) struct FunctionEntry {
    pub(super) name: String,
    #[serde(skip_serializing_if = "is_default")]
    pool: Option<String>,
    from: String,
    /// A list, or a string with commas.
    to: Value,
    #[serde(skip_serializing_if = "is_default")]
    jq: Option<String>,
    #[serde(skip_serializing)]
    jq_file: Option<PathBuf>,
    #[serde(skip_serializing)]
    wasm: Option<PathBuf>,
    /// The digest that the file `wasm` must have. Without a file, it names the module that is already deployed.
    #[serde(skip_serializing_if = "is_default")]
    pub(super) wasm_sha256: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    key: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    route: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    schema: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    message: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    numbers: Option<Value>,
    #[serde(skip_serializing_if = "is_default")]
    unions: Option<Value>,
    #[serde(skip_serializing)]
    start: Option<Value>,
    #[serde(skip_serializing_if = "is_default")]
    on_error: Option<Value>,
    #[serde(skip_serializing_if = "is_default")]
    dead_letter_topic: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    max_consecutive_failures: Option<Value>,
    #[serde(skip_serializing_if = "is_default")]
    record_timeout: Option<Value>,
    #[serde(skip_serializing_if = "is_default")]
    fuel: Option<Value>,
    #[serde(skip_serializing_if = "is_default")]
    max_output: Option<Value>,
    #[serde(skip_serializing_if = "is_default")]
    memory: Option<Value>,
    #[serde(default, skip_serializing_if = "is_default")]
    env: BTreeMap<String, Value>,
}

impl FunctionEntry {
    /// Returns the entry that declares a deployed function. It omits every default, but not `numbers` and `unions`, without which an
    /// entry would mean something else in a cluster that has the function in the other form.
    pub(super) fn of(pool: &str, name: &str, spec: &Spec) -> Self {
        fn unless<T: PartialEq>(value: T, default: T) -> Option<T> {
            (value != default).then_some(value)
        }
        let default = Spec::new(name, String::new(), Vec::new(), Code::Jq(Jq::default()));
        let limits = spec.limits;
        let default_limits = default.limits;
        let size = |bytes: u64| Value::from(with_exact_unit("bytes", &bytes.to_string()));
        let time = |time_ms: u64| Value::from(format!("{time_ms}ms"));
        let jq = match &spec.code {
            Code::Jq(jq) => Some(jq),
            Code::Wasm(_) => None,
        };
        let Jq { expression, key, route, schema, message, numbers_as_strings, wraps_unions } =
            jq.cloned().unwrap_or_default();
        Self {
            name: name.to_owned(),
            pool: unless(pool, DEFAULT_POOL).map(str::to_owned),
            from: spec.input.clone(),
            to: spec.outputs.clone().into(),
            jq: jq.map(|_| expression),
            wasm_sha256: spec.module().map(|module| module.sha256.clone()),
            key,
            route,
            schema,
            message,
            numbers: jq.map(|_| Value::from(if numbers_as_strings { "strings" } else { "typed" })),
            unions: jq.map(|_| Value::from(if wraps_unions { "wrapped" } else { "bare" })),
            on_error: unless(spec.on_error, default.on_error).map(|action| action.name().into()),
            dead_letter_topic: unless(&spec.dead_letter_topic, &default.dead_letter_topic).cloned(),
            max_consecutive_failures: unless(spec.max_consecutive_failures, default.max_consecutive_failures)
                .map(Value::from),
            record_timeout: unless(limits.timeout_ms, default_limits.timeout_ms).map(time),
            fuel: unless(limits.fuel, default_limits.fuel).map(Value::from),
            max_output: unless(limits.output_bytes, default_limits.output_bytes).map(size),
            memory: unless(limits.memory_bytes, default_limits.memory_bytes).map(size),
            env: spec.env.iter().map(|(name, value)| (name.clone(), value.as_str().into())).collect(),
            ..Self::default()
        }
    }

    pub(super) fn pool(&self) -> &str {
        self.pool.as_deref().unwrap_or(DEFAULT_POOL)
    }

    /// Returns the keys that a difference compares, with their values as text.
    pub(super) fn fields(&self) -> BTreeMap<String, String> {
        let Ok(Value::Object(mut fields)) = serde_json::to_value(self) else { return BTreeMap::new() };
        fields.retain(|key, _| !["name", "pool", "env"].contains(&key.as_str()));
        let env = self.env.iter().map(|(name, value)| (format!("env {name}"), value.clone()));
        let show = |(key, value): (String, Value)| Some((key.clone(), exact_text(&key, &value).ok()?));
        fields.into_iter().chain(env).filter_map(show).collect()
    }

    /// Returns the equivalent options of `deploy`. Paths are relative to `directory`.
    pub(super) fn options(&self, directory: &Path) -> Result<DeployArgs, String> {
        for check in [cairn_pool::check_function_name(&self.name), cairn_pool::check_pool_name(self.pool())] {
            check.map_err(|invalid| invalid.to_string())?;
        }
        Ok(DeployArgs {
            name: self.name.clone(),
            from: self.from.clone(),
            to: text("to", &self.to)?.split(',').map(str::to_owned).collect(),
            start: parsed("start", self.start.as_ref(), position::parse)?,
            on_error: parsed("on-error", self.on_error.as_ref(), parse_on_error)?,
            dead_letter_topic: self.dead_letter_topic.clone(),
            max_consecutive_failures: parsed(
                "max-consecutive-failures",
                self.max_consecutive_failures.as_ref(),
                str::parse,
            )?,
            pool: PoolArg { pool: self.pool().to_owned() },
            code: self.code_options(directory)?,
        })
    }

    fn code_options(&self, directory: &Path) -> Result<CodeArgs, String> {
        let modules = usize::from(self.wasm.is_some() || self.wasm_sha256.is_some());
        if self.jq.iter().count() + self.jq_file.iter().count() + modules != 1 {
            return Err("it needs exactly one of jq, jq-file and wasm".into());
        }
        if modules > 0 && [&self.key, &self.route, &self.schema].into_iter().any(Option::is_some) {
            return Err("key, route and schema apply only to jq".into());
        }
        if modules > 0 && self.numbers.is_some() {
            return Err("numbers applies only to jq".into());
        }
        if modules > 0 && self.unions.is_some() {
            return Err("unions applies only to jq".into());
        }
        if self.message.is_some() && self.schema.is_none() {
            return Err("message needs schema".into());
        }
        let variable = |(name, value): (&String, &Value)| Ok((name.clone(), exact_text(name, value)?));
        Ok(CodeArgs {
            jq: self.jq.clone(),
            jq_file: self.jq_file.as_ref().map(|path| directory.join(path)),
            wasm: self.wasm.as_ref().map(|path| directory.join(path)),
            key: self.key.clone(),
            route: self.route.clone(),
            schema: self.schema.clone(),
            message: self.message.clone(),
            numbers: parsed("numbers", self.numbers.as_ref(), |text| {
                Numbers::from_str(text, true).or(Err("expected typed or strings"))
            })?,
            unions: parsed("unions", self.unions.as_ref(), |text| {
                Unions::from_str(text, true).or(Err("expected bare or wrapped"))
            })?,
            env: self.env.iter().map(variable).collect::<Result<_, String>>()?,
            record_timeout: parsed("record-timeout", self.record_timeout.as_ref(), str::parse)?,
            fuel: parsed("fuel", self.fuel.as_ref(), str::parse)?,
            max_output: parsed("max-output", self.max_output.as_ref(), cairn_values::size)?,
            memory: parsed("memory", self.memory.as_ref(), cairn_values::size)?,
        })
    }
}

/// Names a function or a table in differences and problems.
pub(super) fn label(pool: &str, name: &str) -> String {
    if pool == DEFAULT_POOL { name.to_owned() } else { format!("{pool}:{name}") }
}

/// Like [`text`], but keeps the spaces around a string.
fn exact_text(key: &str, value: &Value) -> Result<String, String> {
    value.as_str().map_or_else(|| text(key, value), |string| Ok(string.to_owned()))
}

fn parsed<T, E: Display>(
    key: &str,
    value: Option<&Value>,
    parse: impl Fn(&str) -> Result<T, E>,
) -> Result<Option<T>, String> {
    value.map(|value| parse(&text(key, value)?).map_err(|problem| format!("{key}: {problem}"))).transpose()
}
