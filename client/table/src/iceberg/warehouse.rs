//! The store in which a worker keeps tables, and the mapping between Iceberg's locations and the store's names.
//!
//! Every name comes from [`Warehouse::name_of`], and the store cannot reach outside its root. This enforces invariant L4.

mod table_buckets;

use std::sync::Arc;

use bytes::Bytes;
use cairn_objects::{Backend, ErrorKind, Location, MemoryStore, Settings, Store};
use url::Url;

use super::error::Error;
use table_buckets::TableBuckets;

/// A worker's `--warehouse`. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Warehouse {
    backend: Backend,
    pub(super) store: Arc<dyn Store>,
    root: Address,
    /// With these, a name starts with its bucket, `backend` only signs, and `store` stays empty.
    table_buckets: Option<Arc<TableBuckets>>,
}

impl Warehouse {
    /// Reads the files that `settings` names, so it blocks. It does not contact the store.
    ///
    /// # Errors
    /// The URL or the credentials are invalid.
    pub fn open(url: &str, settings: Settings) -> Result<Self, String> {
        let (base, options) = url.split_once('?').unwrap_or((url, ""));
        if base.trim_end_matches('/') == table_buckets::URL {
            let buckets = Arc::new(TableBuckets::new(options, settings));
            let backend = buckets.open("unused--table-s3")?;
            let root = Address { scheme: "s3://", azure_host: None, segments: Vec::new() };
            return Ok(Self {
                store: Arc::new(MemoryStore::default()),
                backend,
                root,
                table_buckets: Some(buckets),
            });
        }
        let backend = Backend::open(&url.parse::<Location>()?, settings)?;
        let mut root =
            Address::of_url(base).ok_or("the path must not have a part that is empty, '.' or '..'")?;
        root.azure_host = backend.container_url().as_deref().and_then(data_lake_host);
        Ok(Self { store: backend.store(), backend, root, table_buckets: None })
    }

    /// Reads the credentials again, and returns whether they have changed. Blocks.
    ///
    /// # Errors
    /// The new credentials are invalid. The warehouse keeps the previous ones.
    pub fn reload(&self) -> Result<bool, String> {
        self.table_buckets.as_deref().map(TableBuckets::reload).transpose()?;
        self.backend.reload()
    }

    /// Returns the backend if it can sign requests to AWS.
    pub(super) fn aws_backend(&self) -> Option<Backend> {
        (self.root.scheme == "s3://").then(|| self.backend.clone())
    }

    /// Whether S3 Tables chooses the locations, and deletes unreferenced files.
    pub(super) fn is_managed(&self) -> bool {
        self.table_buckets.is_some()
    }

    /// Whether the URL of a table lies below the warehouse.
    pub fn contains(&self, table_url: &str) -> bool {
        self.name_of_url(table_url).is_some()
    }

    /// Returns the store's name for a URL that a user wrote.
    pub(super) fn name_of_url(&self, url: &str) -> Option<String> {
        Address::of_url(url)?.below(&self.root).filter(|_| !self.is_managed())
    }

    /// Returns the store's name for a location in a table's metadata.
    pub(super) fn name_of(&self, location: &str) -> Result<String, Error> {
        let is_allowed =
            |name: &String| !self.is_managed() || name.split('/').next().is_some_and(TableBuckets::contains);
        Address::of_location(location).and_then(|address| address.below(&self.root)).filter(is_allowed).ok_or_else(|| {
            Error::table(format!(
                "{location:?} is outside the worker's warehouse: start the worker with a --warehouse that contains it"
            ))
        })
    }

    /// Returns the location under which other engines find `name`.
    pub(super) fn location_of(&self, name: &str) -> String {
        let mut segments = self.root.segments.clone();
        if let (Some(container), Some(host)) = (segments.first_mut(), &self.root.azure_host) {
            *container = format!("{container}@{host}");
        }
        format!("{}{}/{name}", self.root.scheme, segments.join("/"))
    }

