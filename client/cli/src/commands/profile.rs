//! Saved profiles: named sets of connection options. This file has the `cairn profile` commands and applies the selected profile
//! to other commands. A flag takes precedence over the environment, and the environment over the profile.

mod file;
mod model;

use crate::support::{
    exit::Exit,
    failure::Failure,
    global_args::{CommonOptions, GlobalArgs},
    output::Output,
    table::{Align, Table},
};
use cairn_values::text::shell_word;
use clap::{Subcommand, parser::ValueSource};
use file::ProfileFile;
pub(crate) use model::name;
use model::{Key, Profile, Profiles};
use serde_json::{Value, json};
use std::path::PathBuf;

/// Printed at the end of `cairn profile --help`.
pub(crate) const EXAMPLES: &str = "\
Examples:
  cairn profile set prod --broker cairn-1,cairn-2 --request-timeout 10s
  cairn --profile prod topic list       use the profile for one command
  cairn profile use prod                use it from now on

Profiles are stored in ~/.config/cairn/profiles.toml, or in the file that CAIRN_PROFILES_FILE names.
";

/// Subcommands of `profile`.
#[derive(Debug, Subcommand)]
pub(crate) enum ProfileCommand {
    /// Create or update a profile from the --broker, timeout and security flags of this command line
    #[command(visible_alias = "create")]
    Set {
        /// Profile name, from a-z A-Z 0-9 . _ -
        #[arg(value_parser = model::name)]
        name: String,
        /// Remove an option from the profile; may be repeated
        #[arg(long, value_name = "OPTION", ignore_case = true)]
        unset: Vec<Key>,
    },
    /// Select the current profile, which applies to commands without --profile or CAIRN_PROFILE
    Use {
        /// Profile name
        #[arg(required_unless_present = "none")]
        name: Option<String>,
        /// Select no profile
        #[arg(long, conflicts_with = "name")]
        none: bool,
    },
    /// List all profiles
    #[command(visible_alias = "ls")]
    List,
    /// Show a profile's options
    #[command(visible_alias = "show")]
    Describe {
        /// Profile name [default: the profile that other commands would use]
        name: Option<String>,
    },
    /// Delete a profile
    #[command(visible_alias = "rm")]
    Delete {
        /// Profile name
        name: String,
    },
}

/// Fills in the options that neither a flag nor the environment has set, from the selected profile.
pub(crate) fn apply(options: &mut CommonOptions) -> Result<(), Failure> {
    let requested = options.profile.as_deref();
    if requested == Some("") {
        return Ok(());
    }
    let file = match ProfileFile::locate() {
        Ok(file) if requested.is_some() || file.is_visible() => file,
        Err(failure) if requested.is_some() => return Err(failure),
        // Service accounts often have no home directory, or one that they cannot enter.
        _ => return Ok(()),
    };
    let profiles = file.load()?;
    let Some(name) = requested.or(profiles.current.as_deref()) else { return Ok(()) };
    // Exit code 4 would tell a script that its topic or group is missing.
    let profile = find(&profiles, name, &file).map_err(|failure| Failure { exit: Exit::Usage, ..failure })?;
    if options.broker_source == Some(ValueSource::EnvVariable)
        && !profile.broker.is_empty()
        && profile.broker != options.global.broker
    {
        let note = format!("note: CAIRN_BROKER overrides the brokers of profile '{name}'");
        Output::new(options.global.output).print_note(&note);
    }
    let is_broker_set =
        matches!(options.broker_source, Some(ValueSource::CommandLine | ValueSource::EnvVariable));
    profile.fill(&mut options.global, is_broker_set);
    Ok(())
}

/// Runs the subcommand.
pub(crate) fn run(command: &ProfileCommand, options: &CommonOptions) -> Result<(), Failure> {
    let output = Output::new(options.global.output);
    let file = ProfileFile::locate()?;
    match command {
        ProfileCommand::Set { name, unset } => set(&file, name, unset, options),
        ProfileCommand::Use { name, .. } => {
            file.update(|profiles| {
                name.as_deref().map(|name| find(profiles, name, &file)).transpose()?;
                profiles.current.clone_from(name);
                Ok(())
            })?;
            output.print(&json!({ "current": name }), || match name {
                Some(name) => format!("the current profile is now '{name}'\n"),
                None => "no profile is current now\n".into(),
            })
        }
        ProfileCommand::List => list(&file, output),
        ProfileCommand::Describe { name } => {
            let profiles = file.load()?;
            let name = name.as_ref().or(options.profile.as_ref()).or(profiles.current.as_ref());
            let name = name.filter(|name| !name.is_empty()).ok_or_else(|| {
                Failure::usage("no profile is selected")
                    .advise("name one; list them with: cairn profile list")
            })?;
            let profile = find(&profiles, name, &file)?;
            output.print(&profile_json(&profiles, name, profile), || describe_text(name, profile, &file))
        }
        ProfileCommand::Delete { name } => {
            file.update(|profiles| {
                find(profiles, name, &file)?;
                profiles.profiles.remove(name);
                profiles.current.take_if(|current| current == name);
                Ok(())
            })?;
            output
                .print(&json!({ "profile": name, "deleted": true }), || format!("deleted profile '{name}'\n"))
        }
    }
}

