//! Runs a function's jq expression or WebAssembly module in a child process.
//!
//! The parent uses [`Sandbox`]. The child is the same program, which calls [`serve_if_child`] when it starts. It has only
//! its pipes, and limits its own CPU time and memory. The sandbox contains faults; it is not a boundary between hostile
//! tenants.
//!
//! jaq limits neither time, memory nor stack, and only a process contains an abort. A limit on wall time would turn an
//! overloaded machine into dead letters.

mod child;
mod denial;
mod host;
mod jq;
mod outbox;
mod parent;
mod process;
mod protocol;
mod recovery;
mod registry;
pub mod schemas;
mod spec;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod wasm;

pub use cairn_pool::Jq;
pub use child::serve_if_child;
pub use jq::REKEYED_TOMBSTONE;
pub use parent::Sandbox;
pub use process::Launcher;
pub use spec::{Code, Error, Input, Limits, Outcome, Output, Spec};
