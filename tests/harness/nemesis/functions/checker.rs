//! Compares the records that functions wrote with those that their inputs call for (F1 and F2). Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

/// One output or dead letter. No two that a run expects are equal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Outcome {
    pub(super) topic: String,
    /// The record's key, which is the number of its input.
    pub(super) key: String,
    /// An output's value, or a dead letter's origin, cause and value.
    pub(super) content: String,
}

/// An outcome, and the partition of its input or the partition that holds it.
pub(super) type InPartition = (u32, Outcome);

/// The kinds of anomaly.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Anomaly {
    /// An expected outcome is missing.
    Lost,
    /// An outcome was written more than once.
    Repeated,
    /// An outcome follows one that comes later in the same input partition.
    Reordered,
    /// No committed input calls for the record. Examples are an output of a failed input and a dead letter of a good one.
    Unexpected,
}

/// Returns the outcomes with each kind of anomaly. `expected` has the inputs' partitions and is in their order. `found` has
/// the outcomes' own partitions and is in their order.
pub(super) fn check<'a>(
    expected: &'a [InPartition],
    found: &'a [InPartition],
) -> BTreeMap<Anomaly, Vec<&'a Outcome>> {
    let ranks = expected.iter().enumerate();
    let ranks: BTreeMap<_, _> =
        ranks.map(|(rank, (partition, outcome))| (outcome, (rank, *partition))).collect();
    let mut anomalies = BTreeMap::<_, Vec<_>>::new();
    let mut report = |anomaly, outcome| anomalies.entry(anomaly).or_default().push(outcome);
    let mut seen = BTreeSet::new();
    let mut last_ranks = BTreeMap::new();
    for (partition, outcome) in found {
        let Some(&(rank, input_partition)) = ranks.get(outcome) else {
            report(Anomaly::Unexpected, outcome);
            continue;
        };
        if !seen.insert(outcome) {
            report(Anomaly::Repeated, outcome);
        } else if last_ranks.insert((input_partition, &outcome.topic, partition), rank) > Some(rank) {
            report(Anomaly::Reordered, outcome);
        }
    }
    for (_, outcome) in expected.iter().filter(|(_, outcome)| !seen.contains(outcome)) {
        report(Anomaly::Lost, outcome);
    }
    anomalies
}

#[cfg(test)]
mod tests {
    use super::{Anomaly::*, *};

    /// Input 1 has two outputs, and input 3 fails. Only input 4 is in partition 1.
    const EXPECTED: &str = "0:out:1:a 0:out:1:b 0:out:2:a 0:dead:3:error 1:out:4:a";

    /// Parses words of the form PARTITION:TOPIC:KEY:CONTENT.
    fn parse(text: &str) -> Vec<InPartition> {
        let parse_word = |word: &str| {
            let fields: Vec<String> = word.split(':').map(String::from).collect();
            let [partition, topic, key, content] = fields.try_into().unwrap();
            (partition.parse().unwrap(), Outcome { topic, key, content })
        };
        text.split(' ').map(parse_word).collect()
    }

    fn anomalies(found: &str) -> Vec<Anomaly> {
        check(&parse(EXPECTED), &parse(found)).into_keys().collect()
    }

    #[test]
    fn order_across_partitions_and_topics_is_free() {
        assert_eq!(anomalies("0:dead:3:error 0:out:4:a 1:out:2:a 0:out:1:a 0:out:1:b"), []);
    }

    #[test]
    fn lost_output_and_lost_dead_letter_are_found() {
        assert_eq!(anomalies("0:out:1:a 0:out:2:a 0:dead:3:error 0:out:4:a"), [Lost]);
        assert_eq!(anomalies("0:out:1:a 0:out:1:b 0:out:2:a 0:out:4:a"), [Lost]);
    }

    #[test]
    fn repeated_output_and_repeated_dead_letter_are_found_in_any_partition() {
        for again in ["0:out:1:a", "2:out:2:a", "0:dead:3:error"] {
            assert_eq!(anomalies(&format!("{EXPECTED} {again}")), [Repeated], "{again}");
        }
    }

    #[test]
    fn reordered_inputs_and_reordered_outputs_of_one_input_are_found() {
        assert_eq!(anomalies("0:out:2:a 0:out:1:a 0:out:1:b 0:dead:3:error 0:out:4:a"), [Reordered]);
        assert_eq!(anomalies("0:out:1:b 0:out:1:a 0:out:2:a 0:dead:3:error 0:out:4:a"), [Reordered]);
    }

    #[test]
    fn second_kind_of_outcome_for_one_input_is_found() {
        for extra in ["0:out:3:a", "0:dead:2:error"] {
            assert_eq!(anomalies(&format!("{EXPECTED} {extra}")), [Unexpected], "{extra}");
        }
    }

    #[test]
    fn output_in_the_wrong_topic_is_found() {
        assert_eq!(anomalies(&EXPECTED.replace("out:2", "other:2")), [Lost, Unexpected]);
    }
}
