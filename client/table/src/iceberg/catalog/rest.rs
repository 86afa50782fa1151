//! The calls of Iceberg's REST catalog protocol.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use hyper::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use url::{Url, form_urlencoded};
use uuid::Uuid;

use super::session::{Session, Signer};
use crate::iceberg::change::Change;
use crate::iceberg::error::Error;
use crate::iceberg::metadata::{Metadata, initial_properties};
use crate::iceberg::warehouse::Warehouse;
use crate::schema::Schema;

/// Joins the levels of a namespace in a URL.
const LEVEL_SEPARATOR: &str = "%1F";

/// A worker's `--catalog`. Cheap to clone.
#[derive(Clone)]
pub struct RestCatalog {
    endpoint: Endpoint,
    warehouse: Warehouse,
    session: Arc<Session>,
}

impl fmt::Debug for RestCatalog {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("RestCatalog").field(&self.endpoint).finish()
    }
}

impl RestCatalog {
    /// Reads the files, so it blocks. It does not contact the catalog.
    ///
    /// `url` may have the option `warehouse`, which selects one of the server's catalogs, and `prefix`, for a server that does
    /// not announce its path prefix. With `signing-name` and optionally `signing-region`, requests are signed for that service of
    /// AWS with the credentials of `warehouse`. `ca_file` replaces the system's certificates.
    ///
    /// # Errors
    /// The URL is invalid, or a file is unreadable or malformed.
    pub fn open(
        url: &str,
        warehouse: &Warehouse,
        credentials_file: Option<&Path>,
        ca_file: Option<&Path>,
    ) -> Result<Self, String> {
        let endpoint = Endpoint::parse(url).ok_or(
            "a catalog is an http:// or https:// URL without credentials, whose options are warehouse, prefix, \
             signing-name and, with that, signing-region",
        )?;
        let signer = match endpoint.signing_name.clone() {
            Some(service) => {
                let backend = warehouse
                    .aws_backend()
                    .ok_or("signing-name needs an s3:// --warehouse, whose credentials it uses")?;
                Some(Signer { backend, service, region: endpoint.signing_region.clone() })
            }
            None => None,
        };
        let session = Arc::new(Session::new(&endpoint.base, signer, credentials_file, ca_file)?);
        Ok(Self { endpoint, warehouse: warehouse.clone(), session })
    }

    /// Whether `url` names this catalog.
    pub fn is_at(&self, url: &str) -> bool {
        Endpoint::parse(url).as_ref() == Some(&self.endpoint)
    }

