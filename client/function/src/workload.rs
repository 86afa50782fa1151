//! Treats functions and tables alike for a link's planned move, which pauses them and copies them to another cluster.

use crate::{
    PoolError,
    editor::{Editor, retrying},
    load_module,
    module::chunk_records,
    topics,
};
use WorkloadKind::{Function, Table};
use cairn_client::Client;
use cairn_pool::{
    Conflict, Definition, Hold, Pool, StartFrom, TableDefinition, TableSource, TableStart, pool_topics,
};
use std::future::ready;

/// A function or a table, as one cluster defines it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Workload {
    /// Its pool.
    pub pool: String,
    /// Its name.
    pub name: String,
    /// Its definition.
    pub kind: WorkloadKind,
}

/// The definition of a [`Workload`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WorkloadKind {
    /// A function.
    Function(Box<Definition>),
    /// A table.
    Table(Box<TableDefinition>),
}

impl Workload {
    /// Lists the readable definitions of a pool.
    #[must_use]
    pub fn all(pool: &str, state: &Pool) -> Vec<Self> {
        let new = |name: &String, kind| Self { pool: pool.to_owned(), name: name.clone(), kind };
        let functions = state
            .definitions
            .iter()
            .filter_map(|(name, stored)| Some(new(name, Function(stored.clone().ok()?.into()))));
        let tables = state
            .tables
            .iter()
            .filter_map(|(name, stored)| Some(new(name, Table(stored.clone().ok()?.into()))));
        functions.chain(tables).collect()
    }

    /// Returns the workload of the same kind and name in `state`.
    #[must_use]
    pub fn find_in(&self, state: &Pool) -> Option<Self> {
        let kind = match self.kind {
            Function(_) => Function(state.definitions.get(&self.name)?.clone().ok()?.into()),
            Table(_) => Table(state.tables.get(&self.name)?.clone().ok()?.into()),
        };
        Some(Self { pool: self.pool.clone(), name: self.name.clone(), kind })
    }

    /// Returns the group of its workers.
    #[must_use]
    pub fn group(&self) -> String {
        match self.kind {
            Function(_) => cairn_pool::group(&self.pool, &self.name),
            Table(_) => cairn_pool::table_group(&self.pool, &self.name),
        }
    }

    /// Returns the input topic.
    #[must_use]
    pub fn input(&self) -> &str {
        match &self.kind {
            Function(function) => &function.spec.input,
            Table(table) => &table.spec.input,
        }
    }

    /// Returns the output topics.
    #[must_use]
    pub fn outputs(&self) -> &[String] {
        match &self.kind {
            Function(function) => &function.spec.outputs,
            Table(_) => &[],
        }
    }

    /// Returns the dead-letter topic, if it uses one.
    #[must_use]
    pub fn dead_letters(&self) -> Option<&str> {
        match &self.kind {
            Function(function) => function.spec.dead_letters(),
            Table(_) => None,
        }
    }

