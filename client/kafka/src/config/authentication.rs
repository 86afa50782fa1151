//! Reads the SASL settings of a properties file.

use super::{error::ConfigError, jaas, properties::Properties};
use crate::{
    sasl::{Sasl, Scram},
    token::{TokenCommand, TokenSource},
};
use cairn_access::Mechanism;
use std::{collections::BTreeMap, sync::Arc};

const JAAS: &str = "sasl.jaas.config";
const MECHANISM: &str = "sasl.mechanism";
const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";
const EXTENSIONS: &str = "sasl.oauthbearer.extensions";

/// The options of the JAAS line.
type Options = BTreeMap<String, String>;

pub(super) fn read(properties: &Properties, token_command: Option<&str>) -> Result<Sasl, ConfigError> {
    let (module, options) = match properties.get(JAAS)?.map(|text| jaas::parse(&text)) {
        None => (String::new(), Options::new()),
        Some(Some(login)) => (login.module, login.options),
        Some(None) => {
            let problem = "must have the form CLASS required username=\"USER\" password=\"PASSWORD\";";
            return Err(ConfigError::invalid(JAAS, problem));
        }
    };
    let bearer =
        |source| Ok(Sasl::Bearer { source: Arc::new(source), extensions: extensions(properties, &options)? });
    if let Some(command) = token_command {
        return bearer(TokenSource::Command(TokenCommand::new(command)));
    }
    let name = properties.first(&[MECHANISM, "sasl.mechanisms"])?.unwrap_or_default().to_ascii_uppercase();
    match name.as_str() {
        "" if !module.is_empty() && module != "Krb5LoginModule" => {
            Err(ConfigError::invalid(MECHANISM, "is missing"))
        }
        "" | "GSSAPI" => Err(ConfigError::Kerberos),
        "PLAIN" => {
            let (user, password) = user_and_password(properties, &options)?;
            Ok(Sasl::Plain { user, password })
        }
        "SCRAM-SHA-256" => scram(Mechanism::ScramSha256, properties, &options),
        "SCRAM-SHA-512" => scram(Mechanism::ScramSha512, properties, &options),
        "OAUTHBEARER" | "AWS_MSK_IAM" => bearer(token_file(properties, &name)?),
        _ => {
            Err(ConfigError::invalid(MECHANISM, "must be PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER"))
        }
    }
}

fn token_file(properties: &Properties, mechanism: &str) -> Result<TokenSource, ConfigError> {
    if let Some(path) = properties.get(TOKEN_URL)?.unwrap_or_default().strip_prefix("file:") {
        return Ok(TokenSource::File(path.strip_prefix("//").unwrap_or(path).to_owned()));
    }
    let example = match mechanism {
        "AWS_MSK_IAM" => " from AWS's MSK IAM SASL signer",
        _ => {
            ", such as\n    curl -sf --netrc -d grant_type=client_credentials TOKEN_ENDPOINT_URL | jq -r .access_token"
        }
    };
    let problem = format!(
        "is {mechanism}, and the link runs no login handler: set {TOKEN_URL}=file:PATH, or add --token-command with a \
         command that prints a token{example}"
    );
    Err(ConfigError::invalid(MECHANISM, problem))
}

fn scram(mechanism: Mechanism, properties: &Properties, options: &Options) -> Result<Sasl, ConfigError> {
    let (user, password) = user_and_password(properties, options)?;
    let is_delegation_token =
        options.get("tokenauth").is_some_and(|value| value.eq_ignore_ascii_case("true"));
    Ok(Sasl::Scram(Scram { mechanism, user, password, is_delegation_token }))
}

fn user_and_password(properties: &Properties, options: &Options) -> Result<(String, String), ConfigError> {
    let option = |name: &str| options.get(name).filter(|value| !value.is_empty()).cloned();
    let user = option("username").or(properties.get("sasl.username")?);
    let password = option("password").or(properties.get("sasl.password")?);
    user.zip(password).ok_or_else(|| {
        let problem = "must have a username and a password, unless sasl.username and sasl.password do; the link does not \
                       read a separate JAAS file";
        ConfigError::invalid(JAAS, problem)
    })
}

/// Returns the SASL extensions (KIP-342), such as Confluent Cloud's `logicalCluster`.
fn extensions(properties: &Properties, options: &Options) -> Result<Vec<(String, String)>, ConfigError> {
    let mut extensions = Vec::new();
    for (name, value) in options {
        extensions.extend(name.strip_prefix("extension_").map(|name| (name.to_owned(), value.clone())));
    }
    for pair in properties.get(EXTENSIONS)?.unwrap_or_default().split_terminator(',') {
        let pair = pair
            .split_once('=')
            .ok_or_else(|| ConfigError::invalid(EXTENSIONS, "must have the form a=b,c=d"))?;
        extensions.push((pair.0.trim().to_owned(), pair.1.trim().to_owned()));
    }
    Ok(extensions)
}
