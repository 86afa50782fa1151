//! The PEM reader and the certificate verifiers that the broker and the client share, so that both accept the same files. No
//! error repeats a file's contents.

#![forbid(unsafe_code)]

pub mod pem;
mod trust;

pub use trust::{Authorities, certificate_problem, is_unknown_issuer};
