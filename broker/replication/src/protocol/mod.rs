//! The decisions of the replication protocol. Nothing here does I/O, takes a lock or reads a clock.

pub(crate) mod append_id;
pub(crate) mod append_queue;
pub(crate) mod cold_queue;
pub(crate) mod fair_queue;
pub(crate) mod floor;
pub(crate) mod follower;
pub(crate) mod follower_delay;
pub(crate) mod imported_age;
pub(crate) mod isr;
pub(crate) mod leader;
pub(crate) mod links;
pub(crate) mod log_growth;
pub(crate) mod messages;
pub(crate) mod proof;
pub(crate) mod read_failures;
pub(crate) mod rejections;
pub(crate) mod resign;
pub(crate) mod scheduler;
pub(crate) mod schema_check;
pub(crate) mod throttle;
pub(crate) mod tiered_prefix;
pub(crate) mod window;
