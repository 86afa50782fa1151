//! Reads the providers' variables from a credentials file or the environment. Errors never quote the input.
//!
//! The crate `dotenvy` is not used, because it expands `$NAME` inside a secret, and cannot read the profiles of an AWS file.

use cairn_values::{secret, text::pasted_character_advice};
use std::collections::BTreeMap;

/// Values by their canonical names.
pub(super) type Variables = BTreeMap<String, String>;

/// Other spellings: those of the providers' tools, and the fields of an Azure connection string.
const ALIASES: &[(&str, &str)] = &[
    ("REGION", "AWS_REGION"),
    ("ENDPOINT_URL", "AWS_ENDPOINT_URL"),
    ("AZURE_STORAGE_ACCOUNT_NAME", "AZURE_STORAGE_ACCOUNT"),
    ("AZURE_STORAGE_ACCOUNT_KEY", "AZURE_STORAGE_KEY"),
    ("ACCOUNTNAME", "AZURE_STORAGE_ACCOUNT"),
    ("ACCOUNTKEY", "AZURE_STORAGE_KEY"),
    ("SHAREDACCESSSIGNATURE", "AZURE_STORAGE_SAS_TOKEN"),
    ("BLOBENDPOINT", "AZURE_STORAGE_SERVICE_ENDPOINT"),
];

pub(super) fn from_environment(environment: &[(String, String)]) -> Variables {
    let is_relevant =
        |name: &str| ["AWS_", "AZURE_", "GOOGLE_"].iter().any(|prefix| name.starts_with(prefix));
    let relevant = environment.iter().filter(|(name, _)| is_relevant(name));
    relevant.flat_map(|(name, value)| canonical(name, value)).collect()
}

/// Parses `NAME=value` lines, which may be in `[profile]` sections, or the JSON key of a Google service account.
pub(super) fn from_file(bytes: &[u8]) -> Result<Variables, String> {
    let text = cairn_values::file::text(bytes).map_err(|error| error.to_string())?.replace("\r\n", "\n");
    if text.trim_start().starts_with('{') {
        return Ok([("GOOGLE_SERVICE_ACCOUNT_KEY".to_owned(), text)].into());
    }
    let mut profiles = BTreeMap::<&str, Variables>::new();
    let mut profile = "default";
    for (number, line) in (1..).zip(text.split(['\n', '\r']).map(str::trim)) {
        if line.is_empty() || line.starts_with(['#', ';']) {
            continue;
        }
        if let Some((name, _)) = line.strip_prefix('[').and_then(|line| line.split_once(']')) {
            profile = name.trim();
            continue;
        }
        let (name, value) = assignment(line).ok_or_else(|| match pasted_character_advice(line, 0) {
            Some(advice) => format!("line {number} is not NAME=value; {advice}"),
            None => format!("line {number} is not NAME=value"),
        })?;
        secret(value.trim()).map_err(|error| format!("the value in line {number} {error}"))?;
        for (name, value) in canonical(name, value) {
            if *profiles.entry(profile).or_default().entry(name).or_insert_with(|| value.clone()) != value {
                return Err(format!("line {number} gives a variable a second value; keep one"));
            }
        }
    }
    if profiles.len() > 1 {
        return profiles
            .remove("default")
            .ok_or_else(|| "the file has several profiles; name one [default]".into());
    }
    Ok(profiles.into_values().next().unwrap_or_default())
}

fn assignment(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.strip_prefix("export ").unwrap_or(line).split_once('=')?;
    let name = name.trim();
    let value = value.trim();
    let (value, rest) = match value.split_at_checked(1) {
        Some((quote @ ("\"" | "'"), quoted)) => quoted.split_once(quote)?,
        _ => {
            let mut spaces = value.match_indices(char::is_whitespace).map(|(at, _)| value.split_at(at));
            spaces.find(|(_, rest)| is_comment(rest)).unwrap_or((value, ""))
        }
    };
    let is_name = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    (is_name && (rest.is_empty() || is_comment(rest))).then_some((name, value))
}

fn is_comment(text: &str) -> bool {
    text.trim_start().starts_with(['#', ';'])
}

/// The variables that one assignment sets. An empty value sets none.
fn canonical(name: &str, value: &str) -> Vec<(String, String)> {
    let name = name.trim().to_ascii_uppercase();
    let value = value.trim();
    // The second name begins a connection string that was pasted without a name of its own.
    if ["AZURE_STORAGE_CONNECTION_STRING", "DEFAULTENDPOINTSPROTOCOL"].contains(&name.as_str()) {
        let fields = value.split(';').filter_map(|field| field.split_once('='));
        return fields.flat_map(|(name, value)| canonical(name, value)).collect();
    }
    let name = ALIASES.iter().find(|(alias, _)| *alias == name).map_or(name.as_str(), |(_, name)| name);
    if value.is_empty() { Vec::new() } else { vec![(name.to_owned(), value.to_owned())] }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usual_forms_of_a_file_give_the_same_value() {
        for text in [
            "AZURE_STORAGE_KEY=a#+/==",
            "\u{feff}# keys\r\n\r\n  export AZURE_STORAGE_ACCOUNT_KEY=\"a#+/==\" # new\r\n",
            "EMPTY=\razure_storage_key = a#+/==\t; new\r",
            "[old]\nAZURE_STORAGE_KEY=b\n[default]\nAZURE_STORAGE_KEY='a#+/=='",
            "[only]\nAZURE_STORAGE_CONNECTION_STRING=DefaultEndpointsProtocol=https;AccountKey=a#+/==;",
            "DefaultEndpointsProtocol=https;AccountKey=a#+/==",
        ] {
            let expected = Variables::from([("AZURE_STORAGE_KEY".into(), "a#+/==".into())]);
            assert_eq!(from_file(text.as_bytes()), Ok(expected), "{text}");
        }
    }

    #[test]
    fn ambiguous_file_is_rejected_without_quoting_it() {
        for (text, advice) in [
            ("A=b\r\nhunter2", "line 2"),
            ("A: hunter2==", "line 1"),
            ("A=\"hunter2", "line 1"),
            ("A=b\nA=hunter2", "second value"),
            ("A=“hunter2”", "typographic quotes"),
            ("A=hunter2\u{200b}", "U+200B"),
            ("\u{200b}A=hunter2", "U+200B"),
            ("[a]\nA=b\n[b]\nA=hunter2", "[default]"),
        ] {
            let problem = from_file(text.as_bytes()).unwrap_err();
            assert!(problem.contains(advice) && !problem.contains("hunter2"), "{problem}");
        }
    }
}
