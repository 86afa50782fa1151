//! Computes the changes that make a cluster match a declaration. Does no I/O.
//!
//! The order keeps an interrupted run safe. New ACLs deny before they allow, and denials are deleted after allowances.
//! Topics are deleted after everything has been created.

use super::{
    difference::{Action, Difference},
    functions::FunctionPlan,
    groups,
    schemas::SchemaPlan,
    state::{
        PasswordSource, Quotas, State, Topic, Topics, User, Users, is_managed_setting, is_managed_topic,
    },
    tables::TablePlan,
};
use cairn_client::{Acl, Change, NewTopic, Permission, ResourceType, TopicAlteration};
use cairn_values::text::operand_with;
use std::{
    collections::{BTreeMap, BTreeSet},
    mem::discriminant,
};

/// The settings whose defaults may keep fewer records than a topic's own values do. Pruning one needs a confirmation even
/// if the broker finds no record to delete today.
const RETENTION_SETTINGS: [&str; 9] = [
    "cleanup.policy",
    "delete.retention.ms",
    "deletion.protection",
    "errors.deadletterqueue.group.enable",
    "min.compaction.lag.ms",
    "remote.backup.enable",
    "remote.storage.enable",
    "retention.bytes",
    "retention.ms",
];

pub(super) struct Options<'a> {
    pub(super) prune: bool,
    pub(super) update_passwords: bool,
    /// The user that runs the command.
    pub(super) caller: Option<&'a str>,
    /// Called only for the passwords that the plan sets.
    pub(super) password: &'a dyn Fn(&PasswordSource) -> Result<String, String>,
}

/// One change, and the differences that it removes.
pub(super) struct Step {
    pub(super) change: Change,
    pub(super) differences: Vec<Difference>,
}

#[derive(Default)]
pub(super) struct Plan {
    pub(super) steps: Vec<Step>,
    /// What the file lacks, and only pruning would delete.
    pub(super) kept: Vec<String>,
    /// The topics that pruning deletes, or whose retention, tiering or backup it resets. Also the queues that lose their dead-letter
    /// topic, each after [`groups::DATA_LOSS_PREFIX`].
    pub(super) data_loss: Vec<String>,
    /// Why the cluster cannot match the file.
    pub(super) problems: Vec<String>,
    /// The user that runs the command.
    pub(super) caller: Option<String>,
    /// The caller adds these, because planning them needs the registry.
    pub(super) schemas: SchemaPlan,
    /// The caller adds these too, because planning them needs their pools.
    pub(super) functions: FunctionPlan,
    /// Likewise. They follow the functions, whose dead-letter topic may be a table's input.
    pub(super) tables: TablePlan,
}

impl Plan {
    /// Returns the steps before the schemas, between the schemas and the functions, and after the functions.
    ///
    /// New ACLs may permit a registration, and a topic's validation needs it. A function needs its topics, and is deleted
    /// before them.
    pub(super) fn stages(&self) -> [&[Step]; 3] {
        let end_of = |last_phase| {
            self.steps.partition_point(|step| phase(&step.change, self.caller.as_deref()) <= last_phase)
        };
        let (creations, deletions) = self.steps.split_at(end_of(2));
        let (grants, changes) = creations.split_at(end_of(1));
        [grants, changes, deletions]
    }

    /// Whether two steps may run in either order, which holds for changes of one kind in one phase.
    pub(super) fn are_independent(&self, first: &Step, second: &Step) -> bool {
        let changes = [&first.change, &second.change];
        let [first_phase, second_phase] = changes.map(|change| phase(change, self.caller.as_deref()));
        let are_topics =
            changes.iter().all(|change| matches!(change, Change::CreateTopic(_) | Change::AlterTopic(_)));
        first_phase == second_phase
            && (are_topics || discriminant(&first.change) == discriminant(&second.change))
    }

    /// Returns all differences, in the order of execution.
    pub(super) fn differences(&self) -> Vec<&Difference> {
        let [grants, changes, deletions] =
            self.stages().map(|steps| steps.iter().flat_map(|step| &step.differences));
        let schemas = self.schemas.steps.iter().map(|step| &step.difference);
        let functions = self.functions.steps.iter().map(|step| &step.difference);
        let tables = self.tables.steps.iter().map(|step| &step.difference);
        grants.chain(schemas).chain(changes).chain(functions).chain(tables).chain(deletions).collect()
    }
}

