//! `corten status`: shows the state of a running gateway.

use std::{fmt::Write as _, process::ExitCode};

use serde_json::Value;
use ui::units;

use super::{
    admin::{AdminClient, block_on, escape_control},
    fail, write_out,
};
use crate::cli::GatewayStatusOptions;

/// Names are not shortened below this width, even if the table then overflows.
const NAME_WIDTH_MIN: usize = 12;

/// The most sources that are listed without `--json`.
const SOURCES_MAX: usize = 30;

/// The API's state for problems that need operator action.
const UNHEALTHY: &str = "unhealthy";

/// Returns the API path for the status of the cluster or of one node.
pub(super) fn status_path(cluster: bool) -> &'static str {
    if cluster {
        "/api/v0/status?cluster=true"
    } else {
        "/api/v0/status"
    }
}

/// Prints the status once. Exits 1 if the gateway is unhealthy.
pub fn status(options: &GatewayStatusOptions) -> ExitCode {
    let response = match block_on(async {
        AdminClient::new(&options.status.node)?
            .get(status_path(options.cluster))
            .await
    }) {
        Ok(response) => response,
        Err(reason) => return fail(reason),
    };
    let text = if options.status.json {
        format!("{response:#}\n")
    } else {
        format_status(&response, usize::MAX) + &format_sources(&response)
    };
    match write_out(&text) {
        Err(reason) => fail(reason),
        Ok(()) if response["state"] == UNHEALTHY => ExitCode::FAILURE,
        Ok(()) => ExitCode::SUCCESS,
    }
}

/// Formats the status response, with problems first and tables fitted to `columns`.
pub(super) fn format_status(status: &Value, columns: usize) -> String {
    let mut text = format!("{}\n", json_string(&status["summary"]));
    text.push_str(&scope_line(status));
    let whole = if status["cluster"] == true {
        "cluster"
    } else {
        "this node"
    };
    for problem in json_array(&status["problems"]) {
        let component = problem["component"].as_str().unwrap_or(whole);
        let state = json_string(&problem["state"]);
        let message = json_string(&problem["message"]);
        let state = if problem["targetDown"] == true {
            "target down"
        } else if problem["behind"] == true {
            "behind"
        } else if problem["parked"] == true {
            "parked data"
        } else if problem["refused"] == true {
            "refusing"
        } else {
            &state
        };
        let _ = writeln!(text, "  {state}: {}: {message}", escape_control(component));
    }

    for warning in json_array(&status["warnings"]) {
        let component = escape_control(warning["component"].as_str().unwrap_or(whole));
        let message = json_string(&warning["message"]);
        let _ = writeln!(text, "  warning: {component}: {message}");
    }

    text.extend(
        [signals_table, destinations_table, queues_table].map(|table| table(status, columns)),
    );
    let disk = &status["disk"];
    let _ = write!(
        text,
        "\n{} queued on disk",
        units::bytes(json_number(&disk["queuedBytes"]))
    );
    if let Some(free) = disk["freeBytes"].as_u64() {
        let _ = write!(text, ", {} free", units::bytes(free));
    }
    if let Some(seconds) = disk["lastsSeconds"].as_u64() {
        let _ = write!(
            text,
            ": enough for an outage of {}",
            format_duration(seconds)
        );
    }
    if let Some(limit) = disk["limitedBy"].as_str() {
        let _ = write!(text, ", limited by {}", escape_control(limit));
    }
    text.push('\n');

    let letters = json_number(&status["deadLetters"]);
    if letters > 0 {
        let _ = writeln!(
            text,
            "dead letters (items rejected by destinations): {letters}"
        );
        text.push_str(
            "  A partly stored request counts in full unless the backend gave a number.\n",
        );
    }
    text
}

fn component_line(entry: &Value) -> String {
    format!(
        "{}: {}",
        json_string(&entry["component"]),
        json_string(&entry["message"])
    )
}

/// Lists what each source is reading, which reveals a wrong address or filter that causes no error.
fn format_sources(status: &Value) -> String {
    let mut lines: Vec<String> = json_array(&status["sources"]).map(component_line).collect();
    if lines.is_empty() {
        return String::new();
    }
    if lines.len() > SOURCES_MAX {
        let others = lines.split_off(SOURCES_MAX).len();
        lines.push(format!("and {others} more; pass --json for all"));
    }
    format!("\nSources on this node:\n  {}\n", lines.join("\n  "))
}

/// Returns a line that names the members that the figures cover, or nothing without a cluster.
fn scope_line(status: &Value) -> String {
    let unreachable: Vec<_> = json_array(&status["unreachable"])
        .map(json_string)
        .collect();
    match json_number(&status["members"]["all"]) {
        0 | 1 => String::new(),
        all if status["cluster"] != true => {
            format!("Showing 1 of {all} nodes; pass --cluster for the totals.\n")
        }
        all if unreachable.is_empty() => format!("Showing the totals of {all} nodes.\n"),
        _ => format!("Showing totals without {}.\n", unreachable.join(", ")),
    }
}

