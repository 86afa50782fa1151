//! Creates a function, or replaces it with a new version.
//!
//! The start offsets of a new function are committed before its definition. No worker can therefore see a definition without
//! offsets, and a record that is produced after the deployment is never skipped, however late the first worker starts.

use crate::{
    PoolError,
    editor::{Editor, retrying},
    load_module,
    module::chunk_records,
    read_definitions, start, topics,
};
use bytes::Bytes;
use cairn_client::{Admin, Client, GroupError, SchemaRegistry, TopicSummary};
use cairn_pool::{
    BARE_UNIONS_LEVEL, Code, Definition, Effect, Spec, check_function_name, check_pool_name,
    keeps_group_offsets,
};
use cairn_sandbox::{Launcher, Sandbox};
use cairn_values::Position;

/// A function to deploy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deployment {
    /// The pool whose workers run the function.
    pub pool: String,
    /// The function's name.
    pub name: String,
    /// What the function does.
    pub spec: Spec,
    /// Whether a new version of a jq function keeps the form of its numbers, whatever `spec` says. Set it unless the user has
    /// chosen a form, so that repeating a deployment never changes a function's outputs.
    pub keeps_numbers: bool,
    /// Like `keeps_numbers`, for the form of Avro unions. It also lets a new function wrap them if the feature level requires it.
    pub keeps_unions: bool,
    /// The module that `spec` identifies, if it has one.
    pub module: Option<Bytes>,
    /// Where a new function starts. Without it, the function continues at its group's offsets if there are any, and else needs
    /// an empty input. A new version ignores it, and so does a function whose group has offsets in restored input.
    pub start: Option<Position>,
}

/// The result of a deployment.
#[derive(Clone, Debug)]
pub struct Deployed {
    /// What the deployment did.
    pub effect: Effect,
    /// The function's version.
    pub version: u64,
    /// Whether the function is paused. A deployment does not resume it.
    pub paused: bool,
    /// The stored function's [`Spec::numbers_as_strings`].
    pub numbers_as_strings: Option<bool>,
    /// The stored function's [`Spec::wraps_unions`].
    pub wraps_unions: Option<bool>,
    /// The topics that the deployment created.
    pub created_topics: Vec<String>,
    /// Whether a new function continues at offsets that its group already had.
    pub kept_offsets: bool,
    /// Whether the input has records from a restore.
    pub has_restored_input: bool,
}

impl Deployment {
    /// Checks the names and the spec.
    ///
    /// # Errors
    /// Returns the first rule that the deployment breaks.
    pub fn validate(&self) -> Result<(), cairn_pool::Invalid> {
        check_pool_name(&self.pool)?;
        check_function_name(&self.name)?;
        self.spec.validate()
    }

    /// Returns the spec that the deployment stores in place of `current`.
    #[must_use]
    pub fn spec_replacing(&self, current: &Spec) -> Spec {
        let mut spec = self.spec.clone();
        if self.keeps_numbers {
            spec.keep_numbers_of(current);
        }
        if self.keeps_unions {
            spec.keep_unions_of(current);
        }
        spec
    }

    /// Returns the deployment in a form that the cluster's feature level allows.
    async fn allowed(&self, admin: &Admin) -> Result<Self, PoolError> {
        let mut allowed = self.clone();
        if let Code::Jq(jq) = &mut allowed.spec.code
            && !jq.wraps_unions
        {
            let level = Box::pin(admin.feature_level()).await?;
            jq.wraps_unions = level < BARE_UNIONS_LEVEL;
            if jq.wraps_unions && !self.keeps_unions {
                return Err(PoolError::BareUnions(level));
            }
        }
        Ok(allowed)
    }

    /// Compiles and starts the code in a sandbox. Without a registry, the sandbox looks up no schema.
    ///
    /// # Errors
    /// Fails if the code is invalid, or if the sandbox cannot start.
    pub async fn check_code(&self, registry: Option<SchemaRegistry>) -> Result<(), cairn_sandbox::Error> {
        let spec = cairn_sandbox::Spec::of(&self.name, &self.spec, self.module.clone());
        Box::pin(Sandbox::start(spec, Launcher::current(), registry)).await.map(drop)
    }

