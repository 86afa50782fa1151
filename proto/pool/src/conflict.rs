//! Decides whether a pool accepts a function. Both `deploy` and the plan of `cairn apply` use this decision.

use crate::{Cycle, Pool, Spec, Unreadable, cycle::find_cycle};

/// Why a pool's definitions rule out a deployment.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Conflict {
    /// A new version continues at the committed offsets, which exist only for the current input.
    #[error(
        "the function reads {0}, and a new version cannot change its input: delete it first, or use another name"
    )]
    InputChanged(String),
    /// The function would read its own output.
    #[error("the function would complete a cycle: {0}")]
    Cycle(Cycle),
    /// This release cannot tell what it would overwrite.
    #[error("the function's definition has format {0}, which needs a newer version of cairn")]
    Newer(u32),
}

impl Pool {
    /// Checks that `spec` may become the function `name`. A deployment may replace an invalid definition.
    ///
    /// # Errors
    /// See [`Conflict`].
    pub fn check_deployment(&self, name: &str, spec: &Spec) -> Result<(), Conflict> {
        match self.definitions.get(name) {
            Some(Err(Unreadable::Newer(format))) => return Err(Conflict::Newer(*format)),
            Some(Ok(current)) if current.spec.input != spec.input => {
                return Err(Conflict::InputChanged(current.spec.input.clone()));
            }
            _ => {}
        }
        let mut specs = self.specs();
        specs.insert(name, spec);
        find_cycle(&specs, name).map_or(Ok(()), |cycle| Err(Conflict::Cycle(cycle)))
    }
}
