//! The encoding of keys, values and headers in the JSON form of a record, which `consume` writes and `produce` reads.

use serde::{Deserialize, Serialize};

/// How a JSON string represents bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Encoding {
    /// The string is standard base64 with padding.
    Base64,
    /// The string is the text itself, in UTF-8.
    Text,
}
