//! Renders `--help` and `--help-all`, wrapped at the terminal's width.

use super::exit_code;
use clap::{Arg, Command};
use std::{
    io::IsTerminal,
    os::fd::AsFd as _,
    process::{self, Stdio},
};

/// The flags of `--help`, in its order.
const COMMON: &[&str] = &[
    "dev",
    "data-dir",
    "listen-kafka",
    "advertise-kafka",
    "listen-grpc",
    "listen-http",
    "security-dir",
    "broker-id",
    "quorum",
    "config",
    "print-config",
    "help-all",
];

const ABOUT: &str = "A durable message log for Kafka, gRPC and HTTP clients. It needs no configuration. \
    By default, the schema registry is at http://127.0.0.1:9644 and the console at http://127.0.0.1:9644/console/.";
const SOURCES: &str = "Every setting is also an environment variable (--listen-grpc: CAIRN_LISTEN_GRPC) and a key of the \
    TOML file (listen-grpc). Flags override the environment, which overrides the file.";

const DEFAULT_WIDTH: usize = 100;
const WIDTH_MIN: usize = 40;
/// The column of a flag's description, and the narrowest text in which it stands beside the flag.
const DESCRIPTION_COLUMN: usize = 31;
const TWO_COLUMNS_WIDTH_MIN: usize = 72;
const NARROW_DESCRIPTION_COLUMN: usize = 6;

/// The width to wrap at: `COLUMNS`, or else that of the terminal on standard output.
pub(super) fn width() -> usize {
    let columns = std::env::var("COLUMNS").ok().and_then(|columns| columns.parse().ok());
    columns.or_else(terminal_width).filter(|width| *width > 0).unwrap_or(DEFAULT_WIDTH).max(WIDTH_MIN)
}

/// Runs `stty`, because the standard library has no safe call for a terminal's size.
fn terminal_width() -> Option<usize> {
    let stdout = Some(std::io::stdout()).filter(IsTerminal::is_terminal)?;
    let terminal = stdout.as_fd().try_clone_to_owned().ok()?;
    let output =
        process::Command::new("stty").arg("size").stdin(terminal).stderr(Stdio::null()).output().ok()?;
    String::from_utf8(output.stdout).ok()?.split_whitespace().nth(1)?.parse().ok()
}

/// The text of `--help`.
pub(super) fn common(command: &Command, width: usize) -> String {
    let mut text = introduction(width) + "\nCommon flags:\n";
    let arguments =
        COMMON.iter().filter_map(|name| command.get_arguments().find(|flag| flag.get_id() == name));
    text.extend(arguments.map(|argument| describe(argument, width)));
    text + "\n" + &wrap("", SOURCES, 0, width)
}

/// The text of `--help-all`.
pub(super) fn all(command: &Command, width: usize) -> String {
    let mut text = introduction(width);
    let mut previous = "";
    for argument in command.get_arguments() {
        let heading = argument.get_help_heading().unwrap_or("Flags");
        if heading != previous {
            text.extend(["\n", heading, ":\n"]);
            previous = heading;
        }
        text += &describe(argument, width);
    }
    text += "\nExit codes:\n";
    text.extend(
        exit_code::MEANINGS.map(|(exit, meaning)| wrap(&format!("  {}", exit as u8), meaning, 5, width)),
    );
    text + "\n" + &wrap("", SOURCES, 0, width)
}

fn introduction(width: usize) -> String {
    wrap("", ABOUT, 0, width) + "\nUsage: cairn-broker [FLAGS]\n"
}

fn describe(argument: &Arg, width: usize) -> String {
    let short = argument.get_short().map(|letter| format!("-{letter}, ")).unwrap_or_default();
    let is_optional = argument.get_num_args().is_some_and(|range| range.min_values() == 0);
    let value = match argument.get_value_names() {
        Some([name]) if is_optional => format!(" [{name}]"),
        Some([name]) => format!(" {name}"),
        _ => String::new(),
    };
    let label = format!("  {short}--{}{value}", argument.get_id());
    let column = if width < TWO_COLUMNS_WIDTH_MIN { NARROW_DESCRIPTION_COLUMN } else { DESCRIPTION_COLUMN };
    wrap(&label, &argument.get_help().map(ToString::to_string).unwrap_or_default(), column, width)
}

/// Fills lines with the words of `text`, from `column` to `width`. `label` precedes the first line, or gets its own if it
/// is too long. A word that is longer than a line stays intact.
fn wrap(label: &str, text: &str, column: usize, width: usize) -> String {
    let mut lines = Vec::new();
    let mut line = label.to_owned();
    if !label.is_empty() && label.len() + 2 > column {
        lines.push(std::mem::take(&mut line));
    }
    for word in text.split_whitespace() {
        if line.len() > column && line.len() + 1 + word.len() > width {
            lines.push(std::mem::take(&mut line));
        }
        line = if line.len() > column { format!("{line} {word}") } else { format!("{line:column$}{word}") };
    }
    lines.push(line);
    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_wraps_beside_or_below_its_label() {
        assert_eq!(wrap("-a", "one two three", 4, 11), "-a  one two\n    three\n");
        assert_eq!(wrap("--long", "unbreakable one", 4, 11), "--long\n    unbreakable\n    one\n");
        assert_eq!(wrap("", "one two three", 0, 7), "one two\nthree\n");
    }
}
