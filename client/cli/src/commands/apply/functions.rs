//! Plans, deploys and exports the functions of a declaration.
//!
//! Each pool has its own owners, so pruning affects only the pools that the file names.

use super::{
    difference::{Action, Difference},
    function_entry::{FunctionEntry, label},
};
use crate::{
    commands::function::{
        code::read_module,
        deploy::{numbers_note, position_note, strings_note, unions_note},
        manage,
        target::PoolArg,
    },
    support::{failure::Failure, session::Session, values},
};
use cairn_client::{Client, SchemaRegistry};
use cairn_function::{Deployment, PoolError, load_module, read_definitions};
use cairn_pool::{DEFAULT_POOL, Definition, Pool, Spec};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

/// The name of the import module with which a WebAssembly module uses the schema registry.
const REGISTRY_IMPORT: &[u8] = b"redpanda_schema_registry";

pub(super) struct FunctionStep {
    pub(super) difference: Difference,
    change: FunctionChange,
}

enum FunctionChange {
    Deploy(Box<Deployment>),
    Delete { pool: String, name: String },
}

impl FunctionStep {
    /// Makes the change, and returns a note for the user if there is one.
    pub(super) async fn execute(&self, session: &Session) -> Result<Option<String>, Failure> {
        match &self.change {
            FunctionChange::Delete { pool, name } => manage::delete_with_group(pool, name, session).await,
            FunctionChange::Deploy(deployment) => {
                let deployed = Box::pin(deployment.deploy(&session.client, values::now_ms())).await?;
                let pool = PoolArg { pool: deployment.pool.clone() };
                let workers = pool.no_worker_note(pool.count_workers_after(&deployed, session).await);
                // The plan has the note for a function that keeps its strings.
                let numbers = numbers_note(deployment, &deployed).filter(|_| deployed.kept_offsets);
                let notes = position_note(deployment, &deployed)
                    .into_iter()
                    .chain(numbers)
                    .chain(unions_note(deployment, &deployed))
                    .chain(workers);
                Ok(notes.reduce(|first, second| format!("{first}; {second}")))
            }
        }
    }
}

#[derive(Default)]
pub(super) struct FunctionPlan {
    pub(super) steps: Vec<FunctionStep>,
    /// The functions that the file lacks, and only pruning would delete.
    pub(super) kept: Vec<String>,
    pub(super) problems: Vec<String>,
    pub(super) notes: Vec<String>,
    /// The spec of each declared function, by its label.
    declared: BTreeMap<String, Spec>,
}

/// Plans the entries. Their files are relative to `directory`.
pub(super) async fn plan(
    entries: &[FunctionEntry],
    directory: &Path,
    prune: bool,
    client: &Client,
) -> Result<FunctionPlan, Failure> {
    let mut pools: BTreeSet<&str> = entries.iter().map(FunctionEntry::pool).collect();
    pools.extend(entries.is_empty().then_some(DEFAULT_POOL));
    let mut plan = FunctionPlan::default();
    for pool in pools {
        let current = read_definitions(client, pool).await?;
        let mut deployments = Vec::new();
        for entry in entries.iter().filter(|entry| entry.pool() == pool) {
            let loaded = Box::pin(deployment(entry, directory, &current, client)).await;
            deployments.push(loaded.map_err(|failure| Failure {
                message: format!("function {}: {}", label(pool, &entry.name), failure.message),
                ..failure
            })?);
        }
        for new in deployments.iter().filter(|new| !current.definitions.contains_key(&new.name)) {
            // The run may yet create the input, and the deployment reports any other error.
            if let Err(error @ PoolError::StartRequired(_)) =
                Box::pin(new.check_start(client, values::now_ms())).await
            {
                let label = label(pool, &new.name);
                plan.problems.push(format!("function {label}: {error}; set start to beginning or end"));
            }
        }
        plan.add_pool(pool, current, deployments, prune);
    }
    Ok(plan)
}

async fn deployment(
    entry: &FunctionEntry,
    directory: &Path,
    current: &Pool,
    client: &Client,
) -> Result<Deployment, Failure> {
    let options = entry.options(directory).map_err(Failure::usage)?;
    let module = match (&options.code.wasm, &entry.wasm_sha256, current.definitions.get(&entry.name)) {
        (Some(path), ..) => Some(read_module(path)?),
        (None, Some(_), Some(Ok(deployed))) => {
            load_module(client, entry.pool(), &entry.name, deployed).await?
        }
        _ => None,
    };
    let loaded = options.code.load_with(module)?;
    match (&entry.wasm_sha256, &loaded.code) {
        (None, _) => options.deployment(loaded),
        (Some(digest), cairn_pool::Code::Wasm(module))
            if module.sha256.eq_ignore_ascii_case(digest.trim()) =>
        {
            options.deployment(loaded)
        }
        _ => Err(Failure::failed(
            "neither the file in wasm nor the deployed module has the digest in wasm-sha256",
        )
        .advise("set wasm to the module's file, and correct or remove wasm-sha256")),
    }
}

