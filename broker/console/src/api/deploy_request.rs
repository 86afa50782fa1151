//! The body of a deployment, and the spec that it results in. Does no I/O.

use super::functions::check_version;
use crate::problem::{Problem, Result};
use axum::http::StatusCode;
use cairn_pool::{BARE_UNIONS_LEVEL, Code, Definition, Jq, OnError, Pool, Spec};
use serde::Deserialize;
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// A new version keeps the current one's limits and form of numbers. It also keeps `unions`, `on_error`, `dead_letter_topic` and `env`,
/// unless the request has them.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct NewFunction {
    /// The input topic. A new version cannot change it.
    pub(super) from: String,
    /// The output topics.
    #[schema(min_items = 1, max_items = 16)]
    to: Vec<String>,
    /// Maps an input value to any number of output values.
    jq: String,
    /// Computes an output's key.
    key: Option<String>,
    /// Computes the names of an output's topics.
    route: Option<String>,
    /// The schema of the outputs: `input`, `latest`, `SUBJECT[:VERSION]` or `id:N`.
    schema: Option<String>,
    /// The Protobuf message type of the outputs.
    message: Option<String>,
    /// The form of Avro unions: `bare` (the default from feature level 6) or `wrapped`.
    unions: Option<String>,
    /// `dead-letter` (the default), `skip` or `stop`.
    on_error: Option<String>,
    /// The default is `NAME-dead-letters`.
    dead_letter_topic: Option<String>,
    /// Variables for the code. Every reader of the pool's topic sees them.
    env: Option<BTreeMap<String, String>>,
    /// Where a new function starts: `beginning`, `end`, an offset, `-N`, a time or an age. It is required if the input has
    /// records, unless the function's group already has offsets.
    pub(super) start: Option<String>,
    /// With `false`, the request fails with 409 if the pool has a different function of this name. The default is `true`.
    replace: Option<bool>,
    /// The request fails with 409 unless the function exists and has this `version_id`.
    expected_version_id: Option<String>,
}

