//! Rejects a jq function that a worker could not start, so that a mistake does not replace a working version. Runs no code.

use crate::{
    caller::Caller,
    codec::{self, fetch_schema},
    problem::{Problem, Result},
};
use cairn_jq::{Rejection, selector};
use cairn_pool::{Code, Jq, Spec};
use cairn_proto::record::schema_id::Part;

/// Checks the code of `spec`. If the function `is_new`, nothing can be lost, so only a definite mistake rejects it.
pub(super) async fn check_code(caller: &Caller, spec: &Spec, is_new: bool) -> Result<()> {
    let Code::Jq(code) = &spec.code else { return Ok(()) };
    let owned = code.clone();
    match codec::run(caller, move || cairn_jq::check(&owned)).await? {
        Ok(()) => {}
        Err(Rejection::TooComplex(_)) if is_new => {}
        Err(rejection @ Rejection::TooComplex(_)) => {
            return Err(Problem::invalid(format!("{rejection}: deploy it with cairn function deploy")));
        }
        Err(rejection @ Rejection::Invalid(..)) => return Err(Problem::invalid(rejection)),
        Err(rejection @ Rejection::Thread(_)) => return Err(Problem::internal(rejection)),
    }
    // A new function may wait for its schema.
    let selector = selector::of_outputs(code).map_err(Problem::invalid)?;
    let Some(selector) = selector.filter(|_| !is_new) else { return Ok(()) };
    for topic in &spec.outputs {
        let fault = match fetch_schema(caller, &selector, Part::Value.subject(topic)).await {
            Ok(schema) => fault_of(&schema, code).map(str::to_owned),
            // The workers may have a permission that the caller lacks.
            Err(problem) if problem.rejects_caller() => None,
            Err(problem) if matches!(problem.status, 400 | 404) => Some(problem.detail),
            Err(problem) => return Err(problem),
        };
        if let Some(fault) = fault {
            return Err(Problem::invalid(format!("cannot use the schema for topic '{topic}': {fault}")));
        }
    }
    Ok(())
}

fn fault_of(schema: &cairn_proto::v2::Schema, code: &Jq) -> Option<&'static str> {
    if schema.encrypts || schema.has_encoding_rules {
        return Some("it has encryption or encoding rules, which a function does not execute");
    }
    let is_protobuf = matches!(schema.format.parse(), Ok(cairn_schema::Format::Protobuf));
    (code.message.is_some() && !is_protobuf).then_some("it is not Protobuf, so omit the message type")
}