impl FunctionPlan {
    /// Deletes first, and then deploys in an order in which no intermediate state has a cycle. Does no I/O.
    fn add_pool(&mut self, pool: &str, mut state: Pool, mut waiting: Vec<Deployment>, prune: bool) {
        for new in &mut waiting {
            if let Some(Ok(current)) = state.definitions.get(&new.name) {
                new.spec = new.spec_replacing(&current.spec);
            }
            if new.keeps_numbers && new.spec.numbers_as_strings() == Some(true) {
                self.notes.push(strings_note(&label(pool, &new.name)));
            }
        }
        self.declared.extend(waiting.iter().map(|new| (label(pool, &new.name), new.spec.clone())));
        state.definitions.retain(|name, _| {
            if waiting.iter().any(|new| new.name == *name) {
                return true;
            }
            if prune {
                let change = FunctionChange::Delete { pool: pool.to_owned(), name: name.clone() };
                let difference = Difference::new(Action::Delete, "function", label(pool, name));
                self.steps.push(FunctionStep { difference, change });
            } else {
                self.kept.push(format!("function {}", label(pool, name)));
            }
            !prune
        });
        let specs = state.specs();
        waiting.retain(|new| specs.get(new.name.as_str()) != Some(&&new.spec));
        while let Some(index) =
            waiting.iter().position(|new| state.check_deployment(&new.name, &new.spec).is_ok())
        {
            let new = waiting.remove(index);
            let old = state.definitions.insert(new.name.clone(), Ok(planned_definition(&new)));
            let difference = difference(&new, old.and_then(Result::ok));
            self.steps.push(FunctionStep { difference, change: FunctionChange::Deploy(Box::new(new)) });
        }
        for new in waiting {
            let conflict = state.check_deployment(&new.name, &new.spec).err();
            self.problems
                .extend(conflict.map(|conflict| format!("function {}: {conflict}", label(pool, &new.name))));
        }
    }

    /// Checks the code of each deployment in a sandbox. `registry` is `None` if the run has yet to register schemas.
    pub(super) async fn check_code(&mut self, registry: Option<SchemaRegistry>) {
        for step in &self.steps {
            let FunctionChange::Deploy(deployment) = &step.change else { continue };
            // Such a module may register schemas when it starts, which a plan must not do. Its deployment checks it.
            let mut windows = deployment.module.as_deref().unwrap_or_default().windows(REGISTRY_IMPORT.len());
            if !windows.any(|window| window == REGISTRY_IMPORT)
                && let Err(error) = deployment.check_code(registry.clone()).await
            {
                self.problems.push(format!("function {}: {error}", step.difference.name));
            }
        }
    }

    /// Returns the dead-letter topics of the declared functions. A deployment creates them, so the file need not.
    pub(super) fn dead_letter_topics(&self) -> impl Iterator<Item = &str> {
        self.declared.values().filter_map(Spec::dead_letters)
    }

    /// Reports each input or output that is not among the topics that exist after the run.
    pub(super) fn check_topics(&mut self, remaining: &BTreeSet<String>) {
        for (label, spec) in &self.declared {
            for topic in spec.outputs.iter().chain([&spec.input]) {
                if !remaining.contains(topic) {
                    self.problems.push(format!(
                        "function {label}: it needs topic {topic}; add that to the file's topics"
                    ));
                }
            }
        }
    }
}

/// Returns a placeholder for a deployment's result. The plan reads only its spec.
fn planned_definition(deployment: &Deployment) -> Definition {
    Definition {
        incarnation: 0,
        version: 0,
        revision: 0,
        deployed_ms: 0,
        paused: false,
        hold: None,
        input_topic_id: String::new(),
        input_partitions: 0,
        unchecked: false,
        module_offset: None,
        spec: deployment.spec.clone(),
    }
}

fn difference(Deployment { pool, name, spec, .. }: &Deployment, old: Option<Definition>) -> Difference {
    let fields = |spec: &Spec| FunctionEntry::of(pool, name, spec).fields();
    let (action, from) =
        old.map_or((Action::Create, BTreeMap::new()), |old| (Action::Update, fields(&old.spec)));
    let to = fields(spec);
    let mut difference = Difference::new(action, "function", label(pool, name));
    for key in from.keys().chain(to.keys()).collect::<BTreeSet<_>>() {
        difference.field(key, from.get(key), to.get(key));
    }
    difference
}

