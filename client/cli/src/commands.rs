//! One module for each top-level command. Code without I/O has its own submodules, and the command's `run` connects it
//! to a `Session`.

pub(crate) mod acl;
pub(crate) mod apply;
pub(crate) mod bench;
pub(crate) mod canary;
pub(crate) mod chaos;
pub(crate) mod client;
pub(crate) mod cluster;
pub(crate) mod consume;
pub(crate) mod doctor;
pub(crate) mod function;
pub(crate) mod group;
pub(crate) mod link;
pub(crate) mod mirror;
pub(crate) mod produce;
pub(crate) mod profile;
pub(crate) mod queue;
pub(crate) mod quota;
pub(crate) mod schema;
pub(crate) mod seal;
pub(crate) mod security;
pub(crate) mod table;
pub(crate) mod tier;
pub(crate) mod topic;
pub(crate) mod transaction;
pub(crate) mod user;
pub(crate) mod verify;
