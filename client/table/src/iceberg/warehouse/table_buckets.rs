//! The stores of Amazon S3 Tables, which gives each table a bucket with a generated name.
//!
//! The warehouse `s3://*--table-s3` consists of all such buckets. AWS reserves that suffix, so it matches no ordinary bucket.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use cairn_objects::{Backend, Settings, Store};
use parking_lot::Mutex;
use tokio::task::spawn_blocking;

/// The warehouse's URL without options.
pub(super) const URL: &str = "s3://*--table-s3";

pub(super) struct TableBuckets {
    /// The query of the warehouse's URL.
    options: String,
    settings: Settings,
    opened: Mutex<HashMap<String, Backend>>,
}

impl fmt::Debug for TableBuckets {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(URL)
    }
}

impl TableBuckets {
    pub(super) fn new(options: &str, settings: Settings) -> Self {
        Self { options: options.to_owned(), settings, opened: Mutex::default() }
    }

    pub(super) fn contains(bucket: &str) -> bool {
        bucket.ends_with("--table-s3")
            && bucket.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    }

    /// Blocks.
    pub(super) fn open(&self, bucket: &str) -> Result<Backend, String> {
        Backend::open(&format!("s3://{bucket}?{}", self.options).parse()?, self.settings.clone())
    }

    pub(super) async fn store(self: Arc<Self>, bucket: String) -> Result<Arc<dyn Store>, String> {
        if let Some(backend) = self.opened.lock().get(&bucket) {
            return Ok(backend.store());
        }
        let opening = spawn_blocking(move || {
            let backend = self.open(&bucket)?;
            Ok(self.opened.lock().entry(bucket).or_insert(backend).store())
        });
        opening.await.map_err(|error| error.to_string())?
    }

    /// Reads each store's credentials again. Blocks.
    pub(super) fn reload(&self) -> Result<(), String> {
        let backends: Vec<Backend> = self.opened.lock().values().cloned().collect();
        backends.iter().try_for_each(|backend| backend.reload().map(drop))
    }
}
