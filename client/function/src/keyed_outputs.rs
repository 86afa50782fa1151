//! Finds the outputs from which a function's filter deletes keys.
//!
//! If the input and an output are both compacted, each holds the current value of every key. A record that the function drops
//! then replaces one that it may have passed, so the output needs a tombstone. Records of any other input are events, and
//! dropping one says nothing about the earlier ones. Nor does a function delete from an output that another one writes, because
//! the key's value there may be the other's.

use crate::topics::setting;
use cairn_client::{Admin, AdminError, ErrorCode, TopicDescription};
use cairn_pool::{Code, Spec};
use std::collections::BTreeSet;

/// Returns the outputs of `spec` that one of the pool's `others` also writes.
pub(crate) fn shared_outputs<'a>(spec: &Spec, others: impl Iterator<Item = &'a Spec>) -> BTreeSet<String> {
    others.flat_map(|other| &other.outputs).filter(|topic| spec.outputs.contains(topic)).cloned().collect()
}

/// The result of the lookup.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct KeyedOutputs {
    /// The value for [`cairn_sandbox::Spec::keyed_outputs`].
    pub(crate) indexes: Vec<usize>,
    /// The topics whose settings could add an index, but which the caller may not read.
    hidden: Vec<String>,
    /// The outputs that would be keyed if no other function wrote them.
    shared: Vec<String>,
}

impl KeyedOutputs {
    /// Looks up the topics' settings. A module or a key expression may change keys, so such a function has no keyed outputs.
    pub(crate) async fn find(
        admin: &Admin,
        spec: &Spec,
        shared: &BTreeSet<String>,
    ) -> Result<Self, AdminError> {
        if !matches!(&spec.code, Code::Jq(jq) if jq.key.is_none()) {
            return Ok(Self::default());
        }
        let names: Vec<String> = [&spec.input].into_iter().chain(&spec.outputs).cloned().collect();
        let described = Box::pin(admin.describe_topics(&names)).await;
        let compacted = described.into_iter().map(is_compacted).collect::<Result<Vec<_>, _>>()?;
        Ok(Self::of(names.into_iter().zip(compacted), shared))
    }

    /// Takes the input and then the outputs, each with the result of [`is_compacted`].
    fn of(mut topics: impl Iterator<Item = (String, Option<bool>)>, shared: &BTreeSet<String>) -> Self {
        let mut found = Self::default();
        let Some((input, is_keyed @ (None | Some(true)))) = topics.next() else { return found };
        for (index, (output, is_compacted)) in topics.enumerate() {
            match is_compacted {
                Some(true) if shared.contains(&output) => found.shared.push(output),
                Some(true) => found.indexes.push(index),
                Some(false) => {}
                None => found.hidden.push(output),
            }
        }
        if is_keyed.is_none() && found != Self::default() {
            found.indexes.clear();
            found.hidden.insert(0, input);
        }
        found
    }

    /// Returns the reasons for which an output may keep stale keys.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        let shared = self.shared.iter().map(|topic| {
            format!("a dropped record does not delete its key in {topic}, which another function also writes: yield null to delete it")
        });
        let hidden = (!self.hidden.is_empty()).then(|| {
            format!(
                "if the input and an output are compacted, a dropped record will not delete its key there: to detect that, \
                 grant describe-configs on the topics {}, and then pause and resume the function",
                self.hidden.join(", ")
            )
        });
        shared.chain(hidden)
    }
}

/// Returns `None` if the caller may not read the topic's settings.
fn is_compacted(described: Result<TopicDescription, AdminError>) -> Result<Option<bool>, AdminError> {
    match described {
        Ok(topic) => Ok(setting(&topic, "cleanup.policy").map(|policy| policy.contains("compact"))),
        // Reading or writing the topic fails with a more specific error.
        Err(
            AdminError::UnknownTopic { .. } | AdminError::Rejected { code: ErrorCode::NotAuthorized, .. },
        ) => Ok(Some(false)),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_is_keyed_only_if_it_and_the_input_are_known_to_be_compacted() {
        let find = |compacted: [Option<bool>; 3]| {
            let found = KeyedOutputs::of(
                ["in", "a", "b"].map(String::from).into_iter().zip(compacted),
                &BTreeSet::new(),
            );
            (found.indexes, found.hidden.join(","))
        };
        assert_eq!(find([Some(true), Some(false), Some(true)]), (vec![1], String::new()));
        assert_eq!(find([Some(false), None, Some(true)]), (vec![], String::new()));
        assert_eq!(find([Some(true), Some(true), None]), (vec![0], "b".into()));
        assert_eq!(find([None, Some(true), None]), (vec![], "in,b".into()));
        assert_eq!(find([None, Some(false), Some(false)]), (vec![], String::new()));
    }
}
