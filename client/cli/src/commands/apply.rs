//! `cairn apply` makes topics, schemas, functions, tables, users, ACLs and quotas match a declaration file, and `cairn export` prints one.

mod access_file;
mod changes;
mod current;
mod data_loss;
mod difference;
mod document;
mod export;
mod function_entry;
mod functions;
mod group_entry;
mod groups;
mod parse;
mod plan;
mod schemas;
mod state;
mod table_entry;
mod tables;
mod unique_keys;
mod value;

pub(crate) use access_file::access_file;

use crate::support::{
    credentials, deletions, exit::Exit, failure::Failure, output::print_text, schemas::copy::RegistryCopy,
    session::Session, table::counted,
};
use cairn_client::Change;
use cairn_values::text::printable;
use changes::{stopped, subject};
use clap::{Args, ValueEnum as _};
use functions::FunctionPlan;
use group_entry::Groups;
use plan::{Options, Plan};
use serde_json::json;
use state::{PasswordSource, Section, State};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};
use tables::TablePlan;

/// Printed at the end of `cairn apply --help`.
pub(crate) const EXAMPLES: &str = "\
Examples:
  cairn export > cluster.toml                       start from what the cluster has
  cairn apply -f cluster.toml --dry-run --prune     show every difference
  cairn apply -f cluster.toml                       create and update, but delete nothing
  cairn apply -f cluster.toml --prune --allow-data-loss old
                                                    also delete what the file lacks, including the topic old
";

/// Arguments of `apply`.
#[derive(Debug, Args)]
pub(crate) struct ApplyArgs {
    /// TOML or JSON file, or - for standard input
    #[arg(short, long, value_name = "FILE")]
    file: PathBuf,
    /// Check and show the changes without making them
    #[arg(long)]
    dry_run: bool,
    /// In the sections that the file has, delete what it lacks, except schemas; deleting a topic needs a confirmation
    #[arg(long)]
    prune: bool,
    /// Also set the passwords of users that exist
    #[arg(long)]
    update_passwords: bool,
    /// Comma-separated topics that may lose records without a prompt, by a changed setting or by --prune; group:NAME for a queue's dead-letter topic
    #[arg(long, value_name = "TOPICS", value_delimiter = ',')]
    allow_data_loss: Vec<String>,
}

/// Arguments of `export`.
#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    /// Comma-separated sections to print [default: all]
    #[arg(long, value_enum, ignore_case = true, value_name = "SECTIONS", value_delimiter = ',')]
    only: Vec<Section>,
    /// Also print the schema registry: every version with its id, GUID, metadata and rules, and all settings
    #[arg(long)]
    with_schemas: bool,
    /// Print what a broker returns, even if it has no quorum or hides topics from this user
    #[arg(long)]
    allow_incomplete: bool,
}

/// Prints the cluster's state as a declaration.
pub(crate) async fn run_export(args: &ExportArgs, session: &Session) -> Result<(), Failure> {
    let admin = session.client.admin();
    let sections = if args.only.is_empty() { Section::value_variants() } else { &args.only };
    if !args.allow_incomplete {
        let checked = current::check_view(&admin, sections.contains(&Section::Topics)).await;
        checked.map_err(|failure| {
            failure.advise("to export what the broker returns anyway, add --allow-incomplete")
        })?;
    }
    let mut state = current::read(&admin, sections, state::is_managed_topic).await?;
    if sections.contains(&Section::Functions) {
        let entries = Box::pin(functions::export(&session.client)).await;
        state.functions = unless_unreadable(entries, "functions", args, session)?;
    }
    if sections.contains(&Section::Tables) {
        let entries = Box::pin(tables::export(&session.client)).await;
        state.tables = unless_unreadable(entries, "tables", args, session)?;
    }
    if sections.contains(&Section::Groups) {
        state.groups = export_groups(session, !args.only.is_empty() && !args.allow_incomplete).await?;
    }
    if args.only.is_empty() {
        let omitted = cairn_durable::omitted_by_export();
        let omitted: Vec<_> =
            omitted.split(", ").filter(|name| !args.with_schemas || *name != "schemas").collect();
        print_export_note(session, &format!("an export does not contain: {}", omitted.join(", ")));
    }
    let mut document = export::document(state);
    if args.with_schemas {
        document.registry = Some(Box::pin(export_registry(session, args.allow_incomplete)).await?);
    }
    if session.output.is_json() {
        return session.output.print(&document, String::new);
    }
    let text = export::toml_text(&document)
        .map_err(|error| Failure::failed(format!("cannot write the result as TOML: {error}")))?;
    // A GUID depends on every byte of a schema, and TOML's literal strings have no escapes for control characters.
    if args.with_schemas && parse::registry(text.as_bytes()).ok() != Some(document.registry) {
        return Err(Failure::failed(
            "the registry is too large for a declaration, or has text that TOML would change",
        )
        .advise("add --output json, and load that file with: cairn schema import FILE"));
    }
    print_text(&text)
}

