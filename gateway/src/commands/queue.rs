//! `corten queue`: lists, pauses and changes the queues of a running gateway.

use std::process::ExitCode;

use serde_json::Value;

use super::{
    CommandError,
    admin::{AdminClient, block_on, escape_control},
    fail,
    offline::format_table,
    write_out,
};
use crate::cli::{DestinationOptions, QueueChange, QueueCommand, QueueFilter, QueueOptions};

/// The query parameter that selects parked data.
const PARKED: (&str, &str) = ("parked", "true");

/// Runs a subcommand of `corten queue`.
pub fn queue(options: &QueueOptions) -> ExitCode {
    let result = match &options.command {
        QueueCommand::List {
            component,
            filter,
            parked,
            json,
        } => list_queues(component.as_deref(), filter, *parked, *json),
        QueueCommand::Pause(destination) => pause_or_resume("pause", "paused", destination),
        QueueCommand::Resume(destination) => pause_or_resume("resume", "resumed", destination),
        QueueCommand::Skip { change, records } => apply_operation(
            "skip",
            "deleted",
            change,
            Some(("records", &records.to_string())),
        ),
        QueueCommand::Drop(change) => apply_operation("drop", "deleted", change, None),
        QueueCommand::Move { change, to } => {
            apply_operation("move", &format!("moved to {to}"), change, Some(("to", to)))
        }
        QueueCommand::Retag { change, to } => apply_operation(
            "retag",
            &format!("moved to tenant {to:?}"),
            change,
            Some(("to", to)),
        ),
    };
    result.map_or_else(fail, |()| ExitCode::SUCCESS)
}

/// The query string that selects a component, signal and tenant, followed by `more`.
pub(super) fn filter_query(
    component: Option<&str>,
    filter: &QueueFilter,
    more: &[(&str, &str)],
) -> String {
    let selection = [
        ("component", component),
        ("signal", filter.signal.map(|signal| signal.as_str())),
        ("tenant", filter.tenant.as_deref()),
    ];
    let selection = selection
        .into_iter()
        .filter_map(|(name, value)| Some((name, value?)));
    let mut query = url::form_urlencoded::Serializer::new(String::new());
    query.extend_pairs(selection).extend_pairs(more).finish()
}

/// A JSON value as a table cell that cannot control the terminal.
pub(super) fn format_cell(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) if text.is_empty() => "-".to_owned(),
        Value::String(text) => escape_control(text).replace(['\n', '\t'], " "),
        other => other.to_string(),
    }
}

fn list_queues(
    component: Option<&str>,
    filter: &QueueFilter,
    parked: bool,
    json: bool,
) -> Result<(), CommandError> {
    let parked = parked.then_some(PARKED);
    let path = format!(
        "/api/v0/queues?{}",
        filter_query(component, filter, parked.as_slice())
    );
    let response = block_on(AdminClient::new(&filter.node)?.get(&path))?;
    if json {
        write_out(&format!("{response}\n"))
    } else {
        write_out(&queue_table(&response))
    }
}

fn pause_or_resume(
    route: &str,
    done: &str,
    destination: &DestinationOptions,
) -> Result<(), CommandError> {
    let mut query = url::form_urlencoded::Serializer::new(String::new());
    let query = query
        .append_pair("component", &destination.component)
        .finish();
    let path = format!("/api/v0/queues/{route}?{query}");
    let response = block_on(AdminClient::new(&destination.node)?.post(&path))?;
    write_out(&format!("{done}: {}\n", format_cell(&response[done])))
}

fn apply_operation(
    route: &str,
    effect: &str,
    change: &QueueChange,
    argument: Option<(&str, &str)>,
) -> Result<(), CommandError> {
    let confirm = change.yes.then_some(("confirm", "true"));
    let more: Vec<_> = argument
        .into_iter()
        .chain(confirm)
        .chain(change.parked.then_some(PARKED))
        .collect();
    let query = filter_query(Some(&change.component), &change.filter, &more);

    let admin = AdminClient::new(&change.filter.node)?.without_timeout();
    let response = block_on(admin.post(&format!("/api/v0/queues/{route}?{query}")))?;
    let items: u64 = queues_in(&response)
        .filter_map(|queue| queue["items"].as_u64())
        .sum();

    write_out(&queue_table(&response))?;
    if change.yes {
        write_out(&format!("items {effect}: {items}\n"))
    } else {
        Err(format!(
            "items that would be {effect}: {items}; nothing has changed, add --yes to proceed"
        )
        .into())
    }
}

fn queues_in(response: &Value) -> impl Iterator<Item = &Value> {
    response["queues"].as_array().into_iter().flatten()
}

fn queue_table(response: &Value) -> String {
    let header = [
        "DESTINATION",
        "SIGNAL",
        "TENANT",
        "RECORDS",
        "ITEMS",
        "BYTES",
        "OLDEST",
    ];
    let row = |queue: &Value| header.map(|column| format_cell(&queue[column.to_lowercase()]));
    format_table(header, queues_in(response).map(row).collect())
}
