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

impl Encoding {
    /// Returns the encoding of a line without the field `encoding`, if `consume` of release 0.3.0 or earlier wrote it.
    ///
    /// The content cannot decide, because many words are valid base64. Other tools print text under some of the same names, so
    /// the line must have all of that command's fields, in its order. A filter may have changed the spacing.
    pub(crate) fn of_unmarked(line: &[u8]) -> Option<Self> {
        const FIELDS: [&str; 7] = ["topic", "partition", "offset", "timestamp", "key", "value", "headers"];
        // Neither a topic's name nor base64 contains a comma.
        let mut names =
            line.split(|&byte| byte == b',').map(|member| member.split(|&byte| byte == b'"').nth(1));
        let is_next = |field: &&str| names.next().flatten() == Some(field.as_bytes());
        FIELDS.iter().all(is_next).then_some(Self::Base64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_fields_of_an_earlier_dump_in_their_order_mean_base64() {
        let dump = r#"{"topic":"t","partition":0,"offset":7,"timestamp":null,"key":null,"value":"PAID","headers":[]}"#;
        let decoded = dump.replace("[]", r#"[{"key":"aA==","value":null}],"decoded_value":{"json":1}"#);
        for line in [dump, &decoded, &dump.replace(',', ", ").replace(':', ": ")] {
            assert_eq!(Encoding::of_unmarked(line.as_bytes()), Some(Encoding::Base64), "{line}");
        }
        for line in [
            r#"{"topic":"t","key":"1001","value":"PAID","headers":[],"timestamp":1,"partition":0,"offset":7}"#,
            r#"{"offset":7,"value":"PAID"}"#,
            &dump.replace(r#","headers":[]"#, ""),
        ] {
            assert_eq!(Encoding::of_unmarked(line.as_bytes()), None, "{line}");
        }
    }
}
