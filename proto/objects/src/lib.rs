//! Access to object stores: S3, GCS, Azure and folders.

mod error;
mod memory;
mod store;

pub use error::{Error, ErrorKind};
pub use memory::MemoryStore;
pub use store::{Object, Store, StoreFuture};