/// Plans the sections that both states have.
pub(super) fn plan(declared: &State, current: &State, options: &Options<'_>) -> Plan {
    let mut planner =
        Planner { options, plan: Plan { caller: options.caller.map(str::to_owned), ..Plan::default() } };
    if let (Some(declared), Some(current)) = (&declared.topics, &current.topics) {
        planner.topics(declared, current);
    }
    if let (Some(declared), Some(current)) = (&declared.users, &current.users) {
        planner.users(declared, current);
    }
    if let (Some(declared), Some(current)) = (&declared.acls, &current.acls) {
        planner.acls(declared, current);
    }
    if let (Some(declared), Some(current)) = (&declared.quotas, &current.quotas) {
        planner.quotas(declared, current);
    }
    if let (Some(declared), Some(current)) = (&declared.groups, &current.groups) {
        // These follow the topics, because a queue needs its dead-letter topic.
        let groups = groups::plan(declared, current, options.prune);
        let steps = groups
            .changes
            .into_iter()
            .map(|(change, difference)| Step { change, differences: vec![difference] });
        planner.plan.steps.extend(steps);
        planner.plan.kept.extend(groups.kept);
        planner.plan.data_loss.extend(groups.data_loss);
    }
    planner.plan.steps.sort_by_key(|step| phase(&step.change, options.caller));
    planner.plan.data_loss.dedup();
    planner.plan
}

fn phase(change: &Change, caller: Option<&str>) -> u8 {
    match change {
        // The caller logs in with its old password until the end.
        Change::SetPassword(name, _) if caller == Some(name.as_str()) => 7,
        Change::DeleteAcl(acl) if acl.permission == Permission::Deny => 6,
        // These may be what allows the caller to delete the others.
        Change::DeleteAcl(acl) if acl.pattern.resource_type == ResourceType::Cluster => 5,
        Change::DeleteAcl(_) => 4,
        Change::DeleteTopic(_) | Change::DeleteUser(_) => 3,
        Change::CreateUser(..) => 0,
        // These may allow the caller to make the remaining changes.
        Change::CreateAcls(_) => 1,
        _ => 2,
    }
}

struct Planner<'a> {
    options: &'a Options<'a>,
    plan: Plan,
}

