//! `cairn schema config`: shows and changes the settings of a subject, of a context, or the global ones.

use crate::support::{
    failure::Failure,
    schemas::file,
    session::Session,
    table::{Align::Left, Table},
};
use cairn_client::{SchemaSetting, SchemaSettings};
use cairn_schema::Level;
use clap::Args;
use serde_json::{Map, Value, json};
use std::path::PathBuf;

/// Arguments of `schema config`.
#[derive(Debug, Args)]
pub(crate) struct ConfigArgs {
    /// Subject to configure, or a context such as :.billing: [default: the global settings]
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
    #[arg(long, conflicts_with_all = ["compatibility", "normalize", "mode", "extended"])]
    reset: bool,
    #[command(flatten)]
    extended: ExtendedArgs,
}

#[derive(Debug, Args)]
#[group(id = "extended", multiple = true)]
struct ExtendedArgs {
    /// Send the subject's requests to this subject; '' removes the alias
    #[arg(long, value_name = "SUBJECT", requires = "subject")]
    alias: Option<String>,
    /// Check compatibility only among versions whose metadata agrees in this property; '' removes it
    #[arg(long, value_name = "PROPERTY")]
    compatibility_group: Option<String>,
    /// JSON file with the metadata that each new version starts from; {} removes it
    #[arg(long, value_name = "FILE")]
    default_metadata: Option<PathBuf>,
    /// Like --default-metadata, but takes precedence over a version's own
    #[arg(long, value_name = "FILE")]
    override_metadata: Option<PathBuf>,
    /// JSON file with the rules that each new version starts from; {} removes them
    #[arg(long, value_name = "FILE")]
    default_rules: Option<PathBuf>,
    /// Like --default-rules, but takes precedence over a version's own
    #[arg(long, value_name = "FILE")]
    override_rules: Option<PathBuf>,
}

impl ExtendedArgs {
    fn read(&self) -> Result<Option<SchemaSetting>, Failure> {
        let mut fields = Map::new();
        for (name, text) in [("alias", &self.alias), ("compatibilityGroup", &self.compatibility_group)] {
            fields.extend(text.as_deref().map(|text| (name.to_owned(), Value::from(text))));
        }
        for (name, path, expected) in [
            ("defaultMetadata", &self.default_metadata, file::METADATA_FIELDS),
            ("overrideMetadata", &self.override_metadata, file::METADATA_FIELDS),
            ("defaultRuleSet", &self.default_rules, file::RULE_SET_FIELDS),
            ("overrideRuleSet", &self.override_rules, file::RULE_SET_FIELDS),
        ] {
            if let Some(path) = path {
                fields.insert(name.to_owned(), file::read_json(path, expected)?);
            }
        }
        Ok((!fields.is_empty()).then(|| SchemaSetting::Extended(Value::Object(fields).to_string())))
    }
}

fn fields(json: Option<&str>) -> Map<String, Value> {
    json.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
}

impl ConfigArgs {
    fn changes(&self, current: &SchemaSettings, extended: Option<SchemaSetting>) -> Vec<SchemaSetting> {
        let resets = |name| self.reset && !current.inherited.contains(&name);
        let mode = self.mode.as_deref().map(str::to_uppercase);
        let ends_read_only = current.mode == "READONLY";
        let mut changes = [
            self.compatibility.map(|level| SchemaSetting::Compatibility(level.to_string())),
            self.normalize.map(SchemaSetting::Normalize),
            extended,
            (resets("compatibility")
                || resets("normalize")
                || (self.reset && current.own_extended.is_some()))
            .then_some(SchemaSetting::ResetConfig),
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
    let extended = args.extended.read()?;
    let mut settings = registry.settings(subject).await?;
    for change in args.changes(&settings, extended) {
        settings = registry.configure(subject, change).await?;
    }
    let SchemaSettings {
        compatibility, normalize, mode, inherited, external, extended, own_extended, ..
    } = settings;
    let extended = fields(extended.as_deref());
    let own_extended = fields(own_extended.as_deref());
    let value = json!({
        "subject": subject,
        "compatibility": compatibility,
        "normalize": normalize,
        "mode": mode,
        "inherited": inherited,
        "external": external,
        "extended": extended,
    });
    let (own, parent) = if subject.is_some() { ("subject", "global") } else { ("global", "default") };
    let mut table = Table::new(&[("SETTING", Left), ("VALUE", Left), ("SOURCE", Left)]);
    for (name, value) in
        [("compatibility", compatibility), ("normalize", normalize.to_string()), ("mode", mode)]
    {
        table.row([name.into(), value, if inherited.contains(&name) { parent } else { own }.into()]);
    }
    for (name, value) in extended {
        let source = if own_extended.contains_key(&name) { own } else { parent };
        table.row([name, value.as_str().map_or_else(|| value.to_string(), str::to_owned), source.into()]);
    }
    session.output.print(&value, || table.render())?;
    if external {
        session.output.print_note(
            "note: the registry is read-only, because another registry or a mirror owns _schemas; see: cairn schema adopt --help",
        );
    }
    Ok(())
}
