//! The global options for TLS and credentials. They name files and never hold a secret, because other users can read a
//! process's arguments.

mod files;

pub(crate) use files::{FILE_BYTES_MAX, read, read_secret, read_token};

use crate::support::failure::Failure;
use cairn_client::Security;
use clap::Args;
use std::{fmt::Display, io, path::PathBuf};

const HEADING: &str = "Security options";
const PASSWORD_VARIABLE: &str = "CAIRN_PASSWORD";

/// How to connect and log in.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
pub(crate) struct CredentialArgs {
    /// Connect with TLS, and trust the system's certificate authorities [env: CAIRN_TLS]
    #[arg(long, global = true, help_heading = HEADING)]
    pub(crate) tls: bool,
    /// Connect with TLS, and trust only the authorities in this PEM file [env: CAIRN_CA_FILE]
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE")]
    pub(crate) ca_file: Option<PathBuf>,
    /// Log in with this PEM certificate [env: CAIRN_CERT_FILE]
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE")]
    pub(crate) cert_file: Option<PathBuf>,
    /// PEM private key of --cert-file, unless that file has it too [env: CAIRN_KEY_FILE]
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE")]
    pub(crate) key_file: Option<PathBuf>,
    /// Log in as this user, with --password-file or CAIRN_PASSWORD [env: CAIRN_USERNAME]
    #[arg(long, global = true, help_heading = HEADING, value_name = "NAME")]
    pub(crate) username: Option<String>,
    /// File whose first line is the password [env: CAIRN_PASSWORD_FILE]
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,
    /// Log in with the JWT in this file, which is read again for each request [env: CAIRN_TOKEN_FILE]
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE", conflicts_with = "username")]
    pub(crate) token_file: Option<PathBuf>,
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Reads a secret from an environment variable. Returns `None` if that is unset or empty.
pub(crate) fn read_secret_variable(name: &str) -> Result<Option<String>, Failure> {
    let invalid = |problem: &dyn Display| Failure::usage(format!("the variable {name} {problem}"));
    let value = std::env::var_os(name).unwrap_or_default();
    let text = value.to_str().ok_or_else(|| invalid(&"is not UTF-8"))?;
    let secret = cairn_values::secret(text).map_err(|error| invalid(&error))?;
    Ok((!secret.is_empty()).then(|| secret.to_owned()))
}

impl CredentialArgs {
    /// Takes the options that no flag sets from the environment.
    pub(crate) fn fill_from_environment(&mut self) -> Result<(), Failure> {
        let path = |name| variable(name).map(PathBuf::from);
        let tls = variable("CAIRN_TLS").map(|value| cairn_values::boolean(&value)).transpose();
        self.password_file = self.password_file.take().or_else(|| path("CAIRN_PASSWORD_FILE"));
        self.fill(Self {
            tls: tls.map_err(|error| Failure::usage(format!("CAIRN_TLS: {error}")))?.unwrap_or(false),
            ca_file: path("CAIRN_CA_FILE"),
            cert_file: path("CAIRN_CERT_FILE"),
            key_file: path("CAIRN_KEY_FILE"),
            username: variable("CAIRN_USERNAME"),
            password_file: None,
            token_file: path("CAIRN_TOKEN_FILE"),
        });
        Ok(())
    }

    /// Takes the options that are not set from `fallback`. One user never gets another's password, nor a certificate another's key.
    pub(crate) fn fill(&mut self, fallback: Self) {
        self.tls |= fallback.tls;
        self.ca_file = self.ca_file.take().or(fallback.ca_file);
        if self.cert_file.is_none() {
            self.cert_file = fallback.cert_file;
            self.key_file = self.key_file.take().or(fallback.key_file);
        }
        if self.username.is_none() && self.token_file.is_none() {
            self.username = fallback.username.clone();
            self.token_file = fallback.token_file;
        }
        if self.username == fallback.username && variable(PASSWORD_VARIABLE).is_none() {
            self.password_file = self.password_file.take().or(fallback.password_file);
        }
    }

    pub(crate) fn uses_tls(&self) -> bool {
        self.tls || self.ca_file.is_some() || self.cert_file.is_some()
    }

    /// Reads the files, and also returns a warning about the password. The client reads them again as it needs them.
    pub(crate) fn load(&self) -> Result<(Security, Option<String>), Failure> {
        let mut security = Security::default();
        if self.uses_tls() {
            let tls =
                files::tls(self.ca_file.as_deref(), self.cert_file.as_deref(), self.key_file.as_deref())?;
            security = security.tls(tls);
        }
        match (&self.username, self.token_file.clone()) {
            (Some(user), _) => {
                if let Some(path) = self.password_file.clone() {
                    let first = files::read_password(&path)?;
                    let warning = files::login_warning(&first, &path.display());
                    return Ok((security.password_from(user, files::password(path, first)), warning));
                }
                let missing =
                    || Failure::usage(format!("--username needs --password-file or {PASSWORD_VARIABLE}"));
                let value = variable(PASSWORD_VARIABLE).ok_or_else(missing)?;
                let password = value.trim_end_matches(['\r', '\n']);
                Ok((security.password(user, password), files::login_warning(password, &PASSWORD_VARIABLE)))
            }
            (None, Some(path)) => {
                read_token(&path)?;
                let token = move || read_token(&path).map_err(|failure| io::Error::other(failure.message));
                Ok((security.token(token), None))
            }
            (None, None) if self.password_file.is_some() => {
                Err(Failure::usage("--password-file needs --username"))
            }
            (None, None) => Ok((security, None)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saved_password_applies_only_to_the_saved_user() {
        let user = |name: &str| CredentialArgs { username: Some(name.into()), ..CredentialArgs::default() };
        let saved =
            CredentialArgs { password_file: Some("p".into()), ca_file: Some("ca".into()), ..user("a") };
        let token = CredentialArgs { token_file: Some("t".into()), ..CredentialArgs::default() };
        for (mut given, has_password) in
            [(CredentialArgs::default(), true), (user("a"), true), (user("b"), false), (token, false)]
        {
            given.fill(saved.clone());
            assert_eq!((given.password_file.is_some(), given.uses_tls()), (has_password, true), "{given:?}");
        }
    }
}