    /// Only Glue needs a new table's location. It is unique, because a renamed table keeps its own.
    fn new_location(&self, namespace: &str, name: &str) -> Option<String> {
        if self.endpoint.signing_name.as_deref() != Some("glue") || self.warehouse.is_managed() {
            return None;
        }
        Some(self.warehouse.location_of(&format!("{namespace}/{name}-{}", Uuid::new_v4().simple())))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Endpoint {
    /// The URL before `/v1`.
    base: String,
    warehouse: Option<String>,
    prefix: Option<String>,
    signing_name: Option<String>,
    signing_region: Option<String>,
}

impl Endpoint {
    fn parse(text: &str) -> Option<Self> {
        let mut url = Url::parse(text).ok()?;
        let has_user = !url.username().is_empty() || url.password().is_some();
        if !matches!(url.scheme(), "http" | "https") || has_user || url.fragment().is_some() {
            return None;
        }
        let mut warehouse = None;
        let mut prefix = None;
        let mut signing_name = None;
        let mut signing_region = None;
        for (option, value) in url.query_pairs() {
            match &*option {
                "warehouse" => warehouse = Some(value.into_owned()),
                "prefix" => prefix = Some(value.into_owned()),
                "signing-name" if is_plain(&value) => signing_name = Some(value.into_owned()),
                "signing-region" if is_plain(&value) => signing_region = Some(value.into_owned()),
                _ => return None,
            }
        }
        if signing_region.is_some() && signing_name.is_none() {
            return None;
        }
        url.set_query(None);
        Some(Self {
            base: url.as_str().trim_end_matches('/').to_owned(),
            warehouse,
            prefix,
            signing_name,
            signing_region,
        })
    }

    fn config_url(&self) -> String {
        let Some(warehouse) = &self.warehouse else { return format!("{}/v1/config", self.base) };
        let escaped: String = form_urlencoded::byte_serialize(warehouse.as_bytes()).collect();
        format!("{}/v1/config?warehouse={escaped}", self.base)
    }

    /// Takes only the prefix from the server's configuration. Its `uri` could send the token to another host.
    fn namespaces_url(&self, config: &Value) -> String {
        let announced = |pointer: &str| config.pointer(pointer).and_then(Value::as_str);
        let prefix =
            announced("/overrides/prefix").or(self.prefix.as_deref()).or(announced("/defaults/prefix"));
        match prefix.unwrap_or_default().trim_matches('/') {
            "" => format!("{}/v1/namespaces", self.base),
            prefix => format!("{}/v1/{prefix}/namespaces", self.base),
        }
    }
}

/// One table of a catalog.
pub(super) struct RestTable {
    session: Arc<Session>,
    namespaces_url: String,
    namespace: Vec<String>,
    name: String,
    new_location: Option<String>,
    /// Whether requests are signed for a service of AWS.
    pub(super) is_signed: bool,
}

#[derive(Deserialize)]
struct Loaded {
    metadata: Metadata,
}

impl RestTable {
    pub(super) async fn open(catalog: &RestCatalog, target: &str) -> Result<Self, Error> {
        let Some((namespace, name)) = target.rsplit_once('.').filter(|_| target.split('.').all(is_plain))
        else {
            return Err(Error::table(
                "with a catalog, the destination is NAMESPACE.NAME, with letters, digits, '_' and '-'",
            ));
        };
        let response = catalog.session.get(&catalog.endpoint.config_url()).await?;
        let config: Value =
            serde_json::from_slice(&response.success("read the configuration")?).map_err(|error| {
                Error::catalog(format!(
                    "cannot parse the catalog's configuration: {error}; check the URL of --catalog"
                ))
            })?;
        Ok(Self {
            session: Arc::clone(&catalog.session),
            namespaces_url: catalog.endpoint.namespaces_url(&config),
            namespace: namespace.split('.').map(str::to_owned).collect(),
            name: name.to_owned(),
            new_location: catalog.new_location(namespace, name),
            is_signed: catalog.endpoint.signing_name.is_some(),
        })
    }

    pub(super) async fn load(&self) -> Result<Option<Metadata>, Error> {
        let response = self.session.get(&self.table_url()).await?;
        if response.status == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        let loaded: Loaded =
            serde_json::from_slice(&response.success("load the table")?).map_err(|error| {
                Error::catalog(format!("the catalog's response is not a table of format version 2: {error}"))
            })?;
        Ok(Some(loaded.metadata))
    }

    /// The catalog may assign other field ids. Unity Catalog rejects many properties, so the request has only those that keep
    /// the table writable and its old metadata files from accumulating.
    pub(super) async fn create(&self, schema: &Schema) -> Result<(), Error> {
        let mut levels = Vec::new();
        for level in &self.namespace {
            levels.push(level.as_str());
            // The namespace may exist, and the worker may lack the permission. The next response shows whether that matters.
            let request = json!({"namespace": levels, "properties": {}});
            self.session.post(&self.namespaces_url, &request).await?;
        }
        let mut properties = initial_properties();
        properties.insert("format-version".to_owned(), "2".to_owned());
        let mut request =
            json!({"name": self.name, "schema": schema, "stage-create": false, "properties": properties});
        if let (Some(fields), Some(location)) = (request.as_object_mut(), &self.new_location) {
            fields.insert("location".to_owned(), json!(location));
        }
        let response = self.session.post(&self.tables_url(), &request).await?;
        if response.status == StatusCode::CONFLICT {
            return Ok(());
        }
        response.success("create the table and its namespace").map(drop)
    }

    pub(super) async fn submit(&self, base: &Metadata, change: &Change) -> Result<(), Error> {
        let mut request = change.request(base);
        request.insert("identifier".to_owned(), json!({"namespace": self.namespace, "name": self.name}));
        let response = self.session.post(&self.table_url(), &Value::Object(request)).await?;
        if response.status == StatusCode::CONFLICT {
            return Ok(());
        }
        response.success("commit").map(drop)
    }

    fn tables_url(&self) -> String {
        format!("{}/{}/tables", self.namespaces_url, self.namespace.join(LEVEL_SEPARATOR))
    }

    fn table_url(&self) -> String {
        format!("{}/{}", self.tables_url(), self.name)
    }
}

/// Whether a part of a table's name needs no escaping in a URL.
fn is_plain(part: &str) -> bool {
    !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_chooses_the_prefix_but_not_the_host() {
        let endpoint =
            Endpoint::parse("https://catalog.invalid/api/?warehouse=s3://lake&prefix=own").unwrap();
        assert_eq!(endpoint.config_url(), "https://catalog.invalid/api/v1/config?warehouse=s3%3A%2F%2Flake");
        for (config, prefix) in [
            (json!({"defaults": {"prefix": "a"}}), "own"),
            (json!({"overrides": {"prefix": "b/c", "uri": "https://other.invalid"}}), "b/c"),
        ] {
            assert_eq!(
                endpoint.namespaces_url(&config),
                format!("https://catalog.invalid/api/v1/{prefix}/namespaces")
            );
        }
        for url in ["https://a:b@catalog.invalid", "https://catalog.invalid?token=a", "s3://catalog"] {
            assert_eq!(Endpoint::parse(url), None, "{url}");
        }
    }
}
