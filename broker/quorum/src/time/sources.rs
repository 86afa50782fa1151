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

/// Prefers unfenced brokers, and takes them from the racks in turn, because a rack may share a time server.
pub(super) fn choose<'a>(candidates: impl Iterator<Item = Candidate<'a>>) -> Vec<BrokerId> {
    let mut counts = BTreeMap::new();
    let mut ranked = Vec::new();
    for Candidate { broker, is_fenced, rack } in candidates {
        let rank = counts.entry((is_fenced, rack)).or_insert(0_usize);
        *rank += 1;
        ranked.push((is_fenced, *rank, broker));
    }
    ranked.sort_unstable();
    ranked.into_iter().take(SOURCES_MAX).map(|(_, _, broker)| broker).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Chooses among brokers in racks of ten, of which the first `fenced` are fenced.
    fn chosen(brokers: u32, fenced: u32) -> Vec<u32> {
        let racks = ["a", "b", "c"].into_iter().flat_map(|rack| [Some(rack); 10]);
        let candidates = (0..brokers).zip(racks).map(|(id, rack)| Candidate {
            broker: BrokerId(id),
            is_fenced: id < fenced,
            rack,
        });
        choose(candidates).into_iter().map(BrokerId::get).collect()
    }

    #[test]
    fn large_cluster_reads_six_unfenced_brokers_across_racks() {
        assert_eq!(chosen(30, 0), [0, 10, 20, 1, 11, 21]);
        assert_eq!(chosen(30, 10), [10, 20, 11, 21, 12, 22]);
    }

    #[test]
    fn fenced_brokers_count_in_a_small_cluster() {
        assert_eq!(chosen(4, 3), [3, 0, 1, 2]);
    }
}
