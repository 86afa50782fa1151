//! The flags of `cairn-broker`. They are generated from the key table, so every key has a flag.

use super::{health_check::Probe, help};
use crate::config::{KEYS, Key, Kind, LISTENERS_KEY, REMOTE_STORE_KEY, Unit, sections};
use clap::{Arg, ArgAction, ArgMatches, Command, error::ErrorKind, parser::ValueSource};
use std::ffi::OsString;

/// The parsed command line.
#[derive(Debug)]
pub(super) struct Arguments {
    pub(super) config_file: Option<String>,
    pub(super) print_config: bool,
    pub(super) health_check: Option<Probe>,
    pub(super) set_advertised: bool,
    pub(super) flags: Vec<(String, String)>,
}

/// Parses the arguments, the first of which is the program's name.
pub(super) fn parse(arguments: impl IntoIterator<Item = OsString>) -> Result<Arguments, clap::Error> {
    let arguments: Vec<OsString> = arguments.into_iter().collect();
    let matches = command().try_get_matches_from(&arguments).or_else(|error| {
        if error.kind() != ErrorKind::DisplayHelp {
            return Err(error);
        }
        let arrange =
            if arguments.iter().any(|word| word == "--help-all") { help::all } else { help::common };
        arrange(command()).try_get_matches_from(&arguments)
    })?;
    let flags = KEYS.iter().filter_map(|key| Some((key.name.to_owned(), flag(&matches, key)?))).collect();
    Ok(Arguments {
        config_file: matches.get_one::<String>("config").cloned(),
        print_config: matches.get_flag("print-config"),
        health_check: matches.get_one::<Probe>("health-check").copied(),
        set_advertised: matches.get_flag("set-advertised"),
        flags,
    })
}

fn flag(matches: &ArgMatches, key: &Key) -> Option<String> {
    if matches.value_source(key.name) != Some(ValueSource::CommandLine) {
        return None;
    }
    Some(matches.get_many::<String>(key.name)?.cloned().collect::<Vec<_>>().join(" "))
}

fn command() -> Command {
    let command = Command::new("cairn-broker")
        .version(env!("CARGO_PKG_VERSION"))
        .disable_version_flag(true)
        .disable_help_flag(true)
        .next_help_heading("Flags")
        .arg(
            Arg::new("config")
                .long("config")
                .value_name("FILE")
                .env("CAIRN_CONFIG")
                .hide_env_values(true)
                .help("Read settings from this TOML file"),
        )
        .arg(
            Arg::new("print-config")
                .long("print-config")
                .env("CAIRN_PRINT_CONFIG")
                .hide_env_values(true)
                .action(ArgAction::SetTrue)
                .value_parser(cairn_values::boolean)
                .help("Print every key with its value and source, as a TOML file, and exit"),
        )
        .arg(
            Arg::new("health-check")
                .long("health-check")
                .value_name("PROBE")
                .num_args(0..=1)
                .default_missing_value("ready")
                .value_parser(clap::value_parser!(Probe))
                .help("Probe the running broker that has this configuration, and exit with 0 if it is ready (or live), otherwise with 1"),
        )
        .arg(
            Arg::new("set-advertised")
                .long("set-advertised")
                .action(ArgAction::SetTrue)
                .conflicts_with("health-check")
                .help("Send --advertise-kafka and --advertise-grpc to the broker that waits for them on this data directory, and exit once it has started"),
        )
        .arg(
            Arg::new("help")
                .short('h')
                .long("help")
                .action(ArgAction::HelpShort)
                .help("Print the common flags"),
        )
        .arg(
            Arg::new("help-all")
                .long("help-all")
                .action(ArgAction::HelpShort)
                .help("Print all flags, and the exit codes"),
        )
        .arg(Arg::new("version").short('V').long("version").action(ArgAction::Version).help("Print the version"));
    sections().fold(command, |command, (section, keys)| {
        command.args(keys.iter().map(|key| argument(key).help_heading(section.title)))
    })
}

fn argument(key: &'static Key) -> Arg {
    let default = if key.default.is_empty() {
        String::new()
    } else {
        format!(" [default: {}]", key.readable_default())
    };
    let argument = Arg::new(key.name)
        .long(key.name)
        .help(format!("{}{default}", key.help))
        .value_name(match key.kind {
            Kind::Path if key.name.ends_with("-dir") => "DIR",
            Kind::Path => "FILE",
            Kind::Listen | Kind::Advertise => "ADDRESS",
            Kind::Switch => "BOOL",
            Kind::Number(..) => match key.unit() {
                Unit::Count => "N",
                Unit::Bytes => "SIZE",
                Unit::Milliseconds => "DURATION",
            },
            Kind::Voters => "VOTERS",
            Kind::Text if key.name == REMOTE_STORE_KEY => "URL",
            Kind::Text if key.name.ends_with("-dirs") => "DIRS",
            Kind::Text | Kind::Name | Kind::OneOf(_) => "TEXT",
        })
        .allow_hyphen_values(matches!(key.kind, Kind::Number(..)));
    match key.kind {
        Kind::Switch => argument.num_args(0..=1).default_missing_value("true"),
        _ if key.name == LISTENERS_KEY => argument.action(ArgAction::Append),
        _ => argument,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_flags(arguments: &[&str]) -> Result<Arguments, clap::Error> {
        parse(std::iter::once("cairn-broker").chain(arguments.iter().copied()).map(OsString::from))
    }

    #[test]
    fn only_flags_that_were_given_are_returned() {
        let flags =
            parse_flags(&["--listen-grpc", "off", "--insecure", "--broker-id=7"]).expect("valid").flags;
        let expected = [("broker-id", "7"), ("listen-grpc", "off"), ("insecure", "true")];
        assert_eq!(flags, expected.map(|(name, value)| (name.to_owned(), value.to_owned())));
        assert!(parse_flags(&[]).expect("valid").flags.is_empty());
    }

    #[test]
    fn switch_takes_an_optional_value() {
        let flags = parse_flags(&["--insecure", "--auto-create-topics", "false"]).expect("valid").flags;
        let expected = [("insecure", "true"), ("auto-create-topics", "false")];
        assert_eq!(flags, expected.map(|(name, value)| (name.to_owned(), value.to_owned())));
    }

    #[test]
    fn help_lists_twelve_flags_and_help_all_every_key() {
        let help = |flag| parse_flags(&[flag]).expect_err("help").to_string();
        let common = help("--help");
        let all = help("--help-all");
        assert_eq!(common.lines().filter(|line| line.starts_with("      --")).count(), 12, "{common}");
        assert!(["--help-all", "registry", "/console/"].iter().all(|word| common.contains(word)), "{common}");
        assert!(KEYS.iter().all(|key| all.contains(&format!("--{} ", key.name))), "{all}");
    }

    #[test]
    fn help_fits_the_width() {
        for width in [40, 80, 120] {
            for command in [help::common(command()), help::all(command())] {
                let text = command.term_width(width).render_help().to_string();
                let fits = |line: &str| {
                    line.len() <= width || !line.trim().contains(' ') || line.starts_with("      --")
                };
                assert!(text.lines().all(fits), "{text}");
            }
        }
    }

    #[test]
    fn misspelled_flag_suggests_the_nearest_flag() {
        let message = parse_flags(&["--listen-gprc", "off"]).expect_err("unknown").to_string();
        assert!(message.contains("--listen-grpc"), "{message}");
    }

    #[test]
    fn help_all_lists_the_exit_codes() {
        let message = parse_flags(&["--help-all"]).expect_err("help").to_string();
        assert!(message.contains("Exit codes:") && message.contains("--listen-http"), "{message}");
    }
}
