//! The syntax of a jq function: its expressions, and the selector of its outputs' schema.
//!
//! The sandbox compiles and runs the tree that this crate parses. A broker only [checks](check()) it, and links no built-in filter.

mod check;
pub mod parse;
mod scanner;
pub mod selector;
pub mod tree;

pub use check::{Rejection, VARIABLES, builtins, check};
