//! The messages of OpenID Connect's authorization code flow with PKCE (RFC 7636), on the client's side.

use crate::scram;
use aws_lc_rs::digest::{SHA256, digest};
use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// An error repeats at most this much of the provider's description.
const DESCRIPTION_CHARACTERS_MAX: usize = 300;

/// What the flow needs of a provider's discovery document.
#[derive(Debug, Deserialize)]
pub struct Provider {
    issuer: String,
    authorization_endpoint: String,
    /// The URL that exchanges a code for tokens.
    pub token_endpoint: String,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

impl Provider {
    /// The URL of an issuer's discovery document.
    #[must_use]
    pub fn discovery_url(issuer: &str) -> String {
        format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'))
    }

    /// Parses the discovery document of `issuer`.
    ///
    /// # Errors
    /// The document is invalid, belongs to another issuer, or names an endpoint without TLS.
    pub fn parse(json: &[u8], issuer: &str) -> Result<Self, String> {
        let provider: Self = serde_json::from_slice(json)
            .map_err(|error| format!("it is not a discovery document: {error}"))?;
        if provider.issuer != issuer {
            return Err(format!("it names the issuer {:?}, but oauth-issuer is {issuer:?}", provider.issuer));
        }
        let is_https =
            |url: &str| url.starts_with("https://") && url.bytes().all(|byte| byte.is_ascii_graphic());
        if !is_https(&provider.authorization_endpoint) || !is_https(&provider.token_endpoint) {
            return Err("its authorization_endpoint and token_endpoint must be https:// URLs".into());
        }
        Ok(provider)
    }

    fn needs_secret_in_body(&self) -> bool {
        let has = |name: &str| {
            self.token_endpoint_auth_methods_supported.iter().flatten().any(|method| method == name)
        };
        has("client_secret_post") && !has("client_secret_basic")
    }
}

/// One login of one browser. It has no `Debug` output.
pub struct Attempt<'a> {
    /// The client's id at the provider.
    pub client_id: &'a str,
    /// The URL that the provider sends the browser back to.
    pub redirect_uri: &'a str,
    /// Random text that the browser keeps. The state, the nonce and the code verifier derive from it, so no broker stores them.
    pub secret: &'a str,
}

impl Attempt<'_> {
    fn derive(&self, purpose: &str) -> String {
        hash(&format!("{purpose}:{}", self.secret))
    }

    /// The `nonce` that the ID token must have.
    #[must_use]
    pub fn nonce(&self) -> String {
        self.derive("nonce")
    }

    /// The URL of the provider's login page. `scopes` has commas or spaces between the scopes besides `openid`.
    #[must_use]
    pub fn authorization_url(&self, provider: &Provider, scopes: &str) -> String {
        let others = scopes.split([',', ' ']).filter(|scope| !["", "openid"].contains(scope));
        let query = form(&[
            ("response_type", "code"),
            ("client_id", self.client_id),
            ("redirect_uri", self.redirect_uri),
            ("scope", &Vec::from_iter(["openid"].into_iter().chain(others)).join(" ")),
            ("state", &self.derive("state")),
            ("nonce", &self.nonce()),
            ("code_challenge", &hash(&self.derive("verifier"))),
            ("code_challenge_method", "S256"),
        ]);
        let endpoint = &provider.authorization_endpoint;
        format!("{endpoint}{}{query}", if endpoint.contains('?') { '&' } else { '?' })
    }

    /// Returns the authorization code in the query that the browser came back with.
    ///
    /// # Errors
    /// The response belongs to another login or issuer, or the provider rejected the login.
    pub fn code<'r>(&self, response: &'r BTreeMap<String, String>, issuer: &str) -> Result<&'r str, String> {
        let field = |name: &str| response.get(name).map(String::as_str);
        // This comes first, so that a foreign link cannot put its own text on the login page.
        if !scram::is_equal(field("state").unwrap_or_default().as_bytes(), self.derive("state").as_bytes()) {
            return Err("the response does not belong to this browser's latest login: try again".into());
        }
        if field("iss").is_some_and(|sender| sender != issuer) {
            return Err("the response is not from oauth-issuer".into());
        }
        field("code").ok_or_else(|| rejection(field).unwrap_or_else(|| "the provider sent no code".into()))
    }

    /// Returns the `Authorization` header and the form that exchange a code for tokens.
    #[must_use]
    pub fn token_request(
        &self,
        provider: &Provider,
        code: &str,
        client_secret: Option<&str>,
    ) -> (Option<String>, String) {
        let verifier = self.derive("verifier");
        let mut fields = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", self.redirect_uri),
            ("code_verifier", verifier.as_str()),
        ];
        let header = client_secret.filter(|_| !provider.needs_secret_in_body()).map(|secret| {
            format!("Basic {}", STANDARD.encode([self.client_id, secret].map(escape).join(":")))
        });
        if header.is_none() {
            fields.push(("client_id", self.client_id));
            fields.extend(client_secret.map(|secret| ("client_secret", secret)));
        }
        (header, form(&fields))
    }
}

