//! `cairn link run --registry`: imports the versions of a registry whose topic cannot be linked, each with its id.

use super::args::RunArgs;
use crate::support::{
    credentials::{read, read_secret},
    failure::Failure,
    schemas::{
        copy::{RegistryCopy, Version},
        import,
    },
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use cairn_client::Client;
use cairn_https::root_cause;
use cairn_link::SchemaImporter;
use cairn_tls::Authorities;
use futures_util::future::LocalBoxFuture;
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::{
    Request, StatusCode, Uri,
    header::{AUTHORIZATION, HeaderValue},
};
use std::{cell::RefCell, fmt::Display, time::Duration};
use tokio::time::timeout;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const PAGE_VERSIONS: usize = 500;
/// The limit for all pages together.
const LIST_BYTES_MAX: usize = 16 << 20;
/// Without this header, Confluent's registry omits the fields that older clients do not know.
const ALL_FIELDS: &str = "Confluent-Accept-Unknown-Properties";

/// The source's schema registry.
pub(super) struct Registry {
    url: String,
    authorization: Option<HeaderValue>,
    http: cairn_https::Client<Empty<Bytes>>,
}

/// Returns the URL without its final slash. The error does not repeat it, because it may hold a password.
fn base_url(text: &str) -> Result<String, Failure> {
    let has_scheme = text.parse::<Uri>().is_ok_and(|url| matches!(url.scheme_str(), Some("http" | "https")));
    if !has_scheme || text.contains(['?', '#', '@']) {
        return Err(Failure::usage("--registry must be an http or https URL without a user or a query")
            .advise("put USER:PASSWORD into a file, and name it with --registry-user-file"));
    }
    Ok(text.trim_end_matches('/').to_owned())
}

impl Registry {
    /// Reads the files that the arguments name. Returns `None` without `--registry`.
    pub(super) fn of(args: &RunArgs) -> Result<Option<Self>, Failure> {
        let Some(url) = args.registry.as_deref().map(base_url).transpose()? else { return Ok(None) };
        let invalid = |error: &dyn Display| {
            Failure::usage(format!("cannot set up the connection to --registry: {error}"))
        };
        let authorities = match &args.registry_ca_file {
            Some(path) => Authorities::parse(&read(path)?).map_err(|error| invalid(&error))?,
            None if url.starts_with("http:") => Authorities::default(),
            None => Authorities::system().map_err(|error| invalid(&error))?,
        };
        let connector = cairn_https::connector(&authorities).map_err(|error| invalid(&error))?;
        let mut authorization = None;
        if let Some(path) = &args.registry_user_file {
            let text = format!("Basic {}", STANDARD.encode(read_secret(path)?));
            let mut value = HeaderValue::from_str(&text).map_err(|error| invalid(&error))?;
            value.set_sensitive(true);
            authorization = Some(value);
        }
        Ok(Some(Self { url, authorization, http: cairn_https::client_builder().build(connector) }))
    }

    async fn versions(&self) -> Result<RegistryCopy, String> {
        let mut listed = RegistryCopy::default();
        let mut bytes_left = LIST_BYTES_MAX;
        loop {
            let page = timeout(REQUEST_TIMEOUT, Box::pin(self.page(listed.versions.len(), bytes_left))).await;
            let page = page.unwrap_or_else(|_| Err(format!("no response within {REQUEST_TIMEOUT:?}")))?;
            bytes_left -= page.len();
            let page: Vec<Version> =
                serde_json::from_slice(&page).map_err(|error| format!("the response is invalid: {error}"))?;
            // A registry without paging returns the same list again.
            if page.is_empty() || page.first() == listed.versions.first() {
                return Ok(listed);
            }
            listed.versions.extend(page);
        }
    }

    async fn page(&self, offset: usize, bytes_max: usize) -> Result<Bytes, String> {
        let url = format!(
            "{}/schemas?deleted=true&subjectPrefix=:*:&offset={offset}&limit={PAGE_VERSIONS}",
            self.url
        );
        let mut request = Request::get(url).header(ALL_FIELDS, "true");
        if let Some(value) = &self.authorization {
            request = request.header(AUTHORIZATION, value.clone());
        }
        let request = request.body(Empty::new()).map_err(|error| error.to_string())?;
        let response = self.http.request(request).await.map_err(|error| root_cause(&error))?;
        // The body of an error is not repeated, because a proxy may echo the credentials in it.
        if response.status() != StatusCode::OK {
            return Err(format!("it responded {}", response.status()));
        }
        let body = Limited::new(response.into_body(), bytes_max).collect().await;
        body.map(|body| body.to_bytes()).map_err(|error| format!("{error}; the list may have at most 16 MiB"))
    }
}

/// Imports the versions of a [`Registry`] into the target.
pub(super) struct Importer {
    registry: Registry,
    target: Client,
    /// The list of the last complete import.
    imported: RefCell<RegistryCopy>,
}

impl Importer {
    pub(super) fn new(registry: Registry, target: Client) -> Self {
        Self { registry, target, imported: RefCell::default() }
    }

    async fn import_new(&self) -> Result<(), String> {
        let listed = Box::pin(self.registry.versions()).await;
        let listed = listed
            .map_err(|reason| format!("cannot list the versions of {}: {reason}", self.registry.url))?;
        let is_imported = listed == *self.imported.borrow();
        if !is_imported {
            Box::pin(import_versions(&listed, &self.target)).await?;
            *self.imported.borrow_mut() = listed;
        }
        Ok(())
    }
}

impl SchemaImporter for Importer {
    fn import(&self) -> LocalBoxFuture<'_, Result<(), String>> {
        Box::pin(self.import_new())
    }
}

async fn import_versions(listed: &RegistryCopy, target: &Client) -> Result<(), String> {
    let registry = target.schemas();
    let (current, _) = Box::pin(RegistryCopy::read(&registry)).await.map_err(|failure| failure.message)?;
    let plan = import::plan(listed, &current);
    let mut problems = [plan.omissions, plan.warnings].concat();
    for step in &plan.steps {
        match Box::pin(step.execute(&registry)).await {
            Ok(()) => {}
            // The registry has rejected only this version.
            Err(error) if error.code().is_some() => problems.push(format!("{}: {error}", step.name())),
            Err(error) => return Err(format!("{}: {error}", step.name())),
        }
    }
    match problems.as_slice() {
        [] => Ok(()),
        [only] => Err(only.clone()),
        [first, rest @ ..] => Err(format!("{first}; and {} more", rest.len())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_with_a_password_is_rejected_without_repeating_it() {
        assert_eq!(base_url("https://registry:8081/api/").unwrap(), "https://registry:8081/api");
        assert!(!base_url("https://me:secret@registry").unwrap_err().text().contains("secret"));
        assert!(base_url("registry:8081").is_err());
    }
}