impl Planner<'_> {
    fn add(&mut self, change: Change, difference: Difference) {
        self.plan.steps.push(Step { change, differences: vec![difference] });
    }

    /// Returns whether to delete something that the file lacks, and otherwise records it as kept.
    fn prunes(&mut self, subject: String) -> bool {
        if !self.options.prune {
            self.plan.kept.push(subject);
        }
        self.options.prune
    }

    fn delete(&mut self, kind: &'static str, name: &str, change: Change) {
        if self.prunes(format!("{kind} {name}")) {
            self.add(change, Difference::new(Action::Delete, kind, name));
        }
    }

    fn topics(&mut self, declared: &Topics, current: &Topics) {
        for (name, topic) in declared {
            match current.get(name) {
                Some(current) => self.alter_topic(name, topic, current),
                None => self.create_topic(name, topic),
            }
        }
        for name in current.keys().filter(|name| !declared.contains_key(*name) && is_managed_topic(name)) {
            self.delete("topic", name, Change::DeleteTopic(name.clone()));
            if self.options.prune {
                self.plan.data_loss.push(name.clone());
            }
        }
    }

    fn create_topic(&mut self, name: &str, declared: &Topic) {
        let mut topic = NewTopic::named(name);
        let mut difference = Difference::new(Action::Create, "topic", name);
        if let Some(partitions) = declared.partitions {
            topic = topic.partitions(partitions);
        }
        if let Some(factor) = declared.replication_factor {
            topic = topic.replication_factor(factor);
        }
        difference.field("partitions", None, declared.partitions);
        difference.field("replication-factor", None, declared.replication_factor);
        for (key, value) in &declared.config {
            topic = topic.config(key, value);
            difference.field(key, None, Some(value));
        }
        self.add(Change::CreateTopic(topic), difference);
    }

    fn alter_topic(&mut self, name: &str, declared: &Topic, current: &Topic) {
        if let Some((wanted, factor)) = declared.replication_factor.zip(current.replication_factor)
            && wanted != factor
        {
            let arguments = operand_with(name, &format!("--replication-factor {wanted}"));
            self.plan.problems.push(format!("topic {name}: its replication factor is {factor}; first run: cairn topic reassign {arguments}"));
        }
        let mut alteration = TopicAlteration::of(name);
        let mut difference = Difference::new(Action::Update, "topic", name);
        if let Some(partitions) = declared.partitions.filter(|_| declared.partitions != current.partitions) {
            alteration = alteration.partitions(partitions);
            difference.field("partitions", current.partitions, declared.partitions);
        }
        for (key, value) in &declared.config {
            let stored = current.config.get(key);
            if !stored.is_some_and(|stored| is_same_value(stored, value)) {
                alteration = alteration.config(key, value);
                difference.field(key, stored, Some(value));
            }
        }
        // A reset counts as a deletion, because the default retention may be shorter.
        for (key, value) in &current.config {
            if !declared.config.contains_key(key)
                && is_managed_topic(name)
                && is_managed_setting(key)
                && self.prunes(format!("{key} of topic {name}"))
            {
                alteration = alteration.reset_config(key);
                difference.field(key, Some(value), None);
                if RETENTION_SETTINGS.contains(&key.as_str()) {
                    self.plan.data_loss.push(name.to_owned());
                }
            }
        }
        if !difference.fields.is_empty() {
            self.add(Change::AlterTopic(alteration), difference);
        }
    }

    fn users(&mut self, declared: &Users, current: &Users) {
        for (name, user) in declared {
            let is_new = !current.contains_key(name);
            if is_new || (self.options.update_passwords && user.password.is_some()) {
                self.set_password(name, user, is_new);
            }
        }
        for (name, user) in current {
            if !declared.contains_key(name)
                && !user.is_super_user
                && self.options.caller != Some(name.as_str())
            {
                self.delete("user", name, Change::DeleteUser(name.clone()));
            }
        }
    }

    fn set_password(&mut self, name: &str, user: &User, is_new: bool) {
        let source =
            user.password.as_ref().ok_or_else(|| "a new user needs password-file or password-env".to_owned());
        match source.and_then(self.options.password) {
            Ok(password) if is_new => self.add(
                Change::CreateUser(name.to_owned(), password),
                Difference::new(Action::Create, "user", name),
            ),
            Ok(password) => self.add(
                Change::SetPassword(name.to_owned(), password),
                Difference::new(Action::Update, "password", name),
            ),
            Err(problem) => self.plan.problems.push(format!("user {name}: {problem}")),
        }
    }

    fn acls(&mut self, declared: &BTreeSet<Acl>, current: &BTreeSet<Acl>) {
        let mut missing: Vec<Acl> = declared.difference(current).cloned().collect();
        // The file may keep an unmatchable ACL that the cluster already has, as an export does.
        let problem = |acl: &Acl| Some(format!("acl {acl}: {}", acl.check_matchable().err()?));
        self.plan.problems.extend(missing.iter().filter_map(problem));
        // The client sends a long list in several requests.
        missing.sort_by_key(|acl| acl.permission != Permission::Deny);
        if !missing.is_empty() {
            let differences = missing.iter().map(|acl| Difference::new(Action::Create, "acl", acl)).collect();
            self.plan.steps.push(Step { change: Change::CreateAcls(missing), differences });
        }
        for acl in current.difference(declared) {
            self.delete("acl", &acl.to_string(), Change::DeleteAcl(acl.clone()));
        }
    }

    fn quotas(&mut self, declared: &Quotas, current: &Quotas) {
        let none = BTreeMap::new();
        for entity in declared.keys().chain(current.keys()).collect::<BTreeSet<_>>() {
            let [wanted, stored] = [declared, current].map(|quotas| quotas.get(entity).unwrap_or(&none));
            let action = match (stored.is_empty(), wanted.is_empty()) {
                (true, _) => Action::Create,
                (false, false) => Action::Update,
                (false, true) => Action::Delete,
            };
            let mut set = Vec::new();
            let mut remove = Vec::new();
            let mut difference = Difference::new(action, "quota", entity);
            for (key, value) in wanted.iter().filter(|(key, value)| stored.get(*key) != Some(*value)) {
                set.push((*key, *value));
                difference.field(key.name(), stored.get(key), Some(value));
            }
            for (key, value) in stored {
                if !wanted.contains_key(key) && self.prunes(format!("{key} of {entity}")) {
                    remove.push(*key);
                    difference.field(key.name(), Some(value), None);
                }
            }
            if !difference.fields.is_empty() {
                self.add(Change::AlterQuotas(entity.clone(), set, remove), difference);
            }
        }
    }
}

/// The broker stores booleans in lower case, and lists without spaces or empty items.
fn is_same_value(stored: &str, declared: &str) -> bool {
    let [stored_items, declared_items] =
        [stored, declared].map(|list| list.split(',').map(str::trim).filter(|item| !item.is_empty()));
    stored_items.eq(declared_items)
        || (matches!(stored, "true" | "false") && stored.eq_ignore_ascii_case(declared))
}
