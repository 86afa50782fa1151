//! The contents of the profile file and their TOML form. Does no I/O. Values have the same syntax as the flags.

use crate::support::{
    credentials::CredentialArgs,
    global_args::GlobalArgs,
    values::{self, DurationArg},
};
use serde::{Deserialize, Deserializer, Serialize, de::Error as _};
use std::{collections::BTreeMap, path::PathBuf, time::Duration};

/// The whole file. Unknown keys are errors: a misspelled `broker` would otherwise send commands to the default address.
#[derive(Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Profiles {
    /// The profile that applies without `--profile` or `CAIRN_PROFILE`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) current: Option<String>,
    pub(super) profiles: BTreeMap<String, Profile>,
}

/// Saved values of the global options with the same names.
#[derive(Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Profile {
    #[serde(alias = "brokers", deserialize_with = "addresses", skip_serializing_if = "Vec::is_empty")]
    pub(super) broker: Vec<String>,
    #[serde(alias = "connect_timeout", skip_serializing_if = "Option::is_none")]
    pub(super) connect_timeout: Option<Timeout>,
    #[serde(alias = "silence_timeout", skip_serializing_if = "Option::is_none")]
    pub(super) silence_timeout: Option<Timeout>,
    #[serde(alias = "request_timeout", skip_serializing_if = "Option::is_none")]
    pub(super) request_timeout: Option<Timeout>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) tls: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) username: Option<String>,
    #[serde(alias = "ca_file", skip_serializing_if = "Option::is_none")]
    pub(super) ca_file: Option<PathBuf>,
    #[serde(alias = "cert_file", skip_serializing_if = "Option::is_none")]
    pub(super) cert_file: Option<PathBuf>,
    #[serde(alias = "key_file", skip_serializing_if = "Option::is_none")]
    pub(super) key_file: Option<PathBuf>,
    #[serde(alias = "password_file", skip_serializing_if = "Option::is_none")]
    pub(super) password_file: Option<PathBuf>,
    #[serde(alias = "token_file", skip_serializing_if = "Option::is_none")]
    pub(super) token_file: Option<PathBuf>,
}

/// An option that `profile set --unset` can remove.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
#[expect(clippy::enum_variant_names, reason = "the variants are the names of the flags")]
pub(crate) enum Key {
    Broker,
    ConnectTimeout,
    SilenceTimeout,
    RequestTimeout,
    Tls,
    Username,
    CaFile,
    CertFile,
    KeyFile,
    PasswordFile,
    TokenFile,
}

/// A duration that is stored as text with a unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(try_from = "toml::Value", into = "String")]
pub(super) struct Timeout(Duration);

impl Profiles {
    /// Parses the file. The error names the line but does not quote it, because a line may hold a secret.
    pub(super) fn parse(bytes: &[u8]) -> Result<Self, String> {
        let text = &cairn_values::file::text(bytes).map_err(|error| error.to_string())?;
        toml::from_str(text).map_err(|error| {
            let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
            let line = before.matches('\n').count() + 1;
            format!("line {line}: {}", cairn_values::text::syntax_problem(text, line, &error.message()))
        })
    }

    pub(super) fn is_current(&self, name: &str) -> bool {
        self.current.as_deref() == Some(name)
    }
}

impl Profile {
    /// Removes the options in `unset`, then takes those that `changes` has.
    pub(super) fn change(&mut self, unset: &[Key], changes: Self) {
        for key in unset {
            match key {
                Key::Broker => self.broker.clear(),
                Key::ConnectTimeout => self.connect_timeout = None,
                Key::SilenceTimeout => self.silence_timeout = None,
                Key::RequestTimeout => self.request_timeout = None,
                Key::Tls => self.tls = false,
                Key::Username => self.username = None,
                Key::CaFile => self.ca_file = None,
                Key::CertFile => self.cert_file = None,
                Key::KeyFile => self.key_file = None,
                Key::PasswordFile => self.password_file = None,
                Key::TokenFile => self.token_file = None,
            }
        }
        if !changes.broker.is_empty() {
            self.broker = changes.broker;
        }
        self.connect_timeout = changes.connect_timeout.or(self.connect_timeout);
        self.silence_timeout = changes.silence_timeout.or(self.silence_timeout);
        self.request_timeout = changes.request_timeout.or(self.request_timeout);
        self.tls |= changes.tls;
        self.username = changes.username.or(self.username.take());
        self.ca_file = changes.ca_file.or(self.ca_file.take());
        self.cert_file = changes.cert_file.or(self.cert_file.take());
        self.key_file = changes.key_file.or(self.key_file.take());
        self.password_file = changes.password_file.or(self.password_file.take());
        self.token_file = changes.token_file.or(self.token_file.take());
    }