/// Omits a section that needs the pools' records, unless `--only` names it. The other sections need no permission to read
/// records, and a file without a section prunes nothing of it.
fn unless_unreadable<T>(
    entries: Result<T, Failure>,
    section: &str,
    args: &ExportArgs,
    session: &Session,
) -> Result<Option<T>, Failure> {
    match entries {
        Err(failure) if args.only.is_empty() && failure.exit == Exit::Failed => {
            print_export_note(session, &format!("the export omits the {section}: {}", failure.message));
            Ok(None)
        }
        entries => entries.map(Some),
    }
}

async fn export_registry(session: &Session, allows_incomplete: bool) -> Result<RegistryCopy, Failure> {
    let (copy, is_partial) = RegistryCopy::read(&session.client.schemas()).await?;
    if is_partial && !allows_incomplete {
        return Err(Failure::failed("the registry has subjects that this user may not describe")
            .advise("to export what the broker returns anyway, add --allow-incomplete"));
    }
    Ok(copy)
}

/// Reads the settings of groups for an export. Unless `is_required`, it prints a note instead of failing, because an export of the other
/// sections needs neither this permission nor a broker that has the call.
async fn export_groups(session: &Session, is_required: bool) -> Result<Option<Groups>, Failure> {
    let (groups, problem) = match session.client.admin().list_group_settings().await {
        Ok(list) if !list.has_hidden_groups => return Ok(Some(list.groups)),
        Ok(list) => {
            (Some(list.groups), "some groups have settings that this user may not describe".to_owned())
        }
        Err(error) if error.retryable() => return Err(error.into()),
        Err(error) => (None, error.to_string()),
    };
    if is_required {
        return Err(Failure::failed(problem)
            .advise("to export what the broker returns anyway, add --allow-incomplete"));
    }
    print_export_note(session, &format!("the export omits settings of queues and groups: {problem}"));
    Ok(groups)
}

/// Prints the note as a TOML comment, because a terminal or `2>&1` can merge standard error into the exported file.
fn print_export_note(session: &Session, note: &str) {
    session.output.print_note(&format!("# note: {}", printable(note)));
}