fn find<'a>(profiles: &'a Profiles, name: &str, file: &ProfileFile) -> Result<&'a Profile, Failure> {
    profiles.profiles.get(name).ok_or_else(|| {
        let advice = match cairn_values::nearest(name, profiles.profiles.keys().map(String::as_str)) {
            Some(near) => format!("did you mean '{near}'?"),
            None => "list profiles with: cairn profile list".into(),
        };
        Failure::new(Exit::NotFound, format!("profile '{}' does not exist in {file}", name.escape_debug()))
            .advise(advice)
            .detail("profile", name)
    })
}

/// The options that were given as flags. `CAIRN_BROKER` and the default address are never saved.
fn from_flags(global: &GlobalArgs, broker_source: Option<ValueSource>) -> Profile {
    let is_flag = broker_source == Some(ValueSource::CommandLine);
    let credentials = &global.credentials;
    let absolute = |path: &Option<PathBuf>| {
        path.as_ref().map(|path| std::path::absolute(path).unwrap_or_else(|_| path.clone()))
    };
    Profile {
        broker: if is_flag { global.broker.clone() } else { Vec::new() },
        connect_timeout: global.connect_timeout.map(Into::into),
        silence_timeout: global.silence_timeout.map(Into::into),
        request_timeout: global.request_timeout.map(Into::into),
        tls: credentials.tls,
        username: credentials.username.clone(),
        ca_file: absolute(&credentials.ca_file),
        cert_file: absolute(&credentials.cert_file),
        key_file: absolute(&credentials.key_file),
        password_file: absolute(&credentials.password_file),
        token_file: absolute(&credentials.token_file),
    }
}

fn set(file: &ProfileFile, name: &str, unset: &[Key], options: &CommonOptions) -> Result<(), Failure> {
    let word = shell_word(name);
    let changes = from_flags(&options.global, options.broker_source);
    if changes == Profile::default() && unset.is_empty() {
        return Err(Failure::usage("no option to save")
            .advise(format!("give at least one, for example: cairn profile set {word} --broker HOST:PORT")));
    }
    let profiles = file.update(|profiles| {
        profiles.profiles.entry(name.to_owned()).or_default().change(unset, changes);
        Ok(())
    })?;
    let value = profile_json(&profiles, name, find(&profiles, name, file)?);
    Output::new(options.global.output).print(&value, || {
        let saved = format!("saved profile '{name}' in {file}\n");
        match profiles.is_current(name) {
            true => saved,
            false => format!("{saved}next: cairn profile use {word}, or add --profile {word} to a command\n"),
        }
    })
}

fn list(file: &ProfileFile, output: Output) -> Result<(), Failure> {
    let profiles = file.load()?;
    if output.is_json() {
        let mut entries = profiles.profiles.iter();
        return entries.try_for_each(|(name, profile)| {
            output.print(&profile_json(&profiles, name, profile), String::new)
        });
    }
    if profiles.profiles.is_empty() {
        let hint = "no profiles yet; create one with: cairn profile set NAME --broker HOST:PORT\n";
        return output.print(&(), || hint.into());
    }
    let mut table = Table::new(&[("PROFILE", Align::Left), ("BROKERS", Align::Left), ("", Align::Left)]);
    for (name, profile) in &profiles.profiles {
        let brokers = if profile.broker.is_empty() { "-".into() } else { profile.broker.join(",") };
        let mark = if profiles.is_current(name) { "current" } else { "" };
        table.row([name.clone(), brokers, mark.into()]);
    }
    output.print(&(), || table.render())
}

/// Lists the printed fields one by one, so that a secret added to `Profile` is not printed by accident.
fn profile_json(profiles: &Profiles, name: &str, profile: &Profile) -> Value {
    json!({
        "profile": name,
        "current": profiles.is_current(name),
        "brokers": profile.broker,
        "connect_timeout_ms": profile.connect_timeout.map(model::Timeout::milliseconds),
        "silence_timeout_ms": profile.silence_timeout.map(model::Timeout::milliseconds),
        "request_timeout_ms": profile.request_timeout.map(model::Timeout::milliseconds),
        "tls": profile.tls,
        "username": profile.username,
        "ca_file": profile.ca_file,
        "cert_file": profile.cert_file,
        "key_file": profile.key_file,
        "password_file": profile.password_file,
        "token_file": profile.token_file,
    })
}

fn describe_text(name: &str, profile: &Profile, file: &ProfileFile) -> String {
    let mut table = Table::new(&[("OPTION", Align::Left), ("VALUE", Align::Left)]);
    let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
    for (option, value) in [
        ("broker", (!profile.broker.is_empty()).then(|| profile.broker.join(","))),
        ("connect-timeout", profile.connect_timeout.map(String::from)),
        ("silence-timeout", profile.silence_timeout.map(String::from)),
        ("request-timeout", profile.request_timeout.map(String::from)),
        ("tls", profile.tls.then(|| "true".into())),
        ("username", profile.username.clone()),
        ("ca-file", path(&profile.ca_file)),
        ("cert-file", path(&profile.cert_file)),
        ("key-file", path(&profile.key_file)),
        ("password-file", path(&profile.password_file)),
        ("token-file", path(&profile.token_file)),
    ] {
        table.row([option.into(), value.unwrap_or_else(|| "-".into())]);
    }
    format!("profile '{name}' in {file}\n{}", table.render())
}
