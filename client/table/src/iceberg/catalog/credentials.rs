//! Parses a catalog's credentials file, whose keys are those of Iceberg's REST clients. No error quotes the file.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::path::Path;

use cairn_values::{secret, text::pasted_character_advice};

const FILE_BYTES_MAX: u64 = 4 << 20;
const KEYS: [&str; 6] = ["token", "credential", "oauth2-server-uri", "scope", "audience", "resource"];
const FORM: &str = "it needs either the line token=TOKEN, or the line credential=[CLIENT_ID:]SECRET with optional lines for \
                    oauth2-server-uri, scope, audience and resource";

/// Has no `Debug`, so that nothing can log it.
pub(super) enum Credentials {
    Token(String),
    Client(OauthClient),
}

/// The parameters of OAuth's client credentials grant.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct OauthClient {
    /// The token endpoint, unless it is the catalog's own.
    pub(super) server: Option<String>,
    /// The fields of the token request.
    pub(super) form: Vec<(&'static str, String)>,
}

impl Credentials {
    /// Blocks.
    pub(super) fn read(path: &Path) -> Result<Self, String> {
        let content = read_file(path)
            .map_err(|error| format!("cannot read the catalog's credentials file: {error}"))?;
        let text = cairn_values::file::text(&content)
            .map_err(|error| format!("cannot read the catalog's credentials file: {error}"))?;
        Self::parse(&text).map_err(|problem| format!("the catalog's credentials file is invalid: {problem}"))
    }

    fn parse(text: &str) -> Result<Self, String> {
        let mut values = settings(text)?;
        if let Some(token) = values.remove("token") {
            return values.is_empty().then(|| Self::Token(token.to_owned())).ok_or_else(|| FORM.to_owned());
        }
        let credential = values.remove("credential").ok_or(FORM)?;
        let (id, client_secret) = credential.split_once(':').unwrap_or(("", credential));
        let client_secret =
            secret(client_secret.trim()).map_err(|error| format!("the secret in credential {error}"))?;
        if client_secret.is_empty() {
            return Err("the secret in credential is empty".to_owned());
        }
        let fields = [
            ("grant_type", Some("client_credentials")),
            ("client_id", Some(id.trim()).filter(|id| !id.is_empty())),
            ("client_secret", Some(client_secret)),
            ("scope", values.remove("scope").or(Some("catalog"))),
            ("audience", values.remove("audience")),
            ("resource", values.remove("resource")),
        ];
        Ok(Self::Client(OauthClient {
            server: values.remove("oauth2-server-uri").map(str::to_owned),
            form: fields.into_iter().filter_map(|(name, value)| Some((name, value?.to_owned()))).collect(),
        }))
    }
}

/// Returns the values by their keys. Only `scope` may be empty.
fn settings(text: &str) -> Result<BTreeMap<&str, &str>, String> {
    let mut values = BTreeMap::new();
    let lines = text.lines().flat_map(|line| line.split('\r')).map(str::trim);
    for (number, line) in (1..).zip(lines).filter(|(_, line)| !line.is_empty() && !line.starts_with('#')) {
        let setting = line.split_once('=').map(|(key, value)| (key.trim(), value.trim()));
        let Some((key, value)) = setting.filter(|(key, _)| KEYS.contains(key)) else {
            let advice = pasted_character_advice(line, 0).unwrap_or_else(|| FORM.to_owned());
            return Err(format!("line {number} has no known key; {advice}"));
        };
        secret(value).map_err(|error| format!("{key} {error}"))?;
        if value.is_empty() && key != "scope" {
            return Err(format!("{key} is empty"));
        }
        if value.starts_with(['"', '\'']) && value.ends_with(['"', '\'']) {
            return Err(format!("{key} is in quotes; remove them"));
        }
        if value.contains(" #") || value.contains("\t#") {
            return Err(format!("line {number} ends in a comment; move that to a line of its own"));
        }
        if let Some(advice) = pasted_character_advice(value, 0).filter(|_| key != "credential") {
            return Err(format!("line {number}: {advice}"));
        }
        if values.insert(key, value).is_some() {
            return Err(format!("line {number} repeats {key}; keep one"));
        }
    }
    Ok(values)
}

/// The error omits the path, because a user may have given a token in its place.
#[expect(clippy::disallowed_methods, reason = "a configured file is not broker data")]
pub(super) fn read_file(path: &Path) -> std::io::Result<Vec<u8>> {
    let mut content = Vec::new();
    std::fs::File::open(path)?.take(FILE_BYTES_MAX).read_to_end(&mut content)?;
    Ok(content)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_has_either_a_token_or_a_client() {
        let parsed = Credentials::parse("# rotated daily\ntoken = abc==\n");
        assert!(matches!(parsed, Ok(Credentials::Token(token)) if token == "abc=="));
        for (text, expected) in [
            ("credential=id:a:b", "client_id=id client_secret=a:b scope=catalog"),
            ("credential=id : a", "client_id=id client_secret=a scope=catalog"),
            ("credential=a", "client_secret=a scope=catalog"),
            ("credential=:a:b\rscope=s", "client_secret=a:b scope=s"),
            ("resource=r\naudience=x\ncredential=a", "client_secret=a scope=catalog audience=x resource=r"),
        ] {
            let Ok(Credentials::Client(client)) = Credentials::parse(text) else { panic!("{text}") };
            let fields = Vec::from_iter(client.form.iter().map(|(name, value)| format!("{name}={value}")));
            assert_eq!(fields.join(" "), format!("grant_type=client_credentials {expected}"));
        }
    }

    #[test]
    fn invalid_file_is_explained_without_quoting_it() {
        for (text, cause) in [
            ("", "token=TOKEN"),
            ("\nhunter2=a", "line 2"),
            ("credential=", "is empty"),
            ("credential=id:", "is empty"),
            ("credential=id:“hunter2”", "typographic quotes"),
            ("token=a\ntoken=hunter2", "repeats token"),
            ("token=a\ncredential=hunter2", "either"),
            ("credential=hunter2 # new", "comment"),
            ("credential=hunter2\nscope=a\u{a0}b", "no-break space"),
            ("token=\"hunter2\"", "quotes"),
            ("token=“hunter2”", "typographic quotes"),
            ("credential=id:hunter2\u{200b}", "U+200B"),
        ] {
            let message = Credentials::parse(text).err().unwrap();
            assert!(message.contains(cause) && !message.contains("hunter2"), "{message}");
        }
    }
}
