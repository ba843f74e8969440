//! `corten fleet`: lists the edges of a gateway, and waits for the verdict of canaries.

mod wait;

use std::{
    io::{self, Write},
    process::ExitCode,
    time::Duration,
};

use config::fleet::{EdgeStatus, FleetListing};
use http_body_util::BodyExt;

use super::{
    CommandError,
    admin::{AdminClient, block_on},
    fail,
    offline::format_table,
    queue::format_cell,
    write_out,
};
use crate::cli::{FleetCommand, FleetOptions, StatusOptions};

/// Timeout for the body of a listing, which has several megabytes for a large fleet.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs a subcommand of `corten fleet`.
pub fn fleet(options: &FleetOptions) -> ExitCode {
    let result = match &options.command {
        FleetCommand::Status { group, status } => print_status(group.as_deref(), status),
        FleetCommand::Wait(options) => block_on(wait::wait(options)),
    };
    result.unwrap_or_else(fail)
}

async fn fetch_listings(
    admin: &AdminClient,
    group: Option<&str>,
) -> Result<Vec<FleetListing>, CommandError> {
    let query = url::form_urlencoded::Serializer::new(String::new())
        .extend_pairs(group.map(|group| ("group", group)))
        .finish();
    let body = admin.open(&format!("/api/v0/fleet?{query}")).await?;
    let body = tokio::time::timeout(BODY_TIMEOUT, body.collect())
        .await
        .map_err(|_| "timed out reading the list of edges")?
        .map_err(|error| format!("failed to read the list of edges: {error}"))?;
    let listings: Vec<FleetListing> = serde_json::from_slice(&body.to_bytes())
        .map_err(|error| format!("the response is not a list of edges: {error}"))?;
    match group {
        _ if !listings.is_empty() => Ok(listings),
        Some(group) => Err(format!("no fleet.server component has the group {group:?}").into()),
        None => Err("the node has no fleet.server component; set --server to a gateway".into()),
    }
}

fn print_status(group: Option<&str>, options: &StatusOptions) -> Result<ExitCode, CommandError> {
    let listings = block_on(fetch_listings(&AdminClient::new(&options.node)?, group))?;
    if options.json {
        write_out(&format!("{}\n", serde_json::to_string(&listings)?))?;
    } else {
        let header = [
            "EDGE", "GROUP", "VERSION", "REVISION", "CONTACT", "QUEUED", "LOGIN", "STATUS",
        ];
        let mut edges = Vec::from_iter(listings.iter().flat_map(|listing| &listing.edges));
        edges.sort_by_cached_key(|edge| edge.display_order());
        write_out(&format_table(
            header,
            edges.into_iter().map(to_row).collect(),
        ))?;

        let counts = listings.iter().flat_map(FleetListing::count_revisions);
        let rows = Vec::from_iter(counts.map(|count| {
            [
                count.group,
                count.revision,
                count.edges.to_string(),
                count.states,
            ]
            .map(to_cell)
        }));
        if !rows.is_empty() {
            let table = format_table(["GROUP", "REVISION", "EDGES", "STATES"], rows);
            write_out(&format!("\n{table}"))?;
        }
    }
    for warning in listings.iter().filter_map(FleetListing::warning) {
        writeln!(io::stderr(), "warning: {warning}")?;
    }
    Ok(ExitCode::SUCCESS)
}

fn to_row(edge: &EdgeStatus) -> [String; 8] {
    let age = syntax::format_duration(Duration::from_secs(edge.last_contact_seconds));
    let role = if edge.is_canary { " (canary)" } else { "" };
    let cells = [
        edge.id.clone(),
        format!("{}{role}", edge.group),
        edge.full_version(),
        edge.running_revision.clone(),
        format!("{age} ago"),
        edge.queued_items
            .map(|items| items.to_string())
            .unwrap_or_default(),
        edge.login.clone(),
        edge.describe(),
    ];
    cells.map(to_cell)
}

fn to_cell(text: String) -> String {
    format_cell(&serde_json::Value::String(text))
}
