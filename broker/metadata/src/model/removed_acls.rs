//! The latest removals of ACLs that allowed or denied reading or writing topics. Pure.
//!
//! A record or a schema outlives the ACL that let a client write it. Code that trusts such data because of who may write it must
//! therefore count the earlier writers too. These ACLs never permit or deny a request.

use cairn_access::{Acl, Operation, ResourceType};
use imbl::Vector;
use serde::{Deserialize, Serialize};

/// The most ACLs to keep, unless the latest removal alone has more.
const ACLS_MAX: usize = 10_000;

/// The ACLs of each removal, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RemovedAcls(Vector<Vec<Acl>>);

impl RemovedAcls {
    /// Returns the ACLs of each removal, oldest first.
    pub fn removals(&self) -> impl DoubleEndedIterator<Item = &Vec<Acl>> {
        self.0.iter()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Records one removal. It replaces an equal one, so that repeating it does not displace the others.
    pub fn push(&mut self, mut acls: Vec<Acl>) {
        acls.retain(|acl| {
            acl.pattern.resource_type == ResourceType::Topic
                && matches!(acl.operation, Operation::Read | Operation::Write | Operation::All)
        });
        if acls.is_empty() {
            return;
        }
        if let Some(index) = self.0.index_of(&acls) {
            self.0.remove(index);
        }
        let mut count = acls.len() + self.0.iter().map(Vec::len).sum::<usize>();
        while count > ACLS_MAX
            && let Some(oldest) = self.0.pop_front()
        {
            count -= oldest.len();
        }
        self.0.push_back(acls);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_access::Pattern;

    #[test]
    fn only_new_removals_of_topic_acls_displace_the_oldest() {
        let write = |user: usize| Acl::allow(format!("User:{user}"), Operation::Write, Pattern::topic("t"));
        let mut removed = RemovedAcls::default();
        removed.push(vec![write(0)]);
        removed.push((2..ACLS_MAX).map(write).collect());
        for _ in 0..3 {
            removed.push(vec![write(1), Acl::allow("User:1", Operation::Read, Pattern::group("g"))]);
        }
        assert_eq!(Vec::from_iter(removed.removals().map(Vec::len)), [1, ACLS_MAX - 2, 1]);
        removed.push(vec![write(ACLS_MAX)]);
        assert_eq!(Vec::from_iter(removed.removals().map(Vec::len)), [ACLS_MAX - 2, 1, 1]);
    }
}
