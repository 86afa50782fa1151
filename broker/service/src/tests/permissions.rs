//! Creates users with given permissions, and checks that each call of a table needs exactly the permissions that it lists.

use super::fixture::{Fixture, context};
use crate::Context;
use cairn_access::{Acl, Operation, Pattern, PatternType, ResourceType};
use cairn_base::ids::{MetadataIndex, Offset, TopicPartition};
use cairn_coordinator::group::Description;
use cairn_metadata::{Command, SecurityChange};
use futures_util::future::LocalBoxFuture;
use std::{collections::BTreeMap, fmt::Display, panic::Location, rc::Rc};
use uuid::Uuid;

/// An operation on one resource.
#[derive(Clone, Debug)]
pub(super) struct Permission {
    operation: Operation,
    pattern: Pattern,
}

pub(super) fn cluster(operation: Operation) -> Permission {
    Permission { operation, pattern: Pattern::cluster() }
}

pub(super) fn topic(operation: Operation, name: &str) -> Permission {
    Permission { operation, pattern: Pattern::topic(name) }
}

pub(super) fn group(operation: Operation, name: &str) -> Permission {
    Permission { operation, pattern: Pattern::group(name) }
}

pub(super) fn transactional_id(operation: Operation, name: &str) -> Permission {
    Permission { operation, pattern: Pattern::new(ResourceType::TransactionalId, name, PatternType::Literal) }
}

/// Whether a client would take the error for a denial.
pub(super) fn is_denial(error: &impl Display) -> bool {
    error.to_string().starts_with("not authorized: ")
}

type Outcome<'a> = LocalBoxFuture<'a, Result<(), String>>;

/// One row of a table: a call, and the permissions that it needs.
pub(super) struct Call<'a> {
    location: &'static Location<'static>,
    needs: Vec<Permission>,
    run: Box<dyn Fn(Context) -> Outcome<'a> + 'a>,
    must_succeed: bool,
}

#[track_caller]
pub(super) fn call<'a, T, E: Display>(
    needs: &[Permission],
    run: impl AsyncFn(&Context) -> Result<T, E> + 'a,
) -> Call<'a> {
    let run = Rc::new(run);
    let run = move |user: Context| -> Outcome<'a> {
        let run = Rc::clone(&run);
        Box::pin(async move { (*run)(&user).await.map(drop).map_err(|error| error.to_string()) })
    };
    Call { location: Location::caller(), needs: needs.to_vec(), run: Box::new(run), must_succeed: true }
}

impl Call<'_> {
    /// Accepts any error but a denial from the permitted call, because it needs a second broker or a remote store.
    pub(super) fn may_fail(self) -> Self {
        Self { must_succeed: false, ..self }
    }
}

/// What a denied call must not change.
#[derive(Debug, PartialEq)]
struct State {
    metadata: MetadataIndex,
    /// The start and end of each log. The coordinators and the schema registry write to logs too.
    logs: BTreeMap<TopicPartition, (Offset, Offset)>,
    /// A coordinator changes a group's members in memory first.
    groups: BTreeMap<String, Description>,
}

impl Fixture {
    /// Returns a new user that has these permissions, and those that they imply.
    pub(super) async fn user(&self, allowed: &[Permission]) -> Context {
        self.user_except(allowed, None).await
    }

    async fn user_except(&self, allowed: &[Permission], denied: Option<&Permission>) -> Context {
        let name = format!("User:{}", Uuid::new_v4());
        let allow =
            |permission: &Permission| Acl::allow(&name, permission.operation, permission.pattern.clone());
        let deny =
            |permission: &Permission| Acl::deny(&name, permission.operation, permission.pattern.clone());
        let acls = allowed.iter().map(allow).chain(denied.map(deny)).collect();
        self.commit(Command::AlterSecurity(SecurityChange::CreateAcls(acls))).await;
        context(&name)
    }

    /// Checks that each call is denied, and changes nothing, if the user lacks any one of its permissions. Then makes the
    /// calls in order, each as a user that has only its permissions.
    pub(super) async fn check_permissions(&self, calls: Vec<Call<'_>>) {
        // All denials come first, because a permitted call may continue to write after it returns.
        for Call { location, needs, run, .. } in &calls {
            for lacking in needs {
                // The user keeps what the permission implies, so a call that checks only Describe fails the test.
                let user = self.user_except(needs, Some(lacking)).await;
                let before = self.state();
                let outcome = run(user).await;
                assert!(
                    outcome.as_ref().is_err_and(is_denial),
                    "{location} without {lacking:?}: {outcome:?}"
                );
                assert_eq!(self.state(), before, "{location} without {lacking:?}");
            }
        }
        for Call { location, needs, run, must_succeed } in calls {
            if let Err(error) = run(self.user(&needs).await).await {
                assert!(!must_succeed && !is_denial(&error), "{location} with all its permissions: {error}");
            }
        }
    }

    fn state(&self) -> State {
        let image = self.admin().base.newest_image();
        let mut logs = BTreeMap::new();
        for topic in image.topics.values() {
            for (partition, _) in topic.numbered() {
                let id = TopicPartition { topic: topic.id, partition };
                let log = self.admin().replicas.describe(id).unwrap();
                logs.insert(id, (log.log_start, log.log_end));
            }
        }
        State { metadata: image.index, logs, groups: self.groups().list_groups(&self.root).unwrap() }
    }
}