/// Returns the unverified ID token in a response of the token endpoint.
///
/// # Errors
/// The provider's reason for sending none.
pub fn id_token(status: u16, json: &[u8]) -> Result<String, String> {
    let response: Value = serde_json::from_slice(json).unwrap_or_default();
    let field = |name: &str| response.get(name)?.as_str();
    field("id_token").map(str::to_owned).ok_or_else(|| {
        rejection(field)
            .unwrap_or_else(|| format!("the token endpoint responded with status {status} and no ID token"))
    })
}

/// Describes an error response. The text is logged, so it keeps only the printable ASCII that OAuth allows.
fn rejection<'a>(field: impl Fn(&str) -> Option<&'a str>) -> Option<String> {
    let text = Vec::from_iter([field("error")?].into_iter().chain(field("error_description"))).join(": ");
    let printable = text.chars().map(|character| if character.is_ascii_graphic() { character } else { ' ' });
    Some(format!("the provider reported {}", String::from_iter(printable.take(DESCRIPTION_CHARACTERS_MAX))))
}

fn hash(text: &str) -> String {
    URL_SAFE_NO_PAD.encode(digest(&SHA256, text.as_bytes()))
}

fn escape(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

fn form(fields: &[(&str, &str)]) -> String {
    Vec::from_iter(fields.iter().map(|(name, value)| format!("{name}={}", escape(value)))).join("&")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const ATTEMPT: Attempt<'_> = Attempt { client_id: "a:b", redirect_uri: "https://c/", secret: "secret" };

    fn provider(name: &str, value: Value) -> Result<Provider, String> {
        let mut document = json!({ "issuer": "https://i", "authorization_endpoint": "https://i/a", "token_endpoint": "https://i/t" });
        document[name] = value;
        Provider::parse(document.to_string().as_bytes(), "https://i")
    }

    #[test]
    fn discovery_needs_the_same_issuer_and_https() {
        for name in ["issuer", "authorization_endpoint", "token_endpoint"] {
            for value in [json!("http://i"), json!("https://i\n"), Value::Null] {
                assert!(provider(name, value).is_err(), "{name}");
            }
        }
    }

    #[test]
    fn authorization_url_keeps_the_endpoints_query_and_hides_the_verifier() {
        let provider = provider("authorization_endpoint", json!("https://i/a?tenant=1")).unwrap();
        let url = ATTEMPT.authorization_url(&provider, "groups, openid");
        assert!(url.starts_with("https://i/a?tenant=1&") && url.contains("&scope=openid%20groups&"), "{url}");
        assert!(!url.contains(ATTEMPT.secret) && !url.contains(&ATTEMPT.derive("verifier")), "{url}");
    }

    #[test]
    fn client_authenticates_in_exactly_one_way() {
        let request = |methods, secret| {
            let provider = provider("token_endpoint_auth_methods_supported", methods).unwrap();
            let (header, form) = ATTEMPT.token_request(&provider, "code", secret);
            [header.unwrap_or_default(), form.splitn(5, '&').nth(4).unwrap_or_default().to_owned()]
        };
        assert_eq!(request(Value::Null, None), ["", "client_id=a%3Ab"]);
        let basic = format!("Basic {}", STANDARD.encode("a%3Ab:%2B"));
        assert_eq!(request(Value::Null, Some("+")), [basic.as_str(), ""]);
        assert_eq!(
            request(json!(["client_secret_post"]), Some("+")),
            ["", "client_id=a%3Ab&client_secret=%2B"]
        );
    }
}
