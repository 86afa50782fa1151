//! Chooses the brokers whose clocks a broker reads, so that polls and their connections grow linearly with the cluster. Pure.

use cairn_base::ids::BrokerId;
use std::collections::BTreeMap;

/// With a broker's own clock these are seven, of which three may be wrong.
const SOURCES_MAX: usize = 6;

/// Another broker.
pub(super) struct Candidate<'a> {
    pub(super) broker: BrokerId,
    pub(super) is_fenced: bool,
    pub(super) rack: Option<&'a str>,
}

/// Prefers unfenced brokers, and takes them from the racks in turn. A rack may share a time server, so it supplies a majority of
/// the clocks, including this broker's, only if it has a majority of the brokers.
pub(super) fn choose<'a>(
    own_rack: Option<&'a str>,
    candidates: impl Iterator<Item = Candidate<'a>>,
) -> Vec<BrokerId> {
    let mut candidates: Vec<_> = candidates.collect();
    candidates.sort_by_key(|candidate| candidate.is_fenced);
    let brokers = candidates.len() + 1;
    let mut sizes = BTreeMap::from([(own_rack, 1_usize)]);
    let mut ranked = Vec::new();
    for Candidate { broker, is_fenced, rack } in candidates {
        let rank = sizes.entry(rack).or_insert(0);
        *rank += 1;
        ranked.push((is_fenced, *rank, broker, rack));
    }
    ranked.retain(|(_, rank, _, rack)| {
        *rank <= SOURCES_MAX / 2 || sizes.get(rack).is_some_and(|size| *size > brokers / 2)
    });
    ranked.sort_unstable();
    ranked.into_iter().take(SOURCES_MAX).map(|(_, _, broker, _)| broker).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Chooses for broker 0, among brokers in racks of ten. Those from `first_fenced` are fenced.
    fn chosen(brokers: u32, first_fenced: u32) -> Vec<u32> {
        let racks = ["a", "b", "c"].into_iter().flat_map(|rack| [Some(rack); 10]);
        let candidates = (0..brokers).zip(racks).skip(1).map(|(id, rack)| Candidate {
            broker: BrokerId(id),
            is_fenced: id >= first_fenced,
            rack,
        });
        choose(Some("a"), candidates).into_iter().map(BrokerId::get).collect()
    }

    #[test]
    fn large_cluster_reads_six_brokers_across_racks() {
        assert_eq!(chosen(30, 30), [10, 20, 1, 11, 21, 2]);
        assert_eq!(chosen(10, 10), [1, 2, 3, 4, 5, 6]);
    }

    #[test]
    fn rack_without_most_brokers_never_supplies_most_clocks() {
        assert_eq!(chosen(20, 20), [10, 1, 11, 2, 12]);
        assert_eq!(chosen(30, 20), [10, 1, 11, 2, 12, 20]);
        assert_eq!(chosen(30, 10), [1, 2, 10, 20, 11, 21]);
    }

    #[test]
    fn fenced_brokers_count_in_a_small_cluster() {
        assert_eq!(chosen(4, 2), [1, 2, 3]);
    }
}
