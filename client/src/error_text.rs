//! Joins the client's wording of an error with the broker's reason, without repeating what the reason says.

use cairn_proto::phrases::UNKNOWN_TOPIC;

const UNKNOWN: &str = "outcome unknown";

/// Starts the reason with "outcome unknown", once.
pub(crate) fn unknown_outcome(reason: &str) -> String {
    if reason.starts_with(UNKNOWN) {
        return reason.to_owned();
    }
    let reason = reason
        .replace("OUTCOME_UNKNOWN: ", "")
        .replace("outcome unknown: ", "")
        .replace("outcome unknown ", "");
    format!("{UNKNOWN}: {reason}")
}

/// Describes a change with an unknown outcome. The broker's reasons usually say what to check.
pub(crate) fn unknown_change(reason: &str) -> String {
    let has_advice = reason.contains(": check ") || reason.contains(". Check ");
    unknown_outcome(reason)
        + if has_advice { "" } else { "; the change may have been made. Check before you retry" }
}

pub(crate) fn unknown_topic(topic: &str, reason: &str) -> String {
    match reason.starts_with(UNKNOWN_TOPIC) {
        true => format!("topic {topic:?} does not exist"),
        false => format!("topic {topic:?} does not exist: {reason}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reason_is_not_repeated() {
        let complete = "outcome unknown: the quorum did not answer. Check whether the change was made";
        assert_eq!(unknown_change(complete), complete);
        assert_eq!(
            unknown_change("no response"),
            "outcome unknown: no response; the change may have been made. Check before you retry"
        );
        assert_eq!(
            unknown_outcome("timeout (OUTCOME_UNKNOWN: outcome unknown: too few replicas)"),
            "outcome unknown: timeout (too few replicas)"
        );
        assert_eq!(unknown_topic("t", "there is no topic \"t\""), "topic \"t\" does not exist");
    }
}