fn signals_table(status: &Value, columns: usize) -> String {
    let rows = json_array(&status["signals"]).map(|signal| {
        let rate = |name: &str| units::short(signal[name].as_f64().unwrap_or_default());
        [
            json_string(&signal["signal"]),
            rate("received"),
            rate("delivered"),
            rate("refused"),
            rate("dropped"),
            rate("queued"),
        ]
    });
    let header = [
        "SIGNAL",
        "IN/S",
        "OUT/S",
        "REFUSED/S",
        "DROPPED/S",
        "QUEUED",
    ];
    format_table(header, rows.collect(), columns)
}

fn destinations_table(status: &Value, columns: usize) -> String {
    let sum = |reasons: &Value| -> u64 {
        let reasons = reasons.as_object().into_iter().flatten();
        reasons.map(|(_, items)| json_number(items)).sum()
    };
    let rows = json_array(&status["destinations"]).map(|totals| {
        [
            json_string(&totals["destination"]),
            json_string(&totals["signal"]),
            json_number(&totals["accepted"]).to_string(),
            json_number(&totals["delivered"]).to_string(),
            json_number(&totals["queued"]).to_string(),
            sum(&totals["deadLettered"]).to_string(),
            sum(&totals["dropped"]).to_string(),
        ]
    });
    let header = [
        "DESTINATION",
        "SIGNAL",
        "ACCEPTED",
        "DELIVERED",
        "QUEUED",
        "DEAD-LETTERED",
        "DROPPED",
    ];
    format_table(header, rows.collect(), columns)
}

/// Formats each queue's delivery rate and backlog.
fn queues_table(status: &Value, columns: usize) -> String {
    let rows = json_array(&status["queues"]).map(|queue| {
        let rate = |name: &str| queue[name].as_f64().unwrap_or_default();
        [
            json_string(&queue["destination"]),
            json_string(&queue["signal"]),
            units::short(rate("itemsPerSecond")),
            units::bytes(rate("bytesPerSecond") as u64),
            units::short(json_number(&queue["items"]) as f64),
            units::bytes(json_number(&queue["bytes"])),
            queue["oldestSeconds"]
                .as_u64()
                .map_or_else(|| "-".to_owned(), format_age),
            queue_state(queue),
        ]
    });
    let header = [
        "QUEUE", "SIGNAL", "ITEMS/S", "BYTES/S", "ITEMS", "SIZE", "OLDEST", "STATE",
    ];
    format_table(header, rows.collect(), columns)
}

/// Names every state that stops a queue, because the members in a sum can differ.
fn queue_state(queue: &Value) -> String {
    let names = |field: &str| Vec::from_iter(json_array(&queue[field]).map(json_string)).join(", ");
    let failure = &queue["setback"];
    let mut states = Vec::new();
    if queue["noConsumer"] == true {
        states.push("no consumer".to_owned());
    }
    if queue["behind"] == true {
        states.push("behind".to_owned());
    }
    if failure.is_object() {
        states.push(format!(
            "retrying in {} s",
            json_number(&failure["retryInSeconds"])
        ));
    }
    if queue["pausedOn"][0].is_string() {
        states.push(format!("paused on {}", names("pausedOn")));
    } else if queue["paused"] == true {
        states.push("paused".to_owned());
    }

    if !states.is_empty() {
        states.join("; ")
    } else if queue["waitingFor"][0].is_string() {
        format!("waiting for {}", names("waitingFor"))
    } else if let parked @ 1.. = json_number(&queue["parkedItems"]) {
        format!("{} parked", units::short(parked as f64))
    } else {
        "delivering".to_owned()
    }
}

/// Formats a table, or nothing if there are no rows. To fit into `columns`, names in the first
/// column lose their beginning, which is the component type and the least specific part.
fn format_table<const N: usize>(
    header: [&str; N],
    mut rows: Vec<[String; N]>,
    columns: usize,
) -> String {
    if rows.is_empty() {
        return String::new();
    }

    rows.insert(0, header.map(ToOwned::to_owned));
    let widths: [usize; N] = std::array::from_fn(|column| {
        let cells = rows.iter().map(|row| row[column].chars().count());
        cells.max().unwrap_or_default()
    });
    let rest: usize = widths[1..].iter().sum();
    let gap = if widths[0] + rest + 2 * (N - 1) <= columns {
        "  "
    } else {
        " "
    };
    let available = columns.saturating_sub(rest + gap.len() * (N - 1));
    let name_width = widths[0].min(available.max(NAME_WIDTH_MIN));

    let mut text = String::from("\n");
    for row in rows {
        let mut line = match row[0].chars().count().saturating_sub(name_width) {
            0 => format!("{:name_width$}", row[0]),
            excess => format!("…{}", row[0].chars().skip(excess + 1).collect::<String>()),
        };
        for ((cell, title), width) in row.iter().zip(header).zip(widths).skip(1) {
            let _ = match title {
                "SIGNAL" | "STATE" => write!(line, "{gap}{cell:width$}"),
                _ => write!(line, "{gap}{cell:>width$}"),
            };
        }
        let _ = writeln!(text, "{}", line.trim_end());
    }
    text
}

