//! Finds cycles of functions, in which one record would be processed indefinitely.

use crate::Spec;
use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
};

/// A path from a topic back to itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cycle {
    /// Each function with its input topic. The last function writes to the first one's input.
    steps: Vec<(String, String)>,
}

impl fmt::Display for Cycle {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (function, input) in &self.steps {
            write!(formatter, "{input} -> function {function} -> ")?;
        }
        formatter.write_str(self.steps.first().map_or("", |(_, input)| input))
    }
}

/// Returns a shortest cycle through the function `name`. Dead-letter topics count as outputs, and paused functions count too.
pub(crate) fn find_cycle(functions: &BTreeMap<&str, &Spec>, name: &str) -> Option<Cycle> {
    let mut readers: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (function, spec) in functions {
        readers.entry(&spec.input).or_default().push(function);
    }
    // A breadth-first search, which records the function from which it first reached each other one.
    let mut writers = BTreeMap::new();
    let mut queue = VecDeque::from([name]);
    while let Some(writer) = queue.pop_front() {
        for topic in functions.get(writer)?.written_topics() {
            for reader in readers.remove(topic).unwrap_or_default() {
                if reader == name {
                    let path = std::iter::successors(Some(writer), |step| writers.get(step).copied());
                    let step = |step: &str| Some((step.to_owned(), functions.get(step)?.input.clone()));
                    let mut steps: Vec<_> = path.filter_map(step).collect();
                    steps.reverse();
                    return Some(Cycle { steps });
                }
                writers.insert(reader, writer);
                queue.push_back(reader);
            }
        }
    }
    None
}