    /// Returns the store of a location, and its name there.
    async fn resolve(&self, location: &str) -> Result<(Arc<dyn Store>, String), Error> {
        let name = self.name_of(location)?;
        let Some(buckets) = self.table_buckets.clone() else { return Ok((Arc::clone(&self.store), name)) };
        let (bucket, name) = name.split_once('/').unwrap_or((&name, ""));
        Ok((buckets.store(bucket.to_owned()).await.map_err(Error::store)?, name.to_owned()))
    }

    pub(super) async fn read(&self, location: &str) -> Result<Bytes, Error> {
        let (store, name) = self.resolve(location).await?;
        Ok(store.get(&name).await?)
    }

    /// Returns `None` for a file that is missing or out of the worker's reach, and fails for other errors.
    pub(super) async fn read_if_present(&self, location: &str) -> Result<Option<Bytes>, Error> {
        if self.name_of(location).is_err() {
            return Ok(None);
        }
        let (store, name) = self.resolve(location).await?;
        match store.get(&name).await {
            Ok(content) => Ok(Some(content)),
            // S3 denies the read of a missing object to a client that may not list the bucket.
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Denied | ErrorKind::Archived) =>
            {
                Ok(None)
            }
            Err(error) => Err(error.into()),
        }
    }

    pub(super) async fn write(&self, location: &str, parts: Vec<Bytes>) -> Result<(), Error> {
        let (store, name) = self.resolve(location).await?;
        Ok(store.put(&name, parts).await?)
    }

    pub(super) async fn delete(&self, location: &str) -> Result<(), Error> {
        let name = self.name_of(location)?;
        if self.is_managed() {
            return Ok(());
        }
        Ok(self.store.delete(&name).await?)
    }
}

/// Returns the host that an `abfss://` location needs. Java's engines cannot open a location without it.
fn data_lake_host(container_url: &str) -> Option<String> {
    let url = Url::parse(container_url).ok()?;
    let (prefix, suffix) = url.host_str()?.split_once(".blob.")?;
    Some(format!("{}.dfs.{suffix}", prefix.split('.').next()?))
}

/// A location, independent of how an engine spells its scheme.
#[derive(Clone, Debug)]
struct Address {
    /// The text before the first segment.
    scheme: &'static str,
    /// The host of Azure's storage account, if the location names it.
    azure_host: Option<String>,
    /// The bucket, if any, and the parts of the path.
    segments: Vec<String>,
}

impl Address {
    /// A URL escapes characters in a folder's path, whereas Iceberg takes a location literally.
    fn of_url(url: &str) -> Option<Self> {
        match url.parse::<Location>().ok()?.folder() {
            Some(path) => Self::of_location(path.to_str()?),
            None => Self::of_location(url),
        }
    }

    fn of_location(location: &str) -> Option<Self> {
        let (scheme, rest) =
            if location.starts_with('/') { ("file", location) } else { location.split_once(':')? };
        let (scheme, path) = match scheme.to_ascii_lowercase().as_str() {
            "file" => ("file:///", rest.strip_prefix("//").unwrap_or(rest).strip_prefix('/')?),
            "s3" | "s3a" | "s3n" => ("s3://", rest.strip_prefix("//")?),
            "gs" | "gcs" => ("gs://", rest.strip_prefix("//")?),
            "az" | "abfs" | "abfss" | "wasb" | "wasbs" => ("abfss://", rest.strip_prefix("//")?),
            _ => return None,
        };
        let mut segments: Vec<_> = path.trim_end_matches('/').split('/').map(str::to_owned).collect();
        let mut azure_host = None;
        if scheme == "abfss://"
            && let Some(first) = segments.first_mut()
            && let Some(at) = first.find('@')
        {
            azure_host = Some(first.split_off(at).trim_start_matches('@').to_owned());
        }
        let is_plain = |segment: &String| {
            !matches!(segment.as_str(), "" | "." | "..")
                && !segment.contains(|character: char| character.is_control() || "?#\\".contains(character))
        };
        segments.iter().all(is_plain).then_some(Self { scheme, azure_host, segments })
    }

