//! Runs the planner's refreshes against two sets of ACLs.

use super::plan::{Clusters, Plan, Planner};
use cairn_client::{Acl, Operation, Pattern};
use cairn_link_state::{Binding, Change, Cutover, Entry, LINK_SCOPE, Phase, State};

#[derive(Default)]
struct Link {
    planner: Planner,
    state: State,
    clusters: Clusters,
}

impl Link {
    /// A link that copies `a.orders` and `b.orders`.
    fn new(source: &[Acl], target: &[Acl]) -> Self {
        let mut link = Self::default();
        link.clusters.state_topic = "cairn-link-old".into();
        link.clusters.source.extend(source.iter().cloned());
        link.clusters.target.extend(target.iter().cloned());
        for topic in ["a.orders", "b.orders"] {
            let binding = Binding { topic: topic.into(), copy_id: topic.into(), ..Binding::default() };
            link.state.apply(Change::set(LINK_SCOPE, Entry::Topic(binding)));
        }
        link
    }

    fn set_phase(&mut self, topic: &str, phase: Phase) {
        let cutover = Cutover { phase, fence: vec![fence(topic)], ..Cutover::default() };
        self.state.apply(Change::set(topic, Entry::Cutover(cutover)));
    }

    fn refresh(&mut self) -> Plan {
        let plan = self.planner.plan(&self.state, &self.clusters);
        plan.before.iter().chain(&plan.after).for_each(|change| self.state.apply(change.clone()));
        self.clusters.target.extend(plan.add.iter().cloned());
        self.clusters.target.retain(|acl| !plan.remove.contains(acl));
        plan
    }

    fn restart(&mut self) -> Plan {
        self.planner = Planner::default();
        self.refresh()
    }
}

fn allow(user: &str, pattern: Pattern) -> Acl {
    Acl::allow(format!("User:{user}"), Operation::Read, pattern)
}

fn reader(user: &str) -> Acl {
    allow(user, Pattern::topic("b.orders"))
}

fn denial() -> Acl {
    Acl::deny("User:m", Operation::Read, Pattern::topic("b.orders"))
}

fn fence(topic: &str) -> Acl {
    Acl::deny("User:*", Operation::Write, Pattern::topic(topic))
}

#[test]
fn only_added_acls_are_removed_and_denials_come_first_and_go_last() {
    let mut link =
        Link::new(&[reader("a"), denial(), reader("z"), reader("both")], &[reader("both"), reader("local")]);
    assert_eq!(link.refresh().add, [denial(), reader("a"), reader("z")]);
    let idle = link.refresh();
    assert!(idle.before.is_empty() && idle.after.is_empty());
    link.clusters.source.clear();
    assert_eq!(link.restart().remove, [reader("a"), reader("z"), denial()]);
    assert_eq!(link.state, Link::new(&[], &[]).state);
}

#[test]
fn revoked_allowance_returns_only_if_the_source_grants_it_again() {
    let mut link = Link::new(&[reader("a"), reader("both"), denial()], &[reader("both")]);
    link.refresh();
    link.clusters.target.clear();
    let plan = link.restart();
    assert_eq!(plan.add, [denial()]);
    assert_eq!(plan.differences.len(), 2);
    link.clusters.source.remove(&reader("a"));
    assert_eq!(link.refresh().differences, []);
    link.clusters.source.insert(reader("a"));
    assert_eq!(link.refresh().add, [reader("a")]);
}

#[test]
fn interrupted_addition_is_no_revocation() {
    let mut link = Link::new(&[reader("a")], &[]);
    for change in link.planner.plan(&link.state, &link.clusters).before {
        link.state.apply(change);
    }
    assert_eq!(link.restart().add, [reader("a")]);
}

#[test]
fn moved_application_keeps_its_access_until_a_revert() {
    let kept = [
        allow("shop", Pattern::topic("a.").prefixed()),
        allow("shop", Pattern::group("billing")),
        reader("shop"),
        allow("audit", Pattern::topic("*")),
        allow("*", Pattern::group("public")),
    ];
    let followed = [allow("other", Pattern::group("reports")), reader("unmoved")];
    let mut link = Link::new(&[kept.as_slice(), &followed].concat(), &[]);
    link.refresh();
    link.set_phase("a.orders", Phase::Promoted);
    let lockout = Acl::deny("User:shop", Operation::All, Pattern::group("billing"));
    link.clusters.source = [lockout, allow("late", Pattern::topic("a").prefixed()), reader("late")].into();
    let plan = link.refresh();
    assert_eq!(plan.add, [reader("late")]);
    assert_eq!(plan.remove, followed);
    assert_eq!(plan.differences.len(), kept.len() + 2);
    link.set_phase("a.orders", Phase::Resumed);
    link.refresh();
    assert_eq!(link.clusters.target, link.clusters.source);
}

#[test]
fn revocation_of_only_a_copied_topic_reaches_a_moved_user() {
    let mut link = Link::new(&[allow("shop", Pattern::topic("a.orders")), reader("shop")], &[]);
    link.refresh();
    link.set_phase("a.orders", Phase::Promoted);
    link.clusters.source.remove(&reader("shop"));
    assert_eq!(link.refresh().remove, [reader("shop")]);
}

#[test]
fn link_whose_topics_are_all_promoted_changes_nothing() {
    let mut link = Link::new(&[allow("a", Pattern::cluster())], &[]);
    link.refresh();
    link.set_phase("a.orders", Phase::Promoted);
    link.set_phase("b.orders", Phase::Promoted);
    link.clusters.source = [allow("b", Pattern::cluster())].into();
    let plan = link.refresh();
    assert!(plan.add.is_empty() && plan.remove.is_empty());
}

#[test]
fn no_links_fence_is_copied_but_an_operators_denial_is() {
    let source = [
        fence("a.orders"),
        fence("b.orders"),
        fence("hidden"),
        allow("*", Pattern::topic("hidden")),
        allow("*", Pattern::topic("promoting")),
        allow("revoked", Pattern::topic("promoted")),
    ];
    let mut link = Link::new(&source, &[]);
    link.clusters.linked = [("promoting".into(), false), ("promoted".into(), true)].into();
    link.set_phase("a.orders", Phase::Promoting);
    assert_eq!(link.refresh().add, [fence("b.orders")]);
}

#[test]
fn entry_of_a_lesser_writer_removes_nothing_even_after_its_grant_is_gone() {
    let wide = Acl::allow("User:m", Operation::Write, Pattern::topic("cairn-link-").prefixed());
    let mut link = Link::new(&[reader("a")], &[wide.clone(), denial()]);
    link.refresh();
    link.clusters.source.clear();
    link.state.apply(Change::set(LINK_SCOPE, Entry::Acl(denial())));
    link.state.apply(Change { key: "/acl/other".into(), entry: Some(Entry::Acl(denial())) });
    assert_eq!(link.refresh().remove, [reader("a")]);
    link.clusters.target.remove(&wide);
    assert_eq!(link.refresh().unconfirmed, [denial()]);
    assert_eq!(link.restart().unconfirmed, []);
    assert_eq!(link.clusters.target, [denial()].into());
}
