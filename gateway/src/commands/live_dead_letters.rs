//! `corten dead-letters`: lists, shows, replays and removes the dead letters of a running gateway.

use std::process::ExitCode;

use http_body_util::BodyExt;
use serde_json::Value;

use super::{
    CommandError,
    admin::{AdminClient, block_on},
    fail,
    offline::format_table,
    queue::{filter_query, format_cell},
    write_out,
};
use crate::cli::{LiveDeadLetterFilter, LiveDeadLettersCommand, LiveDeadLettersOptions};

/// The rows after which a new table starts, so that a long list need not fit in memory.
const TABLE_ROWS_MAX: usize = 10_000;

/// Runs a subcommand of `corten dead-letters`.
pub fn live_dead_letters(options: &LiveDeadLettersOptions) -> ExitCode {
    block_on(run_command(&options.command)).map_or_else(fail, |()| ExitCode::SUCCESS)
}

async fn run_command(command: &LiveDeadLettersCommand) -> Result<(), CommandError> {
    use LiveDeadLettersCommand::{List, Remove, Replay, Show};
    let (List(filter) | Show(filter) | Replay { filter, .. } | Remove { filter, .. }) = command;
    let admin = AdminClient::new(&filter.filter.node)?.without_timeout();
    let selection = selection_query(filter);
    if matches!(command, Replay { .. } | Remove { .. }) && selection.is_empty() {
        return Err(
            "select dead letters with --component, --signal, --tenant, --id or --all".into(),
        );
    }

    let path = format!("/api/v0/dead-letters?{selection}");
    match command {
        List(_) => print_tables(&admin, &path).await,
        Show(_) => {
            let print_letter = |letter| write_out(&format!("{letter}\n"));
            fetch_letters(&admin, &format!("{path}&body=true"), print_letter).await
        }
        Replay { yes, .. } => {
            let confirmation = if *yes { "&confirm=true" } else { "" };
            let path = format!("/api/v0/dead-letters/replay?{selection}{confirmation}");
            write_out(&format_summary("requeued", &admin.post(&path).await?))
        }
        Remove { yes: true, .. } => {
            write_out(&format_summary("deleted", &admin.delete(&path).await?))
        }
        Remove { yes: false, .. } => {
            print_tables(&admin, &path).await?;
            Err(
                "the listed dead letters would be deleted; nothing has changed, add --yes to proceed".into(),
            )
        }
    }
}

fn selection_query(filter: &LiveDeadLetterFilter) -> String {
    let ids = filter.ids.join(",");
    let ids = (!ids.is_empty()).then_some(("id", ids.as_str()));
    let more: Vec<_> = ids
        .into_iter()
        .chain(filter.all.then_some(("all", "true")))
        .collect();
    filter_query(filter.component.as_deref(), &filter.filter, &more)
}

/// Passes each letter to `visit` as it arrives. Every line of the JSON array holds whole letters.
async fn fetch_letters(
    admin: &AdminClient,
    path: &str,
    mut visit: impl FnMut(Value) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let mut body = admin.open(path).await?;
    let mut line = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| format!("failed to read the dead letters: {error}"))?;
        let data = frame.into_data().unwrap_or_default();
        for part in data.split_inclusive(|byte| *byte == b'\n') {
            line.extend_from_slice(part);
            if line.ends_with(b"\n") {
                parse_line(&line)?.into_iter().try_for_each(&mut visit)?;
                line.clear();
            }
        }
    }
    parse_line(&line)?.into_iter().try_for_each(visit)
}

fn parse_line(line: &[u8]) -> Result<Vec<Value>, String> {
    let line = String::from_utf8_lossy(line);
    let elements = line.trim_matches(['[', ']', ',', '\n']);
    serde_json::from_str(&format!("[{elements}]"))
        .map_err(|error| format!("the list of dead letters is not valid JSON: {error}"))
}

async fn print_tables(admin: &AdminClient, path: &str) -> Result<(), CommandError> {
    let mut letters = Vec::new();
    let add_letter = |letter| {
        if letters.len() == TABLE_ROWS_MAX {
            write_out(&letter_table(&letters))?;
            letters.clear();
        }
        letters.push(letter);
        Ok(())
    };
    fetch_letters(admin, path, add_letter).await?;
    write_out(&letter_table(&letters))
}

fn letter_table(letters: &[Value]) -> String {
    let header = [
        "ID",
        "REJECTED",
        "DESTINATION",
        "SIGNAL",
        "TENANT",
        "ITEMS",
        "REASON",
        "ERROR",
    ];
    let fields = [
        "id",
        "refusedAt",
        "component",
        "signal",
        "tenant",
        "items",
        "reason",
        "message",
    ];
    let row = |letter: &Value| {
        let mut cells = fields.map(|field| format_cell(&letter[field]));
        if letter["partlyStored"] == true {
            let count = |field: &str| letter[field].as_u64().unwrap_or_default();
            let note = ui::describe_partly_stored(count("items"), count("requestItems"));
            let [.., error] = &mut cells;
            *error = format!("{note}: {error}");
        }
        cells
    };
    format_table(header, letters.iter().map(row).collect())
}

fn format_summary(effect: &str, response: &Value) -> String {
    let letters = &response["letters"];
    let items = &response["items"];
    let summary = format!("dead letters {effect}: {letters} (items: {items})\n");
    match response["warning"].as_str() {
        Some(warning) => format!("{summary}warning: {warning}\n"),
        None => summary,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn partly_stored_letters_are_marked() {
        let letter = |items: u64, is_partly_stored: bool| json!({ "items": items, "requestItems": 50, "partlyStored": is_partly_stored, "message": "late" });
        let table = letter_table(&[letter(2, true), letter(50, true), letter(50, false)]);
        assert!(
            table.contains("partly stored, 2 of 50 items rejected: late"),
            "{table}"
        );
        assert!(
            table.contains("partly stored, up to 50 items rejected: late"),
            "{table}"
        );
        assert_eq!(table.matches("partly stored").count(), 2);
    }
}
