//! Parses a catalog's credentials file, whose keys are those of Iceberg's REST clients. No error quotes the file.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::path::Path;

const FILE_BYTES_MAX: u64 = 4 << 20;
const KEYS: [&str; 4] = ["token", "credential", "oauth2-server-uri", "scope"];
const FORM: &str = "the catalog's credentials file needs either the line token=TOKEN, or the line \
                    credential=CLIENT_ID:SECRET with optional lines for oauth2-server-uri and scope";

/// Has no `Debug`, so that nothing can log it.
pub(super) enum Credentials {
    Token(String),
    Client(OauthClient),
}

/// The parameters of OAuth's client credentials grant.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct OauthClient {
    pub(super) id: String,
    pub(super) secret: String,
    /// The token endpoint, unless it is the catalog's own.
    pub(super) server: Option<String>,
    pub(super) scope: String,
}

impl Credentials {
    /// Blocks.
    pub(super) fn read(path: &Path) -> Result<Self, String> {
        let content = read_file(path)
            .map_err(|error| format!("cannot read the catalog's credentials file: {error}"))?;
        let text = cairn_values::file::text(&content)
            .map_err(|error| format!("cannot read the catalog's credentials file: {error}"))?;
        Self::parse(&text).ok_or_else(|| FORM.to_owned())
    }

    fn parse(text: &str) -> Option<Self> {
        let mut values = BTreeMap::new();
        for line in text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let (key, value) = line.split_once('=')?;
            if !KEYS.contains(&key.trim()) || values.insert(key.trim(), value.trim()).is_some() {
                return None;
            }
        }
        if let Some(token) = values.remove("token") {
            return (values.is_empty() && !token.is_empty()).then(|| Self::Token(token.to_owned()));
        }
        let (id, secret) = values.remove("credential")?.split_once(':')?;
        Some(Self::Client(OauthClient {
            id: id.to_owned(),
            secret: secret.to_owned(),
            server: values.remove("oauth2-server-uri").map(str::to_owned),
            scope: values.remove("scope").unwrap_or("catalog").to_owned(),
        }))
    }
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
        assert!(matches!(parsed, Some(Credentials::Token(token)) if token == "abc=="));
        let Some(Credentials::Client(client)) = Credentials::parse("credential=id:a:b") else { panic!() };
        assert_eq!([client.id, client.secret, client.scope], ["id", "a:b", "catalog"]);
        for text in
            ["", "abc", "token=", "token=a\ntoken=b", "token=a\ncredential=b:c", "credential=a", "key=a"]
        {
            assert!(Credentials::parse(text).is_none(), "{text}");
        }
    }
}
