//! Keeps a redrive from using its caller's permissions for other users. The pool's deployers choose the code and its topics, and
//! the writers of the dead-letter topic choose its input.

use crate::PoolError;
use cairn_client::{Admin, dead_letter::TrustedCopies};
use cairn_pool::{Spec, definitions_topic, status_topic};

/// What the caller of a redrive vouches for.
#[derive(Clone, Copy, Debug)]
pub struct RedriveTrust {
    /// The function may use its topics, whatever the permissions of its pool's users.
    pub definition: bool,
    /// These copies in the letters are genuine.
    pub copies: TrustedCopies,
}

impl RedriveTrust {
    /// Fails if the function names a topic that neither the pool's workers, which write its status, nor its deployers may use.
    pub(super) async fn check_definition(
        self,
        admin: &Admin,
        pool: &str,
        spec: &Spec,
    ) -> Result<(), PoolError> {
        if self.definition {
            return Ok(());
        }
        let reads = std::slice::from_ref(&spec.input);
        let mut writes = spec.outputs.clone();
        writes.push(spec.dead_letter_topic.clone());
        let for_workers = admin.compare_writers(&status_topic(pool), reads, &writes).await?;
        let for_deployers = admin.compare_writers(&definitions_topic(pool), reads, &writes).await?;
        let restricted = for_workers.into_iter().find(|topic| for_deployers.contains(topic));
        restricted.map_or(Ok(()), |topic| Err(PoolError::RestrictedTopic(topic)))
    }

    /// Returns the copies that need not equal their originals. That is all of them if every writer of letters may write the outputs.
    pub(super) async fn trusted_copies(self, admin: &Admin, spec: &Spec) -> Result<TrustedCopies, PoolError> {
        if self.copies == TrustedCopies::All {
            return Ok(TrustedCopies::All);
        }
        let restricted = admin.compare_writers(&spec.dead_letter_topic, &[], &spec.outputs).await?;
        Ok(if restricted.is_empty() { TrustedCopies::All } else { self.copies })
    }
}
