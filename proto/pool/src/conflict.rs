//! Decides whether a pool accepts a function or a table. The commands and the plan of `cairn apply` share this decision.

use crate::{Cycle, Pool, Spec, TableSpec, Unreadable, cycle::find_cycle};

/// Why a pool's definitions rule out a deployment or a table.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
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
    /// The same, for a table.
    #[error("the table's definition has format {0}, which needs a newer version of cairn")]
    NewerTable(u32),
    /// The Iceberg table stores the positions, which are valid only for the current input.
    #[error(
        "the table copies {input} to {destination}, and neither can change: delete it first, or use another name"
    )]
    TableMoved {
        /// The current input topic.
        input: String,
        /// The current destination.
        destination: String,
    },
    /// Another table of the pool has the destination.
    #[error("table {0} already writes to this destination")]
    DestinationInUse(String),
    /// The destination contains that of another table of the pool, or lies in it.
    #[error("this destination and that of table {0} are nested: give each table its own folder")]
    DestinationNested(String),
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

    /// Checks that `spec` may become the table `name`. It may replace an invalid definition.
    ///
    /// # Errors
    /// See [`Conflict`].
    pub fn check_table(&self, name: &str, spec: &TableSpec) -> Result<(), Conflict> {
        for (other, stored) in &self.tables {
            match stored {
                Err(Unreadable::Newer(format)) if other == name => return Err(Conflict::NewerTable(*format)),
                Ok(current) if other == name => {
                    let current = &current.spec;
                    if current.input != spec.input || !current.has_destination_of(spec) {
                        let input = current.input.clone();
                        return Err(Conflict::TableMoved { input, destination: current.destination.clone() });
                    }
                }
                Ok(current) if current.spec.has_destination_of(spec) => {
                    return Err(Conflict::DestinationInUse(other.clone()));
                }
                Ok(current) if current.spec.lies_below(spec) || spec.lies_below(&current.spec) => {
                    return Err(Conflict::DestinationNested(other.clone()));
                }
                _ => {}
            }
        }
        Ok(())
    }
}