fn json_array(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn json_string(value: &Value) -> String {
    escape_control(value.as_str().unwrap_or_default())
}

fn json_number(value: &Value) -> u64 {
    value.as_u64().unwrap_or_default()
}

/// `40 s`, `5 min`, `35 h`
fn format_age(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        _ => format!("{} h", seconds / 3600),
    }
}

/// `40 minutes`, `35 hours`, `12 days`
fn format_duration(seconds: u64) -> String {
    let (number, unit) = match seconds {
        0..120 => (seconds, "seconds"),
        120..7200 => (seconds / 60, "minutes"),
        7200..172_800 => (seconds / 3600, "hours"),
        _ => (seconds / 86_400, "days"),
    };
    format!("{number} {unit}")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn all_columns_fit_an_80_column_terminal() {
        let name = "otelcol.exporter.otlphttp.production_traces";
        let status = json!({
            "destinations": [{ "destination": name, "signal": "metrics", "dropped": { "a": 9 } }],
            "queues": [{ "destination": name, "signal": "metrics", "setback": { "retryInSeconds": 30 } }],
        });
        let text = format_status(&status, 80);
        assert!(
            text.lines().all(|line| line.chars().count() <= 80),
            "{text}"
        );
        assert_eq!(text.matches("production_traces").count(), 2, "{text}");
        assert!(text.contains("retrying in 30 s"), "{text}");
        assert_eq!(format_status(&status, usize::MAX).matches(name).count(), 2);
    }

    #[test]
    fn parked_data_and_partly_stored_requests_are_named() {
        let status = json!({
            "problems": [{ "state": "retrying", "parked": true, "component": "a", "message": "m" }],
            "queues": [{ "destination": "a", "signal": "logs", "items": 9, "parkedItems": 7 }],
            "deadLetters": 500,
        });
        let text = format_status(&status, 80);
        assert!(text.contains("  parked data: a: m\n"), "{text}");
        assert!(text.contains(" 7 parked\n"), "{text}");
        assert!(
            text.contains("A partly stored request counts in full"),
            "{text}"
        );
    }

    #[test]
    fn problems_come_first_and_totals_add_up() {
        let text = format_status(
            &json!({
                "state": "retrying",
                "summary": "A destination is failing; its data is queued on disk.",
                "problems": [{ "state": "retrying", "component": "loki.write.a", "message": "503\u{1b}[2J" }],
                "signals": [{ "signal": "logs", "received": 1200.0, "delivered": 0.0, "queued": 7.0 }],
                "destinations": [{
                    "destination": "loki.write.a", "signal": "logs", "accepted": 20, "delivered": 10, "queued": 7,
                    "deadLettered": { "invalid": 1, "too_large": 1 }, "dropped": { "gave_up": 1 },
                }],
                "queues": [{
                    "destination": "loki.write.a", "signal": "logs", "items": 7, "bytes": 2048, "itemsPerSecond": 12.5,
                    "bytesPerSecond": 3072.0, "oldestSeconds": 300, "paused": false, "setback": { "retryInSeconds": 4 },
                }],
                "disk": { "queuedBytes": 2048, "freeBytes": 1_073_741_824u64, "lastsSeconds": 90_000 },
                "deadLetters": 2,
            }),
            usize::MAX,
        );

        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[1], "  retrying: loki.write.a: 503\\u{1b}[2J");
        let rates: Vec<&str> = lines[4].split_whitespace().collect();
        assert_eq!(rates, ["logs", "1.2k", "0", "0", "0", "7"]);
        let account: Vec<&str> = lines[7].split_whitespace().collect();
        assert_eq!(account, ["loki.write.a", "logs", "20", "10", "7", "2", "1"]);
        let queue: Vec<&str> = lines[10].split_whitespace().collect();
        let expected = "loki.write.a logs 12 3 KiB 7 2 KiB 5 min retrying in 4 s";
        assert_eq!(queue.join(" "), expected);
        assert!(text.contains("an outage of 25 hours"), "{text}");
        assert!(format_status(&json!({ "summary": "Healthy." }), 80).starts_with("Healthy.\n"));
    }
}
