//! The options and the outcome of a search by key.

use crate::support::failure::Failure;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use cairn_client::{KeySearch, SearchKey};
use clap::{Args, ValueEnum};

/// The values of `--key-encoding`.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum KeyEncoding {
    /// Plain text or JSON
    Text,
    /// The exact stored bytes, in hexadecimal
    Hex,
    /// The exact stored bytes, as --output json prints them
    Base64,
}

/// The key to search for.
#[derive(Debug, Args)]
pub(crate) struct KeyArgs {
    /// The key, which the brokers search for in every partition: its text, or its JSON as --decode prints it. JSON matches under
    /// any schema and in Kafka Connect's envelope, whatever its white space and order of fields
    #[arg(short, long, value_name = "KEY", allow_negative_numbers = true)]
    key: Option<String>,
    /// How --key is written [default: text]
    #[arg(long, value_enum, ignore_case = true, value_name = "ENCODING", requires = "key")]
    key_encoding: Option<KeyEncoding>,
}

impl KeyArgs {
    /// Returns the key, if the command has one.
    pub(crate) fn search_key(&self) -> Result<Option<SearchKey>, Failure> {
        let Some(text) = &self.key else { return Ok(None) };
        let bytes = match self.key_encoding {
            None | Some(KeyEncoding::Text) => return Ok(Some(SearchKey::Text(text.clone()))),
            Some(KeyEncoding::Hex) => {
                from_hex(text).ok_or("--key must have two hexadecimal digits for each byte")
            }
            Some(KeyEncoding::Base64) => STANDARD.decode(text).or(Err("--key must be base64 with padding")),
        };
        Ok(Some(SearchKey::Bytes(bytes.map_err(Failure::usage)?.into())))
    }
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    let (pairs, []) = text.as_bytes().as_chunks::<2>() else { return None };
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    pairs.iter().map(|[high, low]| u8::try_from(digit(high)? * 16 + digit(low)?).ok()).collect()
}

/// Fails if a search has passed keys that it could not compare.
pub(crate) fn require_complete(topic: &str, search: &KeySearch) -> Result<(), Failure> {
    let Some(undecoded) = search.undecoded() else { return Ok(()) };
    let count = undecoded.count;
    let keys = if count == 1 { "key" } else { "keys" };
    let message = format!(
        "the search of '{topic}' is incomplete: {count} {keys} could not be decoded; {}",
        undecoded.reason
    );
    Err(Failure::failed(message).detail("undecoded_keys", count).advise(
        "register the missing schema, or search for the key's exact bytes with --key-encoding hex or base64",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hex_needs_two_digits_for_each_byte() {
        assert_eq!(from_hex("00fF"), Some(vec![0, 255]));
        assert_eq!(["0", "+1", "0x00", "é"].map(from_hex), [None, None, None, None]);
    }
}