/// Returns an entry for each function of every pool. Fails on an unreadable definition, which the result would lack.
pub(super) async fn export(client: &Client) -> Result<Vec<FunctionEntry>, Failure> {
    let topics = client.admin().list_topics().await?;
    let mut entries = Vec::new();
    for pool in topics.iter().filter_map(|topic| cairn_pool::pool_of_topic(&topic.name)) {
        for (name, stored) in read_definitions(client, pool).await?.definitions {
            let unreadable =
                |reason| Failure::failed(format!("cannot read function {}: {reason}", label(pool, &name)));
            entries.push(FunctionEntry::of(pool, &name, &stored.map_err(unreadable)?.spec));
        }
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::{super::parse::parse, *};

    fn deployments(functions: &str) -> Vec<Deployment> {
        let entries = parse(format!("functions = [{functions}]").as_bytes()).unwrap().functions.unwrap();
        let options = entries.iter().map(|entry| entry.options(Path::new("")).unwrap());
        options.map(|options| options.deployment(options.code.load().unwrap()).unwrap()).collect()
    }

    fn planned(declared: &str, current: &str, prune: bool) -> (Vec<String>, Vec<String>) {
        let mut state = Pool::default();
        let mut plan = FunctionPlan::default();
        state.definitions =
            deployments(current).iter().map(|old| (old.name.clone(), Ok(planned_definition(old)))).collect();
        plan.add_pool(DEFAULT_POOL, state, deployments(declared), prune);
        (plan.steps.iter().map(|step| step.difference.to_string()).collect(), plan.problems)
    }

    #[test]
    fn deployments_are_ordered_so_that_no_step_makes_a_cycle() {
        let forward = "{name = 'f', from = 'a', to = 'b', jq = '.'}";
        let back = "{name = 'back', from = 'b', to = 'a', jq = '.'}";
        let (steps, problems) =
            planned(&format!("{back}, {{name = 'f', from = 'a', to = 'c', jq = '.'}}"), forward, false);
        assert_eq!(
            steps,
            [
                "~ function f\n    to: b -> c\n",
                "+ function back\n    from: b\n    jq: .\n    numbers: typed\n    to: a\n    unions: bare\n"
            ]
        );
        assert_eq!(problems, [""; 0]);
        assert!(planned(back, forward, false).1[0].contains("cycle"));
        assert_eq!(planned(back, forward, true).0[0], "- function f\n");
        assert_eq!(planned(forward, forward, true), (Vec::new(), Vec::new()));
    }

    #[test]
    fn line_ends_of_an_expression_are_escaped_and_make_no_difference() {
        let function = |jq| format!(r#"{{name = 'f', from = 'a', to = 'b', jq = "{jq}"}}"#);
        assert_eq!(planned(&function(r".a\r\n.b"), &function(r".a\n.b"), false).0, [""; 0]);
        assert_eq!(planned(&function(r"# a\r.b"), &function(r"# a\n.b"), false).0, [""; 0]);
        assert!(planned(&function(r".a\n.b"), "", false).0[0].contains(r"jq: .a\n.b"));
    }

    #[test]
    fn forms_of_numbers_and_unions_change_only_if_the_entry_names_them() {
        let function = |keys| format!("{{name = 'f', from = 'a', to = 'b', {keys}}}");
        let old = function("jq = '.', numbers = 'strings'");
        let steps = |keys| planned(&function(keys), &old, false).0;
        assert_eq!(steps("jq = '.'"), [""; 0]);
        assert_eq!(steps("jq = '.id'"), ["~ function f\n    jq: . -> .id\n"]);
        assert_eq!(steps("jq = '.', numbers = 'Typed'"), ["~ function f\n    numbers: strings -> typed\n"]);
        assert_eq!(steps("jq = '.', unions = 'bare'"), ["~ function f\n    unions: wrapped -> bare\n"]);
    }

    #[test]
    fn exported_entry_declares_the_same_function() {
        let declared = deployments(
            "{name = 'f', pool = 'p', from = 'a', to = ['b', 'c'], jq = ' .x ', key = '.k', route = '.r', schema = 'input', \
             message = 'M', numbers = 'strings', unions = 'bare', on-error = 'skip', dead-letter-topic = 'd', max-consecutive-failures = 0, record-timeout = '1500ms', \
             fuel = 2e6, max-output = 5000, memory = '1GiB', env = {A = ' a ', B = 2}}",
        );
        let exported = serde_json::to_string(&FunctionEntry::of("p", "f", &declared[0].spec)).unwrap();
        let options =
            serde_json::from_str::<FunctionEntry>(&exported).unwrap().options(Path::new("")).unwrap();
        assert_eq!(options.deployment(options.code.load().unwrap()).unwrap(), declared[0]);
        assert_eq!((declared[0].spec.env["A"].as_str(), declared[0].spec.limits.fuel), (" a ", 2_000_000));
    }
}
