//! Opens the store at a location.

use std::sync::Arc;

use bytes::Bytes;
use hyper::Request;

use crate::cloud::{Cloud, Settings};
use crate::error::Error;
use crate::folder::Folder;
use crate::location::{Location, Target};
use crate::store::Store;

/// An open store. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Backend {
    store: Arc<dyn Store>,
    cloud: Option<Arc<Cloud>>,
}

impl Backend {
    /// Reads the files that `settings` names, so it blocks. It does not contact the store.
    ///
    /// # Errors
    /// The credentials are missing or malformed, or a file cannot be read.
    pub fn open(location: &Location, settings: Settings) -> Result<Self, String> {
        Ok(match &location.0 {
            Target::Folder(root) => Self { store: Arc::new(Folder::new(root)), cloud: None },
            Target::Bucket(bucket) => {
                let cloud = Arc::new(Cloud::open(bucket.clone(), settings)?);
                Self { store: Arc::<Cloud>::clone(&cloud), cloud: Some(cloud) }
            }
        })
    }

    /// The store. Its connections run on the Tokio runtime that polls its requests.
    pub fn store(&self) -> Arc<dyn Store> {
        Arc::clone(&self.store)
    }

    /// The URL of an Azure container. Its host names the storage account, unless the endpoint is an emulator or a proxy.
    pub fn container_url(&self) -> Option<String> {
        self.cloud.as_ref()?.container_url()
    }

    /// Signs a request to another service of AWS with the store's credentials (SigV4). The region defaults to the store's.
    ///
    /// # Errors
    /// The store is not on S3, or its credentials are unavailable.
    pub async fn sign(
        &self,
        request: &mut Request<Bytes>,
        service: &str,
        region: Option<&str>,
    ) -> Result<(), Error> {
        let cloud = self.cloud.as_ref().ok_or_else(|| Error::rejected("a folder has no credentials"))?;
        cloud.sign(request, service, region).await
    }

    /// Reads the credentials and CA files again, and returns whether they have changed. Blocks.
    ///
    /// # Errors
    /// As for [`Self::open`]. The store then keeps its previous credentials.
    pub fn reload(&self) -> Result<bool, String> {
        self.cloud.as_ref().map_or(Ok(false), |cloud| cloud.reload())
    }
}
