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
    let normalize = |text: &str| text.to_lowercase().replace(['_', '.'], "-");
    let name = normalize(name);
    let name_length = name.chars().count();
    let distances = candidates.into_iter().filter_map(|candidate| {
        let normalized = normalize(candidate);
        let length = normalized.chars().count();
        let limit = name_length.max(length) / 3;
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
    fn only_close_names_are_suggested() {
        let known = ["orders", "data-dir", "min.cleanable.dirty.ratio"];
        assert_eq!(nearest("odrers", known), Some("orders"));
        assert_eq!(nearest("DATA_DIR", known), Some("data-dir"));
        assert_eq!(nearest("unclean.leader.election.enable", known), None);
        assert_eq!(nearest("", known), None);
        assert_eq!(nearest(&"x".repeat(100_000), known), None);
    }
}
