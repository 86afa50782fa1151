//! Reads schemas from files and from the registry, for `schema`, `produce`, `consume` and `apply`.

pub(crate) mod file;

pub(crate) use cairn_sandbox::schemas::{self as resolver, subject_version, version};
