//! Compares two transcripts field by field.

use super::{normalize::Fields, side::Entry};
use cairn_proto::kafka::ApiKey;
use cairn_tests::kafka::common_versions;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

/// Stands for a field that one side does not have.
pub(crate) const ABSENT: &str = "absent";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Difference {
    pub(crate) label: String,
    pub(crate) field: String,
    pub(crate) apache: String,
    pub(crate) cairn: String,
}

impl fmt::Display for Difference {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}: {}: {} | {}", self.label, self.field, self.apache, self.cairn)
    }
}

/// Returns all differences, in request order.
pub(crate) fn differences(apache: &[Entry], cairn: &[Entry]) -> Vec<Difference> {
    let cairn_fields: BTreeMap<&str, &Fields> =
        cairn.iter().map(|entry| (entry.label.as_str(), &entry.fields)).collect();
    let apache_fields: BTreeMap<&str, &Fields> =
        apache.iter().map(|entry| (entry.label.as_str(), &entry.fields)).collect();
    assert_eq!(
        apache_fields.len(),
        apache.len(),
        "every question has a name of its own: {:?}",
        repeated(apache)
    );
    let missing = |label: &str, apache: &str, cairn: &str| Difference {
        label: label.into(),
        field: "(asked)".into(),
        apache: apache.into(),
        cairn: cairn.into(),
    };
    let mut found = Vec::new();
    for Entry { label, fields } in apache {
        match cairn_fields.get(label.as_str()) {
            Some(cairn_fields) => found.extend(field_differences(label, fields, cairn_fields)),
            None => found.push(missing(label, "yes", "no")),
        }
    }
    let cairn_only = cairn.iter().filter(|entry| !apache_fields.contains_key(entry.label.as_str()));
    found.extend(cairn_only.map(|entry| missing(&entry.label, "no", "yes")));
    found
}

fn field_differences(label: &str, apache: &Fields, cairn: &Fields) -> Vec<Difference> {
    let names: BTreeSet<&String> = apache.keys().chain(cairn.keys()).collect();
    let value = |fields: &Fields, name: &str| fields.get(name).cloned().unwrap_or_else(|| ABSENT.into());
    let differs = |name: &&String| apache.get(*name) != cairn.get(*name);
    let difference = |name: &String| Difference {
        label: label.into(),
        field: name.clone(),
        apache: value(apache, name),
        cairn: value(cairn, name),
    };
    names.into_iter().filter(differs).map(difference).collect()
}

fn repeated(transcript: &[Entry]) -> Vec<&str> {
    let mut seen = BTreeSet::new();
    transcript.iter().map(|entry| entry.label.as_str()).filter(|label| !seen.insert(*label)).collect()
}

/// Returns all APIs, except those that `.ci/extended security-oracle` compares.
pub(crate) fn compared_apis() -> impl Iterator<Item = ApiKey> {
    let is_security =
        |api: &ApiKey| ["Sasl", "Acls", "Quotas", "Scram"].iter().any(|part| api.name().contains(part));
    ApiKey::ALL.iter().copied().filter(move |api| !is_security(api))
}

/// Returns the supported API versions that no request used, as `API version`.
pub(crate) fn untested_versions(transcript: &[Entry]) -> Vec<String> {
    let tested: BTreeSet<&str> =
        transcript.iter().filter_map(|entry| entry.label.split_once(" / ").map(|(label, _)| label)).collect();
    // Apache Kafka lacks the versions before the common ones.
    let versions = |api: ApiKey| *common_versions(api).start()..=*api.served().end();
    let served = compared_apis().flat_map(|api| versions(api).map(move |version| format!("{api} {version}")));
    served.filter(|served| !tested.contains(served.as_str())).collect()
}

/// Formats differences for reading. Identical differences in several versions share one line.
pub(crate) fn summary(found: &[Difference]) -> String {
    let mut grouped: Vec<(String, Vec<&str>)> = Vec::new();
    for difference in found {
        let (api, rest) = difference.label.split_once(' ').unwrap_or(("", &difference.label));
        let (version, case) = rest.split_once(" / ").unwrap_or(("", rest));
        let Difference { field, apache, cairn, .. } = difference;
        let line = format!("{api} / {case}: {field}: {apache} | {cairn}");
        match grouped.iter_mut().find(|(other, _)| *other == line) {
            Some((_, versions)) => versions.push(version),
            None => grouped.push((line, vec![version])),
        }
    }
    let lines = grouped.into_iter().map(|(line, versions)| format!("{line}   [{}]", versions.join(" ")));
    lines.collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(label: &str, rows: &[(&str, &str)]) -> Entry {
        let row = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        Entry { label: label.into(), fields: rows.iter().map(row).collect() }
    }

    #[test]
    fn every_kind_of_difference_is_found() {
        let apache = [
            entry("A 1 / s / same", &[("x", "1")]),
            entry("A 1 / s / changed", &[("x", "1"), ("y", "2"), ("z", "3")]),
            entry("A 1 / s / only theirs", &[]),
        ];
        let cairn = [
            entry("A 1 / s / same", &[("x", "1")]),
            entry("A 1 / s / changed", &[("x", "1"), ("y", "5"), ("w", "4")]),
            entry("A 1 / s / only ours", &[]),
        ];
        let found: Vec<String> = differences(&apache, &cairn).iter().map(ToString::to_string).collect();
        let expected = [
            "A 1 / s / changed: w: absent | 4",
            "A 1 / s / changed: y: 2 | 5",
            "A 1 / s / changed: z: 3 | absent",
            "A 1 / s / only theirs: (asked): yes | no",
            "A 1 / s / only ours: (asked): no | yes",
        ];
        assert_eq!(found, expected);
    }
    #[test]
    fn untested_api_versions_are_found() {
        let transcript = [entry("Metadata 12 / s / case", &[]), entry("- - / s / Metadata 11", &[])];
        let missing = untested_versions(&transcript);
        let has = |version: &str| missing.iter().any(|name| name == version);
        assert!(has("Metadata 11") && has("DescribeQuorum 0") && !has("Metadata 12"), "{missing:?}");
        assert!(has("EndTxn 5") && has("OffsetFetch 9") && !has("CreateAcls 1"), "{missing:?}");
    }
}
