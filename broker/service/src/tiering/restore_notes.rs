//! Says in a user's terms what a restore brings back of the state of Cairn's features, and what it does not.

use crate::{Access, Admin, Context};
use cairn_access::Operation;
use cairn_durable::TopicRole;
use cairn_tier::restore::TopicContents;
use cairn_values::format::timestamp;

impl Admin {
    /// Returns the notes for a restore's report. They name only topics and queues that the caller may describe.
    pub fn restore_notes(&self, context: &Context, mut topics: Vec<TopicContents>) -> Vec<String> {
        let permissions = self.base.security().permissions(&context.principal);
        topics.retain(|topic| permissions.may_describe_topic(&topic.name));
        for topic in &mut topics {
            topic.queues.retain(|queue| permissions.allows(Access::group(Operation::Describe, queue)));
        }
        let omitted = format!("no restore brings back: {}", cairn_durable::omitted_by_restore());
        topics.iter().filter_map(note).chain([omitted]).collect()
    }
}

pub(super) fn note(topic: &TopicContents) -> Option<String> {
    let name = &topic.name;
    let queues: Vec<&str> = topic.queues.iter().map(String::as_str).collect();
    let contents = TopicRole::of(name, topic.accepts_dead_letters).contents(&queues)?;
    Some(match topic.newest_ms {
        _ if !topic.was_uploaded => {
            format!("not restored: {contents}, because the source did not back up topic {name}")
        }
        None => format!("not restored: {contents}, because topic {name} was empty or not uploaded yet"),
        Some(_) if topic.has_later_records => format!("in the backup: {contents}"),
        Some(newest_ms) => {
            format!("in the backup: {contents}, without any change after {}", timestamp(newest_ms))
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_name_the_state_of_features() {
        let of = |name: &str, was_uploaded, newest_ms| {
            note(&TopicContents { name: name.into(), was_uploaded, newest_ms, ..TopicContents::default() })
        };
        assert_eq!(of("orders", false, None), None);
        for (was_uploaded, newest_ms, expected) in [
            (false, None, "not restored: the progress of mirror a, because the source did not back up"),
            (true, None, "not restored: the progress of mirror a, because topic cairn-mirror-a was empty"),
            (true, Some(0), "in the backup: the progress of mirror a, without any change after 1970"),
        ] {
            let note = of("cairn-mirror-a", was_uploaded, newest_ms).unwrap();
            assert!(note.starts_with(expected), "{note}");
        }
        let changed = TopicContents {
            name: "cairn-mirror-a".into(),
            was_uploaded: true,
            newest_ms: Some(0),
            has_later_records: true,
            ..TopicContents::default()
        };
        assert_eq!(note(&changed).unwrap(), "in the backup: the progress of mirror a");
    }
}