    fn account(&self) -> Option<&str> {
        self.azure_host.as_deref()?.split('.').next()
    }

    /// Returns the path relative to `root`, if it lies strictly below it.
    fn below(&self, root: &Self) -> Option<String> {
        let accounts = self.account().zip(root.account());
        let is_same_store = self.scheme == root.scheme && accounts.is_none_or(|(own, other)| own == other);
        let rest = self.segments.strip_prefix(root.segments.as_slice())?;
        (is_same_store && !rest.is_empty()).then(|| rest.join("/"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_locations_below_the_warehouse_have_a_name() {
        let warehouse = Warehouse::open("file:///my%20lake/", Settings::default()).unwrap();
        for location in ["file:///my lake/a/b", "file:/my lake/a/b/", "/my lake/a/b"] {
            assert_eq!(warehouse.name_of(location).unwrap(), "a/b");
        }
        for location in [
            "file:///my lake",
            "file:///my lake2/a",
            "file:///my lake/../etc",
            "file:///my lake//a",
            "file://my lake/a",
            "s3://my lake/a",
            "a",
        ] {
            assert!(warehouse.name_of(location).is_err(), "{location}");
        }
        assert!(warehouse.contains("file:///my%20lake/a"));
        assert!(!warehouse.contains("file:///my%20lake/%2e%2e/etc"));
        assert_eq!(warehouse.location_of("a"), "file:///my lake/a");
    }

    #[test]
    fn location_in_azure_names_the_account_from_the_environment() {
        let variables = [("AZURE_STORAGE_ACCOUNT", "one"), ("AZURE_STORAGE_KEY", "a2V5")];
        let environment = variables.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec();
        let warehouse =
            Warehouse::open("az://lake/x", Settings { environment, ..Settings::default() }).unwrap();
        assert_eq!(warehouse.location_of("a"), "abfss://lake@one.dfs.core.windows.net/x/a");
        assert!(warehouse.name_of("abfss://lake@two.dfs.core.windows.net/x/a").is_err());
        assert_eq!(data_lake_host("http://127.0.0.1:10000/one/lake"), None);
    }

    #[test]
    fn other_spellings_of_a_bucket_match_and_other_accounts_do_not() {
        for (root, location, expected) in [
            ("s3://lake", "s3a://lake/a", Some("a")),
            ("s3://lake/x", "s3://lake/x/a?endpoint=y", None),
            ("gs://lake", "s3://lake/a", None),
            ("az://lake", "abfss://lake@one.dfs.core.windows.net/a", Some("a")),
            ("abfs://lake@one.dfs.core.windows.net", "wasbs://lake@one.blob.core.windows.net/a", Some("a")),
            ("abfs://lake@one.dfs.core.windows.net", "abfs://lake@two.dfs.core.windows.net/a", None),
        ] {
            let root = Address::of_location(root).unwrap();
            let name = Address::of_location(location).and_then(|address| address.below(&root));
            assert_eq!(name.as_deref(), expected, "{location}");
        }
    }

    #[test]
    fn warehouse_of_s3_tables_has_only_their_buckets_and_needs_a_catalog() {
        let environment = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"]
            .map(|name| (name.to_owned(), "test".to_owned()))
            .to_vec();
        let warehouse =
            Warehouse::open("s3://*--table-s3", Settings { environment, ..Settings::default() }).unwrap();
        for location in ["s3://a1--table-s3", "s3://b2--table-s3/data/x"] {
            assert!(warehouse.name_of(location).is_ok() && !warehouse.contains(location), "{location}");
        }
        for location in [
            "s3://lake/a--table-s3",
            "gs://a--table-s3/x",
            "s3://lake:1@a--table-s3/x",
            "s3://a--table-s3/../x",
        ] {
            assert!(warehouse.name_of(location).is_err(), "{location}");
        }
    }
}
