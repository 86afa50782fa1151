//! `cairn schema config`: shows and changes the settings of a subject or of the whole registry.

use crate::support::{
    failure::Failure,
    session::Session,
    table::{Align::Left, Table},
};
use cairn_client::{SchemaSetting, SchemaSettings};
use cairn_schema::Level;
use clap::Args;
use serde_json::json;

/// Arguments of `schema config`.
#[derive(Debug, Args)]
pub(crate) struct ConfigArgs {
    /// Subject to configure [default: the global settings]
    subject: Option<String>,
    /// none, backward, forward, full, or one of the last three with -transitive
    #[arg(long, value_name = "LEVEL")]
    compatibility: Option<Level>,
    /// Normalize every schema, as `register --normalize` does
    #[arg(long, value_name = "BOOL")]
    normalize: Option<bool>,
    /// import accepts given ids and skips compatibility checks
    #[arg(long, ignore_case = true, value_parser = ["readwrite", "readonly", "import"])]
    mode: Option<String>,
    /// Enter the mode import even if schemas exist
    #[arg(long, requires = "mode")]
    force: bool,
    /// Return to the global settings, or to the defaults
    #[arg(long, conflicts_with_all = ["compatibility", "normalize", "mode"])]
    reset: bool,
}

impl ConfigArgs {
    fn changes(&self, current: &SchemaSettings) -> Vec<SchemaSetting> {
        let resets = |name| self.reset && !current.inherited.contains(&name);
        let mode = self.mode.as_deref().map(str::to_uppercase);
        let ends_read_only = current.mode == "READONLY";
        let mut changes = [
            self.compatibility.map(|level| SchemaSetting::Compatibility(level.to_string())),
            self.normalize.map(SchemaSetting::Normalize),
            (resets("compatibility") || resets("normalize")).then_some(SchemaSetting::ResetConfig),
            mode.map(|mode| SchemaSetting::Mode { mode, force: self.force }),
            resets("mode").then_some(SchemaSetting::ResetMode),
        ];
        // READONLY rejects the other changes, so the command leaves it first and enters it last.
        if ends_read_only {
            changes.reverse();
        }
        changes.into_iter().flatten().collect()
    }
}

pub(super) async fn run(args: &ConfigArgs, session: &Session) -> Result<(), Failure> {
    let registry = session.client.schemas();
    let subject = args.subject.as_deref();
    let mut settings = registry.settings(subject).await?;
    for change in args.changes(&settings) {
        settings = registry.configure(subject, change).await?;
    }
    let SchemaSettings { compatibility, normalize, mode, inherited, external, .. } = settings;
    let value = json!({
        "subject": subject,
        "compatibility": compatibility,
        "normalize": normalize,
        "mode": mode,
        "inherited": inherited,
        "external": external,
    });
    let (own, parent) = if subject.is_some() { ("subject", "global") } else { ("global", "default") };
    let mut table = Table::new(&[("SETTING", Left), ("VALUE", Left), ("SOURCE", Left)]);
    for (name, value) in
        [("compatibility", compatibility), ("normalize", normalize.to_string()), ("mode", mode)]
    {
        table.row([name.into(), value, if inherited.contains(&name) { parent } else { own }.into()]);
    }
    session.output.print(&value, || table.render())?;
    if external {
        session.output.print_note(
            "note: the registry is read-only, because another registry or a mirror owns _schemas; see: cairn schema adopt --help",
        );
    }
    Ok(())
}
