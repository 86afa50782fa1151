//! Compares the caller's permissions with those of a topic's writers. The response names no principal, so it needs no permission to
//! list the ACLs.

use crate::{Access, Admin, AdmissionError, Context};
use cairn_access::{AclMode, Operation};
use cairn_proto::v1::CompareWritersRequest;

impl Admin {
    /// Returns the topics on which the caller has the permission that it names, and a writer of the request's topic may lack it.
    pub fn compare_writers(
        &self,
        context: &Context,
        request: &CompareWritersRequest,
    ) -> Result<Vec<String>, AdmissionError> {
        self.base.admission.admit(context, Access::Authenticated)?;
        self.base.admission.check_item_count(request.reads.len() + request.writes.len())?;
        let security = self.base.security();
        let permissions = security.permissions(&context.principal);
        let state = security.state();
        let writers = security.writers(&state, &request.topic);
        // The brokers do not know who wrote a link's copies on its source.
        let has_unknown_writers = state.acl_mode == AclMode::Enforce
            && self.base.image().topic_by_name(&request.topic).is_some_and(|topic| topic.link.is_some());
        let mut restricted = Vec::new();
        for (operation, topics) in [(Operation::Read, &request.reads), (Operation::Write, &request.writes)] {
            for topic in topics {
                let writer_may_lack = has_unknown_writers || !writers.all_may(operation, topic);
                if writer_may_lack && permissions.allows(Access::topic(operation, topic)) {
                    restricted.push(topic.clone());
                }
            }
        }
        Ok(restricted)
    }
}