    /// Checks the function, creates the pool's topics and the dead-letter topic if they are missing, and stores the function.
    /// The input and output topics must exist.
    ///
    /// # Errors
    /// See [`PoolError`]. The call is safe to repeat.
    pub async fn deploy(&self, client: &Client, now_ms: i64) -> Result<Deployed, PoolError> {
        self.validate()?;
        self.check_code(Some(client.schemas())).await?;
        let admin = client.admin();
        let allowed = self.allowed(&admin).await?;
        let input = admin.describe_topic(&self.spec.input).await?;
        for output in &self.spec.outputs {
            if admin.describe_topic(output).await?.summary.internal {
                return Err(PoolError::InternalTopic(output.clone()));
            }
        }
        // The attempt checks again. These checks keep a rejected deployment from creating topics.
        let state = read_definitions(client, &self.pool).await?;
        state.check_deployment(&self.name, &self.spec)?;
        let lineage = Box::pin(admin.lineage(Some(&self.spec.input))).await?;
        let has_restored_input = lineage.is_some_and(|lineage| !lineage.restored_ends.is_empty());
        let keeps_offsets = keeps_group_offsets(self.start.is_some(), has_restored_input);
        // An attempt that is fenced may leave its own start offsets behind, so the lookup precedes all attempts.
        let group = cairn_pool::group(&self.pool, &self.name);
        let had_offsets = !state.definitions.contains_key(&self.name)
            && keeps_offsets
            && committed_partitions(&admin, &group, &self.spec.input).await?.is_some();
        if !state.definitions.contains_key(&self.name) && !had_offsets {
            start::resolve(&admin, &input.summary, self.start, now_ms).await?;
        }
        let current = state.definitions.get(&self.name).and_then(|stored| stored.as_ref().ok());
        Box::pin(topics::keep_letters(&admin, &self.spec, current.map(|current| &current.spec))).await?;
        let created_topics = Box::pin(topics::create_missing(&admin, &self.pool, &self.spec, &input)).await?;
        let (effect, definition) =
            retrying(|| allowed.attempt(client, &input.summary, keeps_offsets, now_ms)).await?;
        Ok(Deployed {
            effect,
            version: definition.version,
            paused: definition.paused,
            numbers_as_strings: definition.spec.numbers_as_strings(),
            wraps_unions: definition.spec.wraps_unions(),
            created_topics,
            kept_offsets: had_offsets && effect == Effect::Created,
            has_restored_input,
        })
    }

    /// Fails if the deployment of a new function would need a start position that it lacks. Changes nothing.
    ///
    /// # Errors
    /// [`PoolError::StartRequired`], or the error of a lookup.
    pub async fn check_start(&self, client: &Client, now_ms: i64) -> Result<(), PoolError> {
        if self.start.is_some() {
            return Ok(());
        }
        let admin = client.admin();
        let input = admin.describe_topic(&self.spec.input).await?;
        let resolved = start::resolve(&admin, &input.summary, None, now_ms).await;
        // The group comes last, because a cluster's first lookup of a group creates the offsets topic.
        let group = cairn_pool::group(&self.pool, &self.name);
        if resolved.is_err() && committed_partitions(&admin, &group, &self.spec.input).await?.is_some() {
            return Ok(());
        }
        resolved.map(drop)
    }

    async fn attempt(
        &self,
        client: &Client,
        input: &TopicSummary,
        keeps_offsets: bool,
        now_ms: i64,
    ) -> Result<(Effect, Definition), PoolError> {
        let admin = client.admin();
        let group = cairn_pool::group(&self.pool, &self.name);
        let (editor, state) = Editor::open(client, &self.pool).await?;
        state.check_deployment(&self.name, &self.spec)?;
        let stored = state.definitions.get(&self.name);
        let mut start_offsets = None;
        let mut has_module = false;
        let (effect, definition) = match stored {
            Some(Ok(current)) => {
                has_module = self.is_module_stored(client, current).await?;
                let spec = self.spec_replacing(&current.spec);
                if has_module && current.spec == spec {
                    return Ok((Effect::Unchanged, current.clone()));
                }
                let module_offset = current.module_offset.filter(|_| has_module);
                (Effect::Updated, Definition { module_offset, ..current.next_version(spec, now_ms) })
            }
            _ => {
                let mut definition =
                    Definition::first(self.spec.clone(), input.topic_id.clone(), input.partitions, now_ms);
                // A stray record that overwrote the definition must not cost the function its position.
                let committed = committed_partitions(&admin, &group, &input.name).await?;
                match committed.filter(|_| keeps_offsets || stored.is_some()) {
                    Some(partitions) => definition.input_partitions = partitions,
                    None => start_offsets = Some(start::resolve(&admin, input, self.start, now_ms).await?),
                }
                (Effect::Created, definition)
            }
        };
        let chunks = match has_module {
            true => Vec::new(),
            false => chunk_records(&self.pool, &self.name, stored, &self.module.clone().unwrap_or_default()),
        };
        // The offsets were resolved before the records are written. If a later deployment of the same name overtakes this
        // one, they are therefore no later than the end of the log when that deployment returned.
        let commit_start = async {
            let Some(offsets) = start_offsets else { return Ok(()) };
            Ok(admin.set_group_offsets(&group, offsets).await?)
        };
        Box::pin(editor.commit(&self.name, Some(definition.clone()), chunks, commit_start)).await?;
        Ok((effect, definition))
    }

    /// Whether the chunks need no change, because `current` has the same intact module, or neither has one.
    async fn is_module_stored(&self, client: &Client, current: &Definition) -> Result<bool, PoolError> {
        if current.spec.module() != self.spec.module() {
            return Ok(false);
        }
        match load_module(client, &self.pool, &self.name, current).await {
            Err(PoolError::Module(_)) => Ok(false),
            loaded => loaded.map(|_| true),
        }
    }
}

/// Returns the number of partitions up to the last one with a committed offset, or `None` if there is no such offset.
async fn committed_partitions(admin: &Admin, group: &str, topic: &str) -> Result<Option<u32>, GroupError> {
    match admin.describe_group(group).await {
        Err(GroupError::Unknown { .. }) => Ok(None),
        group => Ok(group?
            .offsets
            .iter()
            .filter(|entry| entry.topic == topic)
            .map(|entry| entry.partition + 1)
            .max()),
    }
}