    /// Whether the user or a move has paused it.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        match &self.kind {
            Function(function) => function.paused,
            Table(table) => table.paused,
        }
    }

    /// Returns why a move has paused it.
    #[must_use]
    pub fn hold(&self) -> Option<Hold> {
        match &self.kind {
            Function(function) => function.hold,
            Table(table) => table.hold,
        }
    }

    /// Checks that the pool `state` would accept this definition.
    ///
    /// # Errors
    /// See [`Conflict`].
    pub fn check(&self, state: &Pool) -> Result<(), Conflict> {
        match &self.kind {
            Function(function) => state.check_deployment(&self.name, &function.spec),
            Table(table) => state.check_table(&self.name, &table.spec),
        }
    }

    /// Replaces the hold, unless it or the pause has changed since the caller read it. Removing [`Hold::Moving`] resumes the workload.
    ///
    /// # Errors
    /// See [`PoolError`]. The call is safe to repeat.
    pub async fn set_hold(&self, client: &Client, hold: Option<Hold>, now_ms: i64) -> Result<(), PoolError> {
        let paused = hold.is_some() || self.hold() != Some(Hold::Moving);
        let is_unchanged =
            |current: &Self| current.hold() == self.hold() && current.is_paused() == self.is_paused();
        retrying(|| async move {
            let (editor, state) = Editor::open(client, &self.pool).await?;
            match self.find_in(&state).filter(is_unchanged).map(|current| current.kind) {
                None => Ok(()),
                Some(Function(function)) => {
                    let next = Definition { hold, ..function.with_paused(paused) };
                    Box::pin(editor.commit(&self.name, Some(next), Vec::new(), ready(Ok(())))).await
                }
                Some(Table(table)) => {
                    let mut next = table.next_revision();
                    next.set_paused(paused, now_ms);
                    next.hold = hold;
                    Box::pin(editor.commit_table(&self.name, Some(&next))).await
                }
            }
        })
        .await
    }

    /// Stores this definition of the cluster `from`, paused, in the cluster `to`, whose input must have equal offsets. A table gets
    /// the permission to continue at its positions. The caller copies a function's offsets.
    ///
    /// # Errors
    /// See [`PoolError`]. The call is safe to repeat.
    pub async fn copy(&self, from: &Client, to: &Client, hold: Hold, now_ms: i64) -> Result<(), PoolError> {
        match &self.kind {
            Function(function) => {
                let held = Definition { paused: true, hold: Some(hold), ..Definition::clone(function) };
                Box::pin(self.copy_function(&held, from, to)).await
            }
            Table(table) => {
                let mut held = TableDefinition::clone(table);
                held.set_paused(true, now_ms);
                held.hold = Some(hold);
                Box::pin(self.copy_table(held, from, to, now_ms)).await
            }
        }
    }

    async fn copy_function(
        &self,
        function: &Definition,
        from: &Client,
        to: &Client,
    ) -> Result<(), PoolError> {
        let module = &load_module(from, &self.pool, &self.name, function).await?.unwrap_or_default();
        let input = &to.admin().describe_topic(self.input()).await?;
        Box::pin(topics::create_missing(&to.admin(), &self.pool, &function.spec, input)).await?;
        retrying(|| async move {
            let (editor, state) = Editor::open(to, &self.pool).await?;
            self.check(&state)?;
            let stored = state.definitions.get(&self.name);
            let mut next = Definition {
                input_topic_id: input.summary.topic_id.clone(),
                module_offset: None,
                ..function.clone()
            };
            if let Some(Ok(current)) = stored {
                next.revision = next.revision.max(current.revision).saturating_add(1);
            }
            let chunks = chunk_records(&self.pool, &self.name, stored, module);
            Box::pin(editor.commit(&self.name, Some(next), chunks, ready(Ok(())))).await
        })
        .await
    }

    async fn copy_table(
        &self,
        mut table: TableDefinition,
        from: &Client,
        to: &Client,
        now_ms: i64,
    ) -> Result<(), PoolError> {
        let source = TableSource {
            cluster_id: Some(from.admin().cluster_status().await?.cluster_id),
            topic_id: from.admin().describe_topic(self.input()).await?.summary.topic_id,
        };
        let input = to.admin().describe_topic(self.input()).await?;
        Box::pin(topics::create_all(&to.admin(), &self.pool, pool_topics(&self.pool), &input)).await?;
        let topic_id = input.summary.topic_id;
        table.start = Some(TableStart {
            from: StartFrom::Positions,
            topic_id,
            requested_ms: now_ms,
            replaces: Some(source),
        });
        let table = &table;
        retrying(|| async move {
            let (editor, state) = Editor::open(to, &self.pool).await?;
            self.check(&state)?;
            let mut next = table.clone();
            if let Some(Ok(current)) = state.tables.get(&self.name) {
                next.revision = next.revision.max(current.revision).saturating_add(1);
            }
            Box::pin(editor.commit_table(&self.name, Some(&next))).await
        })
        .await
    }
}