    /// Sets the options that the user has not set.
    pub(super) fn fill(&self, global: &mut GlobalArgs, is_broker_set: bool) {
        if !is_broker_set && !self.broker.is_empty() {
            global.broker.clone_from(&self.broker);
        }
        let saved = |timeout: Option<Timeout>| timeout.map(|Timeout(duration)| DurationArg(duration));
        global.connect_timeout = global.connect_timeout.or(saved(self.connect_timeout));
        global.silence_timeout = global.silence_timeout.or(saved(self.silence_timeout));
        global.request_timeout = global.request_timeout.or(saved(self.request_timeout));
        global.credentials.fill(CredentialArgs {
            tls: self.tls,
            username: self.username.clone(),
            ca_file: self.ca_file.clone(),
            cert_file: self.cert_file.clone(),
            key_file: self.key_file.clone(),
            password_file: self.password_file.clone(),
            token_file: self.token_file.clone(),
        });
    }
}

impl Timeout {
    pub(super) fn milliseconds(self) -> u64 {
        u64::try_from(self.0.as_millis()).unwrap_or(u64::MAX)
    }
}

impl From<DurationArg> for Timeout {
    fn from(DurationArg(duration): DurationArg) -> Self {
        Self(duration)
    }
}

impl From<Timeout> for String {
    fn from(timeout: Timeout) -> Self {
        match timeout.milliseconds() {
            ms if ms.is_multiple_of(1000) => format!("{}s", ms / 1000),
            ms => format!("{ms}ms"),
        }
    }
}

impl TryFrom<toml::Value> for Timeout {
    type Error = String;

    fn try_from(value: toml::Value) -> Result<Self, String> {
        let text = scalar(value).ok_or("expected a duration such as \"10s\"")?;
        text.parse::<DurationArg>().map(Self::from)
    }
}

/// Validates the name of a new profile, or another name that becomes part of a file name.
pub(crate) fn name(text: &str) -> Result<String, String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    match text.starts_with(|c: char| c.is_ascii_alphanumeric()) && text.chars().all(is_allowed) {
        true => Ok(text.to_owned()),
        false => Err("use only a-z A-Z 0-9 . _ - and start with a letter or digit".into()),
    }
}

/// Returns a string or an integer as the text that a flag would have.
fn scalar(value: toml::Value) -> Option<String> {
    match value {
        toml::Value::String(text) => Some(text),
        toml::Value::Integer(number) => Some(number.to_string()),
        _ => None,
    }
}

/// Reads a list of addresses, or comma-separated addresses as in `--broker`.
fn addresses<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    let items = match toml::Value::deserialize(deserializer)? {
        toml::Value::Array(items) => items,
        item => vec![item],
    };
    let mut addresses = Vec::new();
    for item in items {
        let text =
            scalar(item).ok_or_else(|| D::Error::custom("expected \"HOST:PORT\" or a list of them"))?;
        for address in text.split(',') {
            addresses.push(values::address(address).map_err(D::Error::custom)?);
        }
    }
    Ok(addresses)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command_line::CommandLine;
    use clap::Parser as _;

    const FILE: &str =
        "current = \"a\"\n[profiles.a]\nbroker = [\"h:1\", \"i:9095\"]\nrequest-timeout = \"90s\"\n";

    #[test]
    fn hand_written_forms_mean_the_same_as_the_saved_form() {
        let expected = Profiles::parse(FILE.as_bytes()).unwrap();
        assert_eq!(expected.profiles["a"].broker, ["h:1", "i:9095"]);
        assert_eq!(expected.profiles["a"].request_timeout, Some(Timeout(Duration::from_secs(90))));
        for text in [
            format!("\u{feff}{}", FILE.replace('\n', "\r\n")),
            "current='a'\n[profiles.a]\nbrokers='http://h:1, i'\nrequest_timeout='1m30s' # slow".into(),
            toml::to_string(&expected).unwrap(),
        ] {
            assert_eq!(Profiles::parse(text.as_bytes()).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn errors_name_the_line_and_do_not_quote_its_value() {
        for (line, problem) in [
            ("borker = 'secret'", "line 2: unknown field `borker`"),
            ("broker = 'user:secret@h'", "line 2: expected one address"),
            ("broker = secret", "line 2: "),
            ("request-timeout = 30", "line 2: a number without a unit is ambiguous"),
        ] {
            let error = Profiles::parse(format!("[profiles.a]\n{line}\n").as_bytes()).unwrap_err();
            assert!(error.starts_with(problem) && !error.contains("secret"), "{error}");
        }
        assert!(Profiles::parse(b"# \xe9").unwrap_err().starts_with("line 1 is not valid UTF-8"));
    }

    #[test]
    fn profile_fills_only_the_timeouts_without_a_flag() {
        let text = "[profiles.a]\nconnect-timeout = '1s'\nsilence-timeout = '2s'\nrequest-timeout = '3s'";
        let profiles = Profiles::parse(text.as_bytes()).unwrap();
        let mut global =
            CommandLine::parse_from(["cairn", "topic", "ls", "--silence-timeout", "9s"]).options.global;
        profiles.profiles["a"].fill(&mut global, false);
        let timeouts = [global.connect_timeout, global.silence_timeout, global.request_timeout];
        assert_eq!(timeouts, [1, 9, 3].map(|seconds| Some(DurationArg(Duration::from_secs(seconds)))));
    }
}
