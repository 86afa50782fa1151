//! The section `groups`: the settings of queues and consumer groups.

use super::{
    difference::{Action, Difference},
    plan::{Plan, Step},
    print_export_note,
    value::is_default,
};
use crate::{
    commands::topic::config::with_exact_unit,
    support::{failure::Failure, session::Session},
};
use cairn_client::Change;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};

/// The only setting whose value the broker does not store in lower case, or read in either case.
const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";

/// Marks a group in a plan's data loss. No topic's name has a colon, so consent for a queue never covers a topic.
pub(super) const DATA_LOSS_PREFIX: &str = "group:";

/// Each group's own settings, without units.
pub(super) type Groups = BTreeMap<String, BTreeMap<String, String>>;

#[derive(Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, expecting = "a group with a name")]
pub(super) struct GroupEntry {
    pub(super) name: String,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) config: Map<String, Value>,
}

pub(super) fn entry((name, config): (String, BTreeMap<String, String>)) -> GroupEntry {
    let config = config.iter().map(|(key, value)| (key.clone(), with_exact_unit(key, value).into()));
    GroupEntry { name, config: config.collect() }
}

/// Reads the section for an export. Unless `is_required`, it prints a note instead of failing, because an export of the other
/// sections needs neither this permission nor a broker that has the call.
pub(super) async fn export(session: &Session, is_required: bool) -> Result<Option<Groups>, Failure> {
    let (groups, problem) = match session.client.admin().list_group_settings().await {
        Ok(list) if !list.has_hidden_groups => return Ok(Some(list.groups)),
        Ok(list) => {
            (Some(list.groups), "some groups have settings that this user may not describe".to_owned())
        }
        Err(error) if error.retryable() => return Err(error.into()),
        Err(error) => (None, error.to_string()),
    };
    if is_required {
        return Err(Failure::failed(problem)
            .advise("to export what the broker returns anyway, add --allow-incomplete"));
    }
    print_export_note(session, &format!("the export omits settings of queues and groups: {problem}"));
    Ok(groups)
}

/// Adds one step for each group that differs. Call it after planning the topics, because a queue needs its dead-letter topic.
pub(super) fn plan(declared: &Groups, current: &Groups, prune: bool, plan: &mut Plan) {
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
            plan.steps.push(Step {
                change: Change::AlterGroup(name.clone(), set, reset),
                differences: vec![difference],
            });
        }
    }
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
        let mut result = Plan::default();
        plan(&groups(declared), &groups(CURRENT), prune, &mut result);
        (result.differences().iter().map(ToString::to_string).collect(), result.kept)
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
