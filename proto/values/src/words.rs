//! Booleans, and suggestions for mistyped names.

use crate::ValueError;

/// Parses `true`, `yes`, `on` and `1`, or `false`, `no`, `off` and `0`, in any letter case.
///
/// # Errors
/// Rejects any other text.
pub fn boolean(text: &str) -> Result<bool, ValueError> {
    match text.trim().to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Ok(true),
        "false" | "no" | "off" | "0" => Ok(false),
        _ => Err(ValueError::new("expected true or false (or yes, no, on, off, 1, 0)")),
    }
}

/// Returns the candidate that `name` most likely misspells, or `None` if no candidate is close.
///
/// A candidate is close if at most a third of the characters differ. Letter case and the choice between `-`, `_`
/// and `.` do not count. Of equally close candidates the first wins.
pub fn nearest<'a>(name: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    nearest_within(name, candidates, |length| length / 3)
}

/// A stricter [`nearest`], for callers that reject a typo but accept other unknown names. Allows one wrong character
/// in six, and at least one.
pub fn misspelled<'a>(name: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    nearest_within(name, candidates, |length| (length / 6).max(1))
}

/// `edits_max` maps the length of the longer name to the number of edits allowed.
fn nearest_within<'a>(
    name: &str,
    candidates: impl IntoIterator<Item = &'a str>,
    edits_max: fn(usize) -> usize,
) -> Option<&'a str> {
    let normalize = |text: &str| text.to_lowercase().replace(['_', '.'], "-");
    let name = normalize(name);
    let name_length = name.chars().count();
    let distances = candidates.into_iter().filter_map(|candidate| {
        let normalized = normalize(candidate);
        let length = normalized.chars().count();
        let limit = edits_max(name_length.max(length));
        // Comparing lengths first bounds the work for a very long name.
        (name_length.abs_diff(length) <= limit)
            .then(|| strsim::osa_distance(&name, &normalized))
            .filter(|distance| *distance <= limit)
            .map(|distance| (distance, candidate))
    });
    distances.min_by_key(|(distance, _)| *distance).map(|(_, candidate)| candidate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn booleans_are_accepted_in_any_case() {
        for text in ["true", "TRUE", " Yes ", "on", "1"] {
            assert_eq!(boolean(text), Ok(true), "{text}");
        }
        for text in ["False", "NO", "off", "0"] {
            assert_eq!(boolean(text), Ok(false), "{text}");
        }
        assert!(boolean("").is_err() && boolean("2").is_err());
    }

    #[test]
    fn similar_name_is_not_always_a_misspelling() {
        assert_eq!(misspelled("BROKERID", ["broker-id"]), Some("broker-id"));
        assert_eq!(misspelled("BROKER_URL", ["broker-id"]), None);
        assert_eq!(nearest("BROKER_URL", ["broker-id"]), Some("broker-id"));
    }

    #[test]
    fn only_close_names_are_suggested() {
        let known = ["orders", "data-dir", "min.cleanable.dirty.ratio"];
        assert_eq!(nearest("odrers", known), Some("orders"));
        assert_eq!(nearest("DATA_DIR", known), Some("data-dir"));
        assert_eq!(nearest("unclean.leader.election.enable", known), None);
        assert_eq!(nearest("", known), None);
        assert_eq!(nearest(&"x".repeat(100_000), known), None);
    }
}
