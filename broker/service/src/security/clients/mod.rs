//! Records which clients use this broker, with their libraries, topics and rates. The list of clients, the metric of libraries
//! and the heaviest clients of the disks all come from these records.
//!
//! Each connection has its own record, which a call reaches through its context. Counting a request therefore allocates nothing,
//! hashes nothing and takes no lock that other connections use. Only a new record takes the registry's lock.

mod name;
mod registry;
#[cfg(test)]
mod tests;
mod tracker;
mod traffic;

pub(crate) use name::{Announcement, ClientName};
pub(crate) use registry::{ClientLoad, ClientRegistry, LoadKey};
pub use tracker::ClientTracker;
pub(super) use tracker::ConnectionRecord;
pub(crate) use tracker::Reading;
pub(crate) use traffic::{Meter, TopicTraffic, rate_window};
