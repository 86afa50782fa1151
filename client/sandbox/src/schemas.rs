//! Selects registered schemas, and parses them together with the versions that they reference.
//!
//! `cairn produce`, `consume` and `apply` share this with functions.

pub use cairn_client::typed::resolver::{ENCRYPTS, Resolver, fetch, is_misread, misread, parse};
pub(crate) use cairn_client::typed::resolver::{HAS_ENCODING_RULES, qualified};
pub use cairn_jq::selector::{Selector, subject_version, version};
