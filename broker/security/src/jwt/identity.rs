//! Reads the user's names and groups from the claims of a verified token. Pure.
//!
//! Names and groups that a token does not prove bring only denials, so a user who chooses an address can only lose access.
//! Fetching omitted groups would need credentials for each provider's API.

use serde_json::Value;
use std::collections::BTreeSet;

/// The strings in a claim that is a list or a single value.
pub(super) fn strings(claim: &Value) -> impl Iterator<Item = &str> {
    claim.as_array().map_or(std::slice::from_ref(claim), Vec::as_slice).iter().filter_map(Value::as_str)
}

/// Finds a claim by its name, or else by its path. Names often contain dots themselves, as URLs do.
fn find_claim<'a>(claims: &'a Value, path: &str) -> Option<&'a Value> {
    claims.get(path).or_else(|| {
        let mut fields = claims.as_object()?.iter();
        fields
            .find_map(|(name, inner)| find_claim(inner, path.strip_prefix(name.as_str())?.strip_prefix('.')?))
    })
}

/// The claim's text, if a principal can have it.
fn name_in(claim: &Value) -> Option<&str> {
    claim.as_str().filter(|name| cairn_access::check_name("a name", name).is_ok())
}

/// Returns the name in the first of `paths` that the token has. An empty claim counts as absent. So does an unverified email
/// address, because users can enter another person's. Any other unusable value gives `None`, instead of a second principal.
pub(super) fn user<'a>(claims: &'a Value, paths: &[String]) -> Option<&'a str> {
    // Amazon Cognito sends this flag as text.
    let is_unverified = claims
        .get("email_verified")
        .is_some_and(|flag| flag.as_bool() == Some(false) || flag.as_str() == Some("false"));
    let usable = paths.iter().filter(|path| !(is_unverified && path.as_str() == "email"));
    let mut found = usable.filter_map(|path| find_claim(claims, path));
    name_in(found.find(|claim| !claim.is_null() && claim.as_str() != Some(""))?)
}

/// Returns the names other than `user` by which the provider's other tokens may name the same person.
pub(super) fn other_names(claims: &Value, user: &str) -> BTreeSet<String> {
    let names = ["sub", "email"].into_iter().filter_map(|claim| name_in(claims.get(claim)?));
    // In an ACL, `User:*` is every client.
    names.filter(|name| *name != user && *name != "*").map(str::to_owned).collect()
}

/// Returns the groups in the claim at `path`, without the two names for which an ACL counts as unmatchable.
pub(super) fn groups(claims: &Value, path: &str) -> BTreeSet<String> {
    let listed = find_claim(claims, path).into_iter().flat_map(strings);
    listed.filter(|group| !["", "*"].contains(group)).map(str::to_owned).collect()
}

/// Whether the claim at `path` is kept outside the token (OpenID Connect Core, section 5.6.2). Entra ID does that above 200
/// groups, and sends only `hasgroups` where a token must fit in a URL.
pub(super) fn omits_groups(claims: &Value, path: &str) -> bool {
    let holds_groups = |name: &String| {
        path.strip_prefix(name.as_str()).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
    };
    let elsewhere = claims.get("_claim_names").and_then(Value::as_object);
    let has_flag = claims
        .get("hasgroups")
        .is_some_and(|flag| flag.as_bool() == Some(true) || flag.as_str() == Some("true"));
    elsewhere.is_some_and(|names| names.keys().any(holds_groups)) || (has_flag && path == "groups")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn first_claim_with_a_value_names_the_user() {
        let paths = ["email", "app.id", "sub"].map(String::from);
        for (claims, expected) in [
            (json!({ "email": "kim@a", "sub": "1" }), Some("kim@a")),
            (json!({ "email": "", "app": { "id": "billing" }, "sub": "1" }), Some("billing")),
            (json!({ "email": null, "sub": "1" }), Some("1")),
            (json!({ "email": "kim@a", "email_verified": true, "sub": "1" }), Some("kim@a")),
            (json!({ "email": "kim@a", "email_verified": false, "sub": "1" }), Some("1")),
            (json!({ "email": "kim@a", "email_verified": "false" }), None),
            (json!({ "email": ["kim@a"], "sub": "1" }), None),
            (json!({ "email": "kim\n", "sub": "1" }), None),
        ] {
            assert_eq!(user(&claims, &paths), expected, "{claims}");
        }
    }

    #[test]
    fn other_names_include_an_unverified_email_address() {
        let claims = json!({ "sub": "1", "email": "kim@a", "email_verified": false });
        assert_eq!(Vec::from_iter(other_names(&claims, "1")), ["kim@a"]);
        assert_eq!(Vec::from_iter(other_names(&claims, "kim")), ["1", "kim@a"]);
    }

    #[test]
    fn groups_count_as_omitted_only_if_the_token_says_so_of_their_claim() {
        for (path, claims, expected) in [
            ("groups", json!({ "_claim_names": { "groups": "src1" } }), true),
            ("groups", json!({ "_claim_names": { "groups": "src1" }, "groups": ["a"] }), true),
            ("realm.roles", json!({ "_claim_names": { "realm": "src1" } }), true),
            ("groups", json!({ "hasgroups": true }), true),
            ("groups", json!({ "_claim_names": { "group": "src1" }, "hasgroups": false }), false),
            ("roles", json!({ "_claim_names": { "groups": "src1" }, "hasgroups": true }), false),
            ("groups", json!({}), false),
        ] {
            assert_eq!(omits_groups(&claims, path), expected, "{path} in {claims}");
        }
    }
}
