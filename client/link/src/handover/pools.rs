//! Reads the functions and tables of one cluster, and keeps track of those that the command cannot read.
//!
//! The topics of an unreadable definition are unknown, so it stops the move of any topic.

use super::Plan;
use crate::{
    error::{LinkError, OnSide as _},
    source::{Source as _, cairn::CairnSource},
};
use cairn_function::{Workload, read_definitions};
use cairn_pool::{DEFAULT_POOL, Pool, Unreadable, group, pool_of_topic, table_group};
use std::collections::BTreeMap;

/// Returns the name of a function or a table that `--skip` matches.
pub(super) fn definition_label(kind: &str, pool: &str, name: &str) -> String {
    match pool {
        DEFAULT_POOL => format!("{kind}:{name}"),
        pool => format!("{kind}:{pool}:{name}"),
    }
}

/// A function or a table whose stored definition does not decode.
struct Undecoded {
    /// The group of its workers.
    group: String,
    error: Unreadable,
}

/// The pools of one cluster.
#[derive(Default)]
pub(super) struct Pools {
    readable: BTreeMap<String, Pool>,
    /// Why each other pool is unreadable.
    denied: BTreeMap<String, LinkError>,
    /// By the name that `--skip` matches.
    undecoded: BTreeMap<String, Undecoded>,
}

impl Pools {
    pub(super) async fn read(cluster: &CairnSource) -> Result<Self, LinkError> {
        let mut pools = Self::default();
        for pool in cluster.topic_names().await?.keys().filter_map(|topic| pool_of_topic(topic)) {
            match Box::pin(read_definitions(&cluster.client, pool)).await.on(cluster.side) {
                Ok(state) => pools.add(pool, state),
                Err(error) if error.is_transient() => return Err(error),
                Err(error) => drop(pools.denied.insert(pool.to_owned(), error)),
            }
        }
        Ok(pools)
    }

    fn add(&mut self, pool: &str, state: Pool) {
        for (name, stored) in &state.definitions {
            if let Err(error) = stored {
                let undecoded = Undecoded { group: group(pool, name), error: error.clone() };
                self.undecoded.insert(definition_label("function", pool, name), undecoded);
            }
        }
        for (name, stored) in &state.tables {
            if let Err(error) = stored {
                let undecoded = Undecoded { group: table_group(pool, name), error: error.clone() };
                self.undecoded.insert(definition_label("table", pool, name), undecoded);
            }
        }
        self.readable.insert(pool.to_owned(), state);
    }

    /// Lists the readable definitions.
    pub(super) fn workloads(&self) -> impl Iterator<Item = Workload> {
        self.readable.iter().flat_map(|(pool, state)| Workload::all(pool, state))
    }

    /// Returns the readable namesake of another cluster's workload.
    pub(super) fn find(&self, workload: &Workload) -> Option<Workload> {
        workload.find_in(self.readable.get(&workload.pool)?)
    }

    /// Whether the definition with this label exists, and does not decode.
    pub(super) fn is_unreadable(&self, label: &str) -> bool {
        self.undecoded.contains_key(label)
    }

    /// Returns why this cluster cannot take over another cluster's workload, which has this label.
    pub(super) fn conflict(&self, workload: &Workload, label: &str) -> Option<String> {
        if let Some(error) = self.denied.get(&workload.pool) {
            return Some(format!("its pool is unreadable: {error}"));
        }
        if let Some(Undecoded { error, .. }) = self.undecoded.get(label) {
            return Some(format!("it would replace an unreadable definition: {error}"));
        }
        workload.check(self.readable.get(&workload.pool)?).err().map(|conflict| conflict.to_string())
    }

    /// Names the unreadable pools and definitions as left behind.
    pub(super) fn name_unreadable(self, plan: &mut Plan) {
        for (pool, error) in self.denied {
            plan.leave(
                format!("pool:{pool}"),
                format!("its functions and tables may use these topics: {error}"),
            );
        }
        for (label, Undecoded { group, error }) in self.undecoded {
            plan.workload_groups.insert(group);
            plan.leave(label, format!("its definition is unreadable, and may use these topics: {error}"));
        }
    }
}
