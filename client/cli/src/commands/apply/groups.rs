//! Plans the section `groups`: the settings of queues and consumer groups. Does no I/O.

use super::{
    difference::{Action, Difference},
    group_entry::Groups,
};
use cairn_client::Change;
use std::collections::{BTreeMap, BTreeSet};

/// The only setting whose value the broker does not store in lower case, or read in either case.
const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";

/// Marks a group in a plan's data loss. No topic's name has a colon, so consent for a queue never covers a topic.
pub(super) const DATA_LOSS_PREFIX: &str = "group:";

/// The groups' part of a plan.
#[derive(Default)]
pub(super) struct GroupPlan {
    /// One change for each group that differs.
    pub(super) changes: Vec<(Change, Difference)>,
    /// The settings that only pruning would reset.
    pub(super) kept: Vec<String>,
    /// The queues that lose their dead-letter topic.
    pub(super) data_loss: Vec<String>,
}

pub(super) fn plan(declared: &Groups, current: &Groups, prune: bool) -> GroupPlan {
    let mut plan = GroupPlan::default();
    let none = BTreeMap::new();
    for name in declared.keys().chain(current.keys()).collect::<BTreeSet<_>>() {
        let wanted = declared.get(name).unwrap_or(&none);
        let stored = current.get(name).unwrap_or(&none);
        let action = match (stored.is_empty(), wanted.is_empty()) {
            (true, _) => Action::Create,
            (false, false) => Action::Update,
            (false, true) => Action::Delete,
        };
        let mut difference = Difference::new(action, "group", name);
        let mut set = Vec::new();
        for (key, value) in wanted {
            if !stored.get(key).is_some_and(|stored| is_same_value(key, stored, value)) {
                set.push((key.clone(), value.clone()));
                difference.field(key, stored.get(key), Some(value));
            }
        }
        let mut reset = Vec::new();
        for (key, value) in stored.iter().filter(|(key, _)| !wanted.contains_key(*key)) {
            if prune {
                reset.push(key.clone());
                difference.field(key, Some(value), None);
                if key == DEAD_LETTER_TOPIC && !value.is_empty() {
                    // A comma would split the name in `--allow-data-loss`.
                    plan.data_loss.push(format!("{DATA_LOSS_PREFIX}{}", name.replace(',', "%2C")));
                }
            } else {
                plan.kept.push(format!("{key} of group {name}"));
            }
        }
        if !difference.fields.is_empty() {
            plan.changes.push((Change::AlterGroup(name.clone(), set, reset), difference));
        }
    }
    plan
}

fn is_same_value(key: &str, stored: &str, declared: &str) -> bool {
    if key == DEAD_LETTER_TOPIC {
        return stored == declared;
    }
    stored.eq_ignore_ascii_case(declared)
        || stored.parse::<u32>().is_ok_and(|number| declared.parse() == Ok(number))
}

#[cfg(test)]
mod tests {
    use super::{
        super::{export::document, export::toml_text, parse::parse},
        *,
    };

    const CURRENT: &str = "groups = [{name = 'old', config = {share.delivery.count.limit = 2}},
        {name = 'q', config = {share.record.lock.duration.ms = '2m', share.isolation.level = 'read_committed'}}]";

    fn planned(declared: &str, prune: bool) -> (String, Vec<String>) {
        let groups = |text: &str| parse(text.as_bytes()).unwrap().groups.unwrap();
        let result = plan(&groups(declared), &groups(CURRENT), prune);
        (result.changes.iter().map(|(_, difference)| difference.to_string()).collect(), result.kept)
    }

    #[test]
    fn only_pruning_resets_settings() {
        let declared = "groups = [{name = 'new', config = {consumer.session.timeout.ms = '1m'}},
            {name = 'q', config = {share.record.lock.duration.ms = 120000, share.isolation.level = 'READ_COMMITTED'}}]";
        let created = "+ group new\n    consumer.session.timeout.ms: 1m\n";
        assert_eq!(
            planned(declared, false),
            (created.into(), vec!["share.delivery.count.limit of group old".into()])
        );
        assert_eq!(
            planned(declared, true).0,
            format!("{created}- group old\n    share.delivery.count.limit: 2\n")
        );
    }

    #[test]
    fn export_is_read_back_unchanged() {
        let state = parse(CURRENT.as_bytes()).unwrap();
        assert_eq!(parse(toml_text(&document(state.clone())).unwrap().as_bytes()).unwrap(), state);
    }
}
