//! `cairn schema adopt` and `cairn schema import`. Each first lists what it cannot keep, and stops unless the operator accepts that.

use crate::support::{
    failure::Failure,
    prompt,
    schemas::{
        copy::{RegistryCopy, Version},
        file::not_json,
        import::{self, Step},
    },
    session::Session,
    table::counted,
};
use clap::Args;
use serde_json::{Value, json};
use std::{
    fs::File,
    io::{self, Read as _},
    path::{Path, PathBuf},
};

/// Above the size of a full registry as JSON.
const FILE_BYTES_MAX: u64 = 1 << 30;

/// The options that both commands have.
#[derive(Debug, Args)]
struct LossArgs {
    /// Only list what Cairn cannot keep or serve; exit 1 if there is anything
    #[arg(long)]
    dry_run: bool,
    /// Continue although Cairn cannot keep or serve everything
    #[arg(long, conflicts_with = "dry_run")]
    accept_data_loss: bool,
}

/// Arguments of `schema adopt`.
#[derive(Debug, Args)]
pub(crate) struct AdoptArgs {
    /// Do not ask for confirmation on a terminal
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    loss: LossArgs,
}

/// Arguments of `schema import`.
#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    /// Responses of another registry's GET /schemas, or the JSON of `cairn export --with-schemas`; - for standard input
    file: PathBuf,
    #[command(flatten)]
    loss: LossArgs,
}

impl LossArgs {
    fn check(&self, source: &str, losses: &[String]) -> Result<(), Failure> {
        if losses.is_empty() || self.accept_data_loss {
            return Ok(());
        }
        let mut advice = losses.join("\n");
        if !self.dry_run {
            advice.push_str("\nnothing was changed; to continue anyway, add --accept-data-loss");
        }
        Err(Failure::failed(format!("Cairn cannot keep or serve all of {source}"))
            .advise(advice)
            .detail("losses", losses))
    }
}

fn loss_lines(losses: &[String]) -> String {
    losses.iter().map(|loss| format!("warning: {loss}\n")).collect()
}

pub(super) async fn adopt(args: &AdoptArgs, session: &Session) -> Result<(), Failure> {
    let registry = session.client.schemas();
    let losses = match registry.losses().await {
        Ok(losses) => losses,
        Err(error) if args.loss.accept_data_loss => vec![format!("_schemas was not checked: {error}")],
        Err(error) => {
            return Err(Failure::from(error)
                .advise("_schemas cannot be checked; to adopt it anyway, add --accept-data-loss"));
        }
    };
    // A repeated adoption changes nothing, so it needs no consent.
    if args.loss.dry_run
        || (!losses.is_empty() && !args.loss.accept_data_loss && registry.settings(None).await?.external)
    {
        args.loss.check("_schemas", &losses)?;
        let report = json!({ "adopted": false, "dry_run": true, "losses": losses });
        return session
            .output
            .print(&report, || "found nothing in _schemas that Cairn cannot serve\n".into());
    }
    let question = "warning: no other registry or mirror can write to _schemas afterwards, and this cannot be undone\nContinue? [y/N] ";
    if !args.yes && prompt::is_interactive() && !prompt::confirm(question.into()).await {
        return Err(Failure::failed("nothing was changed"));
    }
    let adopted = match args.loss.accept_data_loss {
        true => registry.adopt_accepting_data_loss().await?,
        false => registry.adopt().await?,
    };
    session.output.print(&json!({ "adopted": adopted, "losses": losses }), || {
        let result = match adopted {
            true => "adopted _schemas: the built-in registry is now its only writer\n",
            false => "the built-in registry already owns _schemas\n",
        };
        loss_lines(&losses) + result
    })
}

pub(super) async fn import(args: &ImportArgs, session: &Session) -> Result<(), Failure> {
    let source = args.file.display().to_string();
    let copy = parse(&read(&args.file)?)
        .map_err(|problem| Failure::usage(format!("invalid file {source}: {problem}")))?;
    let registry = session.client.schemas();
    let (current, _) = Box::pin(RegistryCopy::read(&registry)).await?;
    let plan = import::plan(&copy, &current);
    let losses = [plan.omissions, plan.warnings].concat();
    args.loss.check(&source, &losses)?;
    let steps = if args.loss.dry_run { &[] } else { plan.steps.as_slice() };
    for (made, step) in (0_u64..).zip(steps) {
        step.execute(&registry).await.map_err(|error| {
            let cause = Failure::from(error);
            Failure::new(cause.exit, format!("{}: {}", step.name(), cause.message))
                .advise(format!(
                    "stopped after {}; run the command again to make the rest",
                    counted(made, "change")
                ))
                .detail("changes_made", made)
        })?;
    }
    if copy.settings.is_empty() {
        session.output.print_note("note: the file has no compatibility levels, aliases or default rules; set them with: cairn schema config");
    }
    let versions = plan.steps.iter().filter(|step| matches!(step, Step::Version(_))).count();
    let settings = plan.steps.len() - versions;
    let report =
        json!({ "dry_run": args.loss.dry_run, "versions": versions, "settings": settings, "losses": losses });
    session.output.print(&report, || {
        let verb = if args.loss.dry_run { "dry run: would import" } else { "imported" };
        let versions = counted(versions as u64, "version");
        format!(
            "{}{verb} {versions} and {} of settings\n",
            loss_lines(&losses),
            counted(settings as u64, "change")
        )
    })
}

#[expect(clippy::disallowed_methods, reason = "the user's file is not broker data")]
fn read(path: &Path) -> Result<String, Failure> {
    let mut bytes = Vec::new();
    let read = match path.to_str() {
        Some("-") => io::stdin().take(FILE_BYTES_MAX).read_to_end(&mut bytes),
        _ => File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)),
    };
    read.and_then(|_| cairn_values::file::text(&bytes).map_err(io::Error::other))
        .map_err(|error| Failure::usage(format!("cannot read {}: {error}", path.display())))
}

/// Parses a sequence of JSON documents, because a registry returns a long list in pages.
fn parse(text: &str) -> Result<RegistryCopy, String> {
    let mut copy = RegistryCopy::default();
    for document in serde_json::Deserializer::from_str(text).into_iter::<Value>() {
        let mut document = document.map_err(|error| not_json(text, &error))?;
        if let Some(section) = document.get_mut("registry") {
            let part: RegistryCopy =
                serde_json::from_value(section.take()).map_err(|error| error.to_string())?;
            copy.versions.extend(part.versions);
            copy.settings.extend(part.settings);
        } else if document.is_array() {
            let versions: Vec<Version> =
                serde_json::from_value(document).map_err(|error| error.to_string())?;
            copy.versions.extend(versions);
        } else {
            return Err("it has neither a list of versions nor the section `registry`".into());
        }
    }
    if copy == RegistryCopy::default() {
        return Err("it has no versions and no settings".into());
    }
    Ok(copy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_and_exports_are_read_and_an_error_response_is_not() {
        let page = r#"[{"subject":"a","version":1,"id":1,"schema":"A","references":null}]"#;
        let copy = parse(&format!("{page}\n[]{{\"registry\":{{\"versions\":{page},\"settings\":[{{}}]}}}}"))
            .unwrap();
        assert_eq!((copy.versions.len(), copy.settings.len()), (2, 1));
        for text in ["", r#"{"error_code":401}"#, r#"[{"subject":"a"}]"#, &page[..20]] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
