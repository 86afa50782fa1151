//! Deep and expensive schemas. A test's thread has the same 2 MiB of stack as a broker's.

use super::{reasons, schema};
use crate::Level;

/// Chains definitions. `@` in `link` refers to the next one.
fn chain(length: usize, link: &str, last: &str) -> String {
    let links = (1..=length).map(|next| link.replace('@', &format!("{{'$ref':'#/all/{next}'}}")) + ",");
    format!("{{'$ref':'#/all/0','all':[{}{last}]}}", links.collect::<String>())
}

#[test]
fn long_chain_of_references_does_not_overflow_the_stack() {
    for link in ["@", "{'additionalProperties':@}", "{'items':@}", "{'oneOf':[@]}", "{'if':{},'then':@}"] {
        let old = chain(210, link, "{'maximum':1}");
        let new = chain(210, link, "{'maximum':2}");
        assert!(reasons(&old, &old, Level::Backward).is_empty());
        assert!(reasons(&old, &new, Level::Backward)[0].contains("too complex"), "{link}");
    }
    let aliases = chain(10_000, "@", "{'maximum':1}");
    assert!(reasons(&aliases, "{'maximum':2}", Level::Backward).is_empty());
    let error = schema(&chain(210, "{'not':@}", "{}")).encode(1, "1", None).unwrap_err();
    assert!(error.message.contains("too complex"));
}

#[test]
fn deepest_allowed_text_is_compared() {
    let nested = |max| format!("{}{{'maximum':{max}}}{}", "{'items':".repeat(63), "}".repeat(63));
    assert!(reasons(&nested(1), &nested(2), Level::Backward).is_empty());
}

#[test]
fn shared_definitions_are_compared_once() {
    let tree = |last| chain(40, "{'properties':{'a':@,'b':@}}", last);
    assert!(reasons(&tree("{'maximum':1}"), &tree("{'maximum':2}"), Level::Backward).is_empty());
}

#[test]
fn exponential_schema_exhausts_the_budget() {
    let doubling = chain(60, "{'allOf':[@,@]}", "{'minLength':0}");
    assert!(reasons("{}", &doubling, Level::Backward)[0].contains("too complex"));
    assert!(schema(&doubling).encode(1, "1", None).unwrap_err().message.contains("too complex"));
}
