//! What the broker and the doctor share about the quorum: the meaning of `--quorum`.

/// Returns the id and the address of each voter in a valid `--quorum`.
pub fn entries(flag: &str) -> impl Iterator<Item = (u32, &str)> {
    let pairs = flag.split(',').filter_map(|voter| voter.trim().split_once('@'));
    pairs.filter_map(|(id, address)| Some((id.parse().ok()?, address)))
}

/// Whether most of the `listed` brokers are unknown to the cluster. A list that is only out of date, as after the replacement
/// of a voter, is no contradiction. Returns `false` while the voters are unknown.
#[must_use]
pub fn contradicts(listed: &[u32], voters: &[u32], registered: &[u32]) -> bool {
    let unknown = listed.iter().filter(|id| !voters.contains(id) && !registered.contains(id)).count();
    !voters.is_empty() && unknown * 2 > listed.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_of_unknown_brokers_is_a_contradiction() {
        assert!(contradicts(&[1, 2, 3], &[4], &[4]));
        assert!(contradicts(&[1, 2, 3], &[2], &[2]));
        assert!(!contradicts(&[1, 2, 3], &[1, 2, 4], &[1, 2, 4]), "a voter was replaced");
        assert!(!contradicts(&[1, 2, 3], &[1, 2, 3], &[1]), "the cluster is forming");
        assert!(!contradicts(&[1, 2, 3], &[1], &[1, 2]), "the cluster is growing");
        assert!(!contradicts(&[], &[1], &[1]));
    }
}
