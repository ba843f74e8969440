//! `corten dead-letters`: lists, shows, replays and removes the dead letters of a running gateway.

use std::process::ExitCode;

use serde_json::Value;

use super::{
    admin::{AdminClient, wait},
    fail,
    offline::table,
    queue::{cell, query},
    write_out,
};
use crate::cli::{LiveDeadLetterFilter, LiveDeadLettersCommand, LiveDeadLettersOptions};

/// Runs a subcommand of `corten dead-letters`.
pub fn live_dead_letters(options: &LiveDeadLettersOptions) -> ExitCode {
    wait(run(&options.command)).map_or_else(fail, |()| ExitCode::SUCCESS)
}

async fn run(command: &LiveDeadLettersCommand) -> Result<(), super::CommandError> {
    use LiveDeadLettersCommand::{List, Remove, Replay, Show};
    let (List(filter) | Show(filter) | Replay(filter) | Remove { filter, .. }) = command;
    let admin = AdminClient::at(&filter.filter.node.server).without_timeout();
    let selection = selection(filter);
    if matches!(command, Replay(_) | Remove { .. }) && selection.is_empty() {
        return Err(
            "select dead letters with --component, --signal, --tenant, --id or --all".into(),
        );
    }
    let path = format!("/api/v0/dead-letters?{selection}");
    match command {
        List(_) => write_out(&letter_table(&admin.get(&path).await?)),
        Show(_) => {
            let response = admin.get(&format!("{path}&body=true")).await?;
            letters(&response).try_for_each(|letter| write_out(&format!("{letter}\n")))
        }
        Replay(_) => {
            let path = format!("/api/v0/dead-letters/replay?{selection}");
            write_out(&summary("requeued", &admin.post(&path).await?))
        }
        Remove { yes: true, .. } => write_out(&summary("deleted", &admin.delete(&path).await?)),
        Remove { yes: false, .. } => {
            write_out(&letter_table(&admin.get(&path).await?))?;
            Err(
                "the listed dead letters would be deleted; nothing has changed, add --yes to proceed".into(),
            )
        }
    }
}

fn selection(filter: &LiveDeadLetterFilter) -> String {
    let ids = filter.ids.join(",");
    let ids = (!ids.is_empty()).then_some(("id", ids.as_str()));
    let more: Vec<_> = ids
        .into_iter()
        .chain(filter.all.then_some(("all", "true")))
        .collect();
    query(filter.component.as_deref(), &filter.filter, &more)
}

fn letters(response: &Value) -> impl Iterator<Item = &Value> {
    response.as_array().into_iter().flatten()
}

fn letter_table(response: &Value) -> String {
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
    let row = |letter: &Value| fields.map(|field| cell(&letter[field]));
    table(header, letters(response).map(row).collect())
}

fn summary(effect: &str, response: &Value) -> String {
    let (letters, items) = (&response["letters"], &response["items"]);
    let summary = format!("dead letters {effect}: {letters} (items: {items})\n");
    match response["warning"].as_str() {
        Some(warning) => format!("{summary}warning: {warning}\n"),
        None => summary,
    }
}
