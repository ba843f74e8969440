//! Generates the command-line reference from the clap definition.

use std::fmt::Write;

use clap::{Arg, ArgAction, Args, Command};

use super::{MARK, markdown};
use crate::cli;

/// Renders the page.
pub(super) fn page() -> String {
    let mut program = cli::command();
    program.build();
    let mut out = String::from("# Command-line reference\n");
    if let Some(about) = program.get_about() {
        // Writing to a `String` cannot fail.
        let _ = writeln!(out, "\n{about}");
    }
    for command in visible_subcommands(&program) {
        write_subcommand(&mut out, "corten", command, 2);
    }
    write_connection_options(&mut out);
    write_ignored_flags(&mut out);
    let _ = write!(out, "\n{MARK}");
    out
}

/// Returns the visible subcommands, except `help`.
fn visible_subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    let is_visible = |command: &&Command| !command.is_hide_set() && command.get_name() != "help";
    command.get_subcommands().filter(is_visible)
}

/// Renders a command under a heading of this level, followed by its subcommands.
fn write_subcommand(out: &mut String, before: &str, command: &Command, level: usize) {
    let name = format!("{before} {}", command.get_name());
    let about = command
        .get_about()
        .map(ToString::to_string)
        .unwrap_or_default();
    let _ = writeln!(out, "\n{} {name}\n\n{about}.", "#".repeat(level));
    let usage = command.clone().render_usage().to_string();
    let usage = usage.trim_start_matches("Usage: ");
    let _ = writeln!(out, "\n```text\n{usage}\n```");
    write_arguments(out, command);
    if let Some(more) = command.get_after_long_help() {
        let _ = writeln!(out, "\n{}", more.to_string().trim_end());
    }
    for command in visible_subcommands(command) {
        write_subcommand(out, &name, command, level + 1);
    }
}

fn write_arguments(out: &mut String, command: &Command) {
    let is_visible = |argument: &&Arg| !argument.is_hide_set() && argument.get_id() != "help";
    let (shared, own): (Vec<&Arg>, Vec<&Arg>) = command
        .get_arguments()
        .filter(is_visible)
        .partition(|argument| argument.get_help_heading() == Some(cli::CONNECTION_HEADING));
    write_argument_table(out, &own);
    if !shared.is_empty() {
        out.push_str("\nIt also takes the [connection options](#connection-options).\n");
    }
}

fn write_connection_options(out: &mut String) {
    let _ = writeln!(
        out,
        "\n## {}\n\nFor an admin server, [variables](topics/http-api.md#command-line-clients) can \
         replace these flags. `corten compare` applies them to both backends.",
        cli::CONNECTION_HEADING
    );
    let command = cli::ConnectionOptions::augment_args(Command::new("connection"));
    write_argument_table(out, &Vec::from_iter(command.get_arguments()));
}

fn write_argument_table(out: &mut String, arguments: &[&Arg]) {
    if arguments.is_empty() {
        return;
    }
    out.push_str("\n| Argument | Description | Default |\n|---|---|---|\n");
    for argument in arguments {
        let _ = writeln!(
            out,
            "| `{}` | {} | {} |",
            argument_syntax(argument),
            argument_help(argument),
            default_value(argument)
        );
    }
}

/// Formats an argument's syntax.
fn argument_syntax(argument: &Arg) -> String {
    let mut text = match (argument.get_short(), argument.get_long()) {
        (Some(short), Some(long)) => format!("-{short}, --{long}"),
        (None, Some(long)) => format!("--{long}"),
        (Some(short), None) => format!("-{short}"),
        (None, None) => {
            let name = argument.get_id().as_str().to_uppercase();
            return if argument.is_required_set() {
                name
            } else {
                format!("[{name}]")
            };
        }
    };
    if matches!(argument.get_action(), ArgAction::Set | ArgAction::Append) {
        let names = argument.get_value_names().unwrap_or_default();
        let name = names.first().map_or_else(
            || argument.get_id().as_str().to_uppercase(),
            ToString::to_string,
        );
        let _ = write!(text, "=<{name}>");
    }
    text
}

/// Returns an argument's description with its possible values.
fn argument_help(argument: &Arg) -> String {
    let text = argument.get_long_help().or_else(|| argument.get_help());
    let mut text = markdown::cell(&text.map(ToString::to_string).unwrap_or_default());
    if !text.ends_with('.') {
        text.push('.');
    }
    if argument.get_action().takes_values() {
        let words: Vec<String> = argument
            .get_possible_values()
            .iter()
            .filter(|word| !word.is_hide_set())
            .map(|word| match word.get_help() {
                Some(help) => format!("`{}` ({help})", word.get_name()),
                None => format!("`{}`", word.get_name()),
            })
            .collect();
        if !words.is_empty() {
            let _ = write!(text, " One of {}.", words.join(", "));
        }
    }
    text.replace('|', "\\|").replace("\\\\|", "\\|")
}

fn default_value(argument: &Arg) -> String {
    if !argument.get_action().takes_values() {
        return String::new();
    }
    let values = argument.get_default_values().iter();
    let values: Vec<_> = values
        .map(|value| format!("`{}`", value.to_string_lossy()))
        .collect();
    values.join(", ")
}

/// Renders the Alloy flags that have no effect.
fn write_ignored_flags(out: &mut String) {
    out.push_str(
        "\n## Ignored `alloy run` flags\n\n`corten run` and `corten validate` accept these \
         flags and log a warning, unless the value matches what Corten does anyway.\n\n| Flag | \
         Reason | Value without a warning |\n|---|---|---|\n",
    );
    for flag in cli::ignored_flags() {
        let name = match flag.name.strip_suffix('.') {
            Some(prefix) => format!("--{prefix}.*"),
            None => format!("--{}", flag.name),
        };
        let passes = flag
            .state()
            .map(|state| format!("`{state}`"))
            .unwrap_or_default();
        let _ = writeln!(out, "| `{name}` | {} | {passes} |", flag.why);
    }
}