/// Plans the changes, has the broker validate all of them, and then makes them.
pub(crate) async fn run(args: &ApplyArgs, session: &Session) -> Result<(), Failure> {
    let mut plan = Box::pin(prepare(args, session)).await?;
    validate(&plan, session).await?;
    let deletions = Box::pin(data_loss::count(&mut plan, session)).await;
    let allowed: BTreeSet<&String> = args.allow_data_loss.iter().collect();
    let is_confirmed = plan.data_loss.iter().all(|topic| allowed.contains(topic));
    let differences = plan.differences();
    if !session.output.is_json() {
        print_text(&differences.iter().map(ToString::to_string).collect::<String>())?;
        print_text(&deletions::lines(&deletions, args.dry_run || !is_confirmed))?;
    }
    let mut notes = if args.dry_run {
        let note = || format!("{}; {}", data_loss::warning(&plan), data_loss::advice(&plan));
        BTreeSet::from_iter((!is_confirmed).then(note))
    } else {
        if !is_confirmed {
            data_loss::confirm(&plan, &deletions).await?;
        }
        Box::pin(execute(&plan, session)).await?
    };
    notes.extend(plan.schemas.notes.iter().chain(&plan.functions.notes).cloned());
    let value = json!({ "dry_run": args.dry_run, "changes": differences, "kept": plan.kept, "data_loss": plan.data_loss, "deletions": deletions });
    session.output.print_with_notes(value, &notes, || {
        let changes = counted(differences.len() as u64, "change");
        let summary = match (differences.is_empty(), args.dry_run) {
            (true, _) => "nothing to change".to_owned(),
            (false, true) => format!("dry run: would make {changes}"),
            (false, false) => format!("made {changes}"),
        };
        match plan.kept.len() as u64 {
            0 => format!("{summary}\n"),
            kept => format!(
                "{summary}; kept {} that the file lacks, which --prune --dry-run lists\n",
                counted(kept, "item")
            ),
        }
    })
}

async fn prepare(args: &ApplyArgs, session: &Session) -> Result<Plan, Failure> {
    let invalid = |problem| Failure::usage(format!("invalid file {}: {problem}", args.file.display()));
    let bytes = credentials::read(&args.file)?;
    let mut declared = parse::parse(&bytes).map_err(invalid)?;
    let copy = parse::registry(&bytes).map_err(invalid)?;
    let is_declared = |name: &str| declared.topics.as_ref().is_some_and(|topics| topics.contains_key(name));
    let admin = session.client.admin();
    current::check_view(&admin, args.prune && declared.topics.is_some()).await?;
    if is_declared(cairn_proto::schemas::TOPIC) {
        current::check_declared_schemas_topic(&admin).await?;
    }
    let mut current = current::read(&admin, &declared.sections(), is_declared).await?;
    if declared.groups.is_some() {
        current.groups = Some(admin.list_group_settings().await?.groups);
    }
    let directory = args.file.parent().unwrap_or(Path::new(""));
    let registry = session.client.schemas();
    let schemas = match &copy {
        None => Box::pin(schemas::plan(&declared.schemas, directory, &registry)).await?,
        Some(copy) if declared.schemas.is_empty() => Box::pin(schemas::plan_import(copy, &registry)).await?,
        Some(_) => {
            return Err(invalid(
                "it has both `registry` and `schemas`; apply them one after the other".into(),
            ));
        }
    };
    let mut functions = Box::pin(plan_functions(args, &mut declared, &mut current, session)).await?;
    functions.check_code(schemas.steps.is_empty().then(|| session.client.schemas())).await;
    let mut tables = TablePlan::default();
    if let Some(entries) = &declared.tables {
        let topics = current::remaining_topics(&admin, &declared, &current, &functions, args.prune).await?;
        tables = Box::pin(tables::plan(entries, &topics, args.prune, &session.client)).await?;
    }
    let options = Options {
        prune: args.prune,
        update_passwords: args.update_passwords,
        caller: session.global.credentials.username.as_deref(),
        password: &|source| read_password(source, &args.file),
    };
    let mut plan = plan::plan(&declared, &current, &options);
    plan.kept.append(&mut functions.kept);
    plan.problems.append(&mut functions.problems);
    plan.kept.append(&mut tables.kept);
    plan.problems.append(&mut tables.problems);
    Ok(Plan { schemas, functions, tables, ..plan })
}

