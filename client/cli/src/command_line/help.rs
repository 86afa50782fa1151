//! Arranges `--help`: the top level groups the commands by task and lists the global options, and a command shows only its own
//! options and its examples.
//!
//! Only help uses this arrangement. It hides commands and options, which hints and completions must still see.

use clap::{Arg, Command};

const TASKS: &[(&str, &[&str])] = &[
    ("Write and read records", &["topic", "produce", "consume", "group", "queue", "transaction", "schema"]),
    ("Process and copy topics", &["function", "table", "link", "mirror"]),
    ("Operate a cluster", &["cluster", "client", "doctor", "tier", "apply", "export"]),
    ("Secure a cluster", &["security", "user", "acl", "quota", "seal"]),
    ("Test a cluster", &["verify", "canary", "chaos", "bench"]),
    ("Set up this program", &["profile", "completions", "version"]),
];

/// One shell command on each line. The system test `command_line::help` runs them in this order on a new broker.
const EXAMPLES: &str = include_str!("examples.txt");
const GLOBAL_OPTIONS_HINT: &str =
    "`cairn --help` lists the global options, such as --broker and --output json.";

/// Returns the top-level command as help shows it.
pub(super) fn arrange(root: Command) -> Command {
    let template =
        format!("{{about}}\n\n{{usage-heading}} {{usage}}\n\n{}{{all-args}}{{after-help}}", tasks(&root));
    let globals = root.get_arguments().filter(|option| option.is_global_set());
    let hidden: Vec<Arg> = globals.map(|option| option.clone().hide(true)).collect();
    root.help_template(template).override_usage("cairn [OPTIONS] <COMMAND>").mut_subcommands(|command| {
        // A profile consists of global options.
        if command.get_name() == "profile" {
            return command.hide(true);
        }
        // clap passes a global option on only to the commands that lack one with its id.
        let is_new = |option: &&Arg| command.get_arguments().all(|own| own.get_id() != option.get_id());
        let options: Vec<Arg> = hidden.iter().filter(is_new).cloned().collect();
        with_footer(command.args(options).hide(true), "cairn")
    })
}

fn tasks(root: &Command) -> String {
    let heading = root.get_styles().get_header();
    let literal = root.get_styles().get_literal();
    let mut lines = Vec::new();
    for (task, names) in TASKS {
        lines.push(format!("{heading}{task}:{heading:#}\n"));
        for command in names.iter().filter_map(|name| root.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            lines.push(format!("  {literal}{:<11}{literal:#}  {about}\n", command.get_name()));
        }
        lines.push("\n".to_owned());
    }
    lines.concat()
}

/// Ends the help of `command` and of its subcommands with their examples, and says where the global options are.
fn with_footer(command: Command, parent: &str) -> Command {
    let path = format!("{parent} {}", command.get_name());
    let mut parts =
        Vec::from_iter(command.get_after_help().map(|text| text.to_string().trim_end().to_owned()));
    let examples = Vec::from_iter(EXAMPLES.lines().filter(|line| is_example_of(line, &path)));
    if !examples.is_empty() && !command.has_subcommands() {
        parts.insert(0, format!("Example:\n  {}", examples.join("\n  ")));
    }
    parts.push(GLOBAL_OPTIONS_HINT.to_owned());
    command.after_help(parts.join("\n\n")).mut_subcommands(|command| with_footer(command, &path))
}

/// Whether the last command of the pipeline in `line` is `path`.
fn is_example_of(line: &str, path: &str) -> bool {
    let last = line.rsplit("| ").next().and_then(|last| last.strip_prefix(path));
    last.is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command_line::CommandLine;
    use clap::CommandFactory as _;

    #[test]
    fn every_command_belongs_to_one_task() {
        let root = CommandLine::command();
        let mut commands = Vec::from_iter(root.get_subcommands().map(Command::get_name));
        let mut listed = Vec::from_iter(TASKS.iter().flat_map(|task| task.1.iter().copied()));
        commands.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, commands);
        arrange(root).debug_assert();
    }
}