impl NewFunction {
    /// Returns the spec to store in this pool, and the definition that it replaces.
    pub(super) fn plan(
        &self,
        name: &str,
        pool: &Pool,
        feature_level: u32,
    ) -> Result<(Spec, Option<Definition>)> {
        let stored = pool.definitions.get(name);
        check_version(self.expected_version_id.as_deref(), stored.and_then(|stored| stored.as_ref().ok()))?;
        let current = match stored {
            None => None,
            Some(Ok(current)) if current.spec.module().is_none() => Some(current.clone()),
            // Their chunks must be deleted in the same transaction.
            Some(_) => {
                return Err(Problem::conflict(
                    "the function has a WebAssembly module, or its definition is unreadable: replace it with cairn function deploy",
                ));
            }
        };
        let code = Code::Jq(Jq {
            expression: self.jq.clone(),
            key: self.key.clone(),
            route: self.route.clone(),
            schema: self.schema.clone(),
            message: self.message.clone(),
            numbers_as_strings: false,
            wraps_unions: feature_level < BARE_UNIONS_LEVEL,
        });
        let mut spec = Spec::new(name, self.from.clone(), self.to.clone(), code);
        if let Some(current) = &current {
            spec.keep_numbers_of(&current.spec);
            spec.keep_unions_of(&current.spec);
            spec = Spec { input: spec.input, outputs: spec.outputs, code: spec.code, ..current.spec.clone() };
        }
        if let Some(text) = &self.unions
            && let Code::Jq(jq) = &mut spec.code
        {
            jq.wraps_unions = match text.as_str() {
                "wrapped" => true,
                "bare" if feature_level >= BARE_UNIONS_LEVEL => false,
                "bare" => {
                    return Err(Problem::conflict(format!(
                        "bare unions need feature level {BARE_UNIONS_LEVEL}, and the cluster has level {feature_level}: finish its upgrade, or set unions to wrapped"
                    )));
                }
                _ => return Err(Problem::invalid("unions must be bare or wrapped")),
            };
        }
        if let Some(text) = &self.on_error {
            let found = OnError::ALL.into_iter().find(|action| action.name() == text);
            spec.on_error =
                found.ok_or_else(|| Problem::invalid("on_error must be dead-letter, skip or stop"))?;
        }
        if let Some(topic) = &self.dead_letter_topic {
            spec.dead_letter_topic.clone_from(topic);
        }
        if let Some(env) = &self.env {
            spec.env.clone_from(env);
        }
        spec.validate().map_err(Problem::invalid)?;
        pool.check_deployment(name, &spec).map_err(Problem::conflict)?;
        if self.replace == Some(false) && current.as_ref().is_some_and(|current| current.spec != spec) {
            let detail =
                format!("the pool already has a function {name}: choose another name, or replace it");
            return Err(Problem::of_status(StatusCode::CONFLICT, "FUNCTION_EXISTS", detail));
        }
        Ok((spec, current))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(from: &str, jq: &str) -> NewFunction {
        NewFunction { from: from.into(), to: vec!["out".into()], jq: jq.into(), ..NewFunction::default() }
    }

    fn pool_with(code: Code) -> Pool {
        let mut spec = Spec::new("f", "in".into(), vec!["out".into()], code);
        spec.env.insert("TOKEN".into(), "a".into());
        spec.on_error = OnError::Stop;
        spec.limits.timeout_ms = 77;
        let mut pool = Pool::default();
        pool.definitions.insert("f".into(), Ok(Definition::first(spec, "id".into(), 1, 0)));
        pool
    }

    #[test]
    fn new_version_keeps_what_the_request_omits() {
        let jq = Jq { expression: ".".into(), numbers_as_strings: true, wraps_unions: true, ..Jq::default() };
        let pool = pool_with(Code::Jq(jq.clone()));
        let (spec, current) = request("in", ".id").plan("f", &pool, BARE_UNIONS_LEVEL).unwrap();
        let code = Code::Jq(Jq { expression: ".id".into(), ..jq });
        assert_eq!(spec, Spec { code, ..current.unwrap().spec });
    }

    #[test]
    fn new_function_has_bare_unions_once_the_feature_level_allows_them() {
        let wraps = |level| request("in", ".").plan("f", &Pool::default(), level).unwrap().0.wraps_unions();
        assert_eq!([5, 6].map(wraps), [Some(true), Some(false)]);
    }

    #[test]
    fn request_selects_the_form_of_unions() {
        let pool = pool_with(Code::Jq(Jq { expression: ".".into(), wraps_unions: true, ..Jq::default() }));
        let wraps = |name, unions: &str, level| {
            let request = NewFunction { unions: Some(unions.into()), ..request("in", ".") };
            request
                .plan(name, &pool, level)
                .map(|(spec, _)| spec.wraps_unions())
                .map_err(|problem| problem.status)
        };
        assert_eq!(wraps("f", "bare", 6), Ok(Some(false)));
        assert_eq!(wraps("g", "wrapped", 6), Ok(Some(true)));
        assert_eq!(wraps("g", "bare", 5), Err(409));
        assert_eq!(wraps("g", "other", 6), Err(400));
    }

    #[test]
    fn expected_version_rejects_a_newer_a_recreated_and_a_deleted_function() {
        let pool = pool_with(Code::Jq(Jq { expression: ".".into(), ..Jq::default() }));
        let error = |name, expected: &str| {
            let request = NewFunction { expected_version_id: Some(expected.into()), ..request("in", ".id") };
            request.plan(name, &pool, BARE_UNIONS_LEVEL).err().map(|problem| problem.error)
        };
        assert_eq!(error("f", "0.1"), None);
        assert_eq!([error("f", "0.2"), error("f", "7.1"), error("g", "0.1")], [Some("FUNCTION_CHANGED"); 3]);
    }

    #[test]
    fn cycle_changed_input_and_module_are_conflicts() {
        let pool = pool_with(Code::Jq(Jq { expression: ".".into(), ..Jq::default() }));
        let module = pool_with(Code::Wasm(cairn_pool::Module { sha256: "0".repeat(64), bytes: 1 }));
        let cycle = NewFunction { to: vec!["in".into()], ..request("out", ".") };
        for (request, name, pool, status) in [
            (cycle, "g", &pool, 409),
            (request("other", "."), "f", &pool, 409),
            (request("in", "."), "f", &module, 409),
            (request("in", " "), "g", &pool, 400),
            (NewFunction { replace: Some(false), ..request("in", ".id") }, "f", &pool, 409),
        ] {
            assert_eq!(
                request.plan(name, pool, BARE_UNIONS_LEVEL).unwrap_err().status,
                status,
                "{request:?}"
            );
        }
    }
}
