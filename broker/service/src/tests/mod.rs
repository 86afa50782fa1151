//! Tests the permission checks and the partial results of each part, on one broker without sockets.

mod admin;
mod fixture;
mod groups;
mod leaders;
mod links;
mod partitions;
mod permissions;
mod private_texts;
mod queues;
mod requests;
mod schemas;
mod scripted_leaders;
mod status;
mod subject_acls;
mod transactions;
