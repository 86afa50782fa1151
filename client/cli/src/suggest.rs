//! Suggests the closest known name for a misspelled one.

/// Returns the name most similar to `wanted`, if it is close enough to be a likely typo.
pub(crate) fn nearest<'a>(wanted: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    // Lower similarity is coincidence. For "orders", this accepts "order" and "odrers" but not "others".
    const SIMILARITY_MIN: f64 = 0.7;
    let wanted = wanted.to_lowercase();
    known
        .into_iter()
        .map(|name| (strsim::normalized_damerau_levenshtein(&wanted, &name.to_lowercase()), name))
        .filter(|(similarity, _)| *similarity >= SIMILARITY_MIN)
        .max_by(|(left, _), (right, _)| left.total_cmp(right))
        .map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typos_get_a_suggestion_and_unrelated_names_do_not() {
        let known = ["orders", "payments", "order-events"];
        for typed in ["order", "odrers", "Orders", "orders1"] {
            assert_eq!(nearest(typed, known), Some("orders"), "{typed}");
        }
        assert_eq!(nearest("paiments", known), Some("payments"));
        assert_eq!(nearest("clicks", known), None);
        assert_eq!(nearest("", known), None);
        assert_eq!(nearest("orders", []), None);
    }
}