/// Plans the functions, and removes their undeclared dead-letter topics from `current`, so that pruning keeps those.
/// A declared one is never reset to the default retention, which a deployment would replace again.
async fn plan_functions(
    args: &ApplyArgs,
    declared: &mut State,
    current: &mut State,
    session: &Session,
) -> Result<FunctionPlan, Failure> {
    let Some(entries) = &declared.functions else { return Ok(FunctionPlan::default()) };
    let directory = args.file.parent().unwrap_or(Path::new(""));
    let mut plan = functions::plan(entries, directory, args.prune, &session.client).await?;
    if let Some((declared, current)) = declared.topics.as_mut().zip(current.topics.as_mut()) {
        let dead_letters: BTreeSet<&str> = plan.dead_letter_topics().collect();
        current.retain(|name, _| declared.contains_key(name) || !dead_letters.contains(name.as_str()));
        for name in dead_letters {
            let Some((declared, current)) = declared.get_mut(name).zip(current.get(name)) else { continue };
            for key in cairn_pool::DEAD_LETTER_LIMITS {
                if current.config.get(key).is_some_and(|value| args.prune || value == "-1") {
                    declared.config.entry(key.to_owned()).or_insert_with(|| "-1".to_owned());
                }
            }
        }
    }
    let topics =
        current::remaining_topics(&session.client.admin(), declared, current, &plan, args.prune).await?;
    plan.check_topics(&topics);
    Ok(plan)
}

fn read_password(source: &PasswordSource, declaration: &Path) -> Result<String, String> {
    match source {
        PasswordSource::File(path) => {
            let directory = declaration.parent().unwrap_or(Path::new(""));
            credentials::read_secret(&directory.join(path)).map_err(|failure| failure.message)
        }
        PasswordSource::Variable(name) => {
            let secret = credentials::read_secret_variable(name).map_err(|failure| failure.message)?;
            secret.ok_or_else(|| format!("the variable {name} is not set, or is empty"))
        }
    }
}

/// Fails with the planner's problems and the broker's rejections, if there are any.
async fn validate(plan: &Plan, session: &Session) -> Result<(), Failure> {
    let changes: Vec<Change> = plan.steps.iter().map(|step| step.change.clone()).collect();
    let rejected = session.client.admin().validate_changes(&changes).await?.rejected;
    let rejected = rejected.iter().map(|(index, reason)| {
        format!("{}: {reason}", plan.steps.get(*index).map(subject).unwrap_or_default())
    });
    let problems: Vec<String> =
        plan.problems.iter().chain(&plan.schemas.problems).cloned().chain(rejected).collect();
    if problems.is_empty() {
        return Ok(());
    }
    let lines: Vec<String> = problems.iter().map(|problem| printable(problem)).collect();
    let message = format!("found {}; nothing was changed", counted(problems.len() as u64, "problem"));
    Err(Failure::failed(message).advise(lines.join("\n")).detail("problems", problems))
}

/// Makes the changes in stages, and stops at the first one that fails. Returns the broker's notes.
async fn execute(plan: &Plan, session: &Session) -> Result<BTreeSet<String>, Failure> {
    let [grants, changes, deletions] = plan.stages();
    let mut made = 0;
    let mut notes = changes::execute(grants, plan, &mut made, session).await?;
    let registry = session.client.schemas();
    let mut registered = BTreeMap::new();
    for step in &plan.schemas.steps {
        let result = step.execute(&registry, &mut registered).await;
        result.map_err(|error| stopped(&format!("schema {}", step.difference.name), &error.into(), made))?;
        made += 1;
    }
    notes.extend(changes::execute(changes, plan, &mut made, session).await?);
    for step in &plan.functions.steps {
        let result = Box::pin(step.execute(session)).await;
        notes.extend(
            result.map_err(|cause| stopped(&format!("function {}", step.difference.name), &cause, made))?,
        );
        made += 1;
    }
    for step in &plan.tables.steps {
        let result = Box::pin(step.execute(session)).await;
        notes.extend(
            result.map_err(|cause| stopped(&format!("table {}", step.difference.name), &cause, made))?,
        );
        made += 1;
    }
    notes.extend(changes::execute(deletions, plan, &mut made, session).await?);
    Ok(notes)
}

#[cfg(test)]
mod tests;
