//! `corten status` and `corten top`: show the state of a running gateway.

use std::{
    fmt::Write as _,
    io::{self, IsTerminal},
    process::ExitCode,
};

use rustix::termios::tcgetwinsize;
use serde_json::Value;
use ui::units;

use super::{
    admin::{Admin, plain, wait},
    fail, write_out, write_streaming,
};
use crate::cli::{StatusOptions, TopOptions};

const PATH: &str = "/api/v0/status";

/// Moves the cursor to the top left and clears the screen.
const CLEAR: &str = "\x1b[H\x1b[J";

/// The API's state for problems that need operator action.
const UNHEALTHY: &str = "unhealthy";

/// Prints the status once. Exits 1 if the gateway is unhealthy.
pub fn status(options: &StatusOptions) -> ExitCode {
    let answer = match wait(Admin::at(&options.node.server).get(PATH)) {
        Ok(answer) => answer,
        Err(reason) => return fail(reason),
    };
    let text = match options.json {
        true => format!("{answer:#}\n"),
        false => describe(&answer),
    };
    match write_out(&text) {
        Err(reason) => fail(reason),
        Ok(()) if answer["state"] == UNHEALTHY => ExitCode::FAILURE,
        Ok(()) => ExitCode::SUCCESS,
    }
}

/// Refreshes the status periodically until interrupted.
pub fn top(options: &TopOptions) -> ExitCode {
    let is_screen = io::stdout().is_terminal();
    let admin = Admin::at(&options.node.server);
    let shown = wait(async {
        loop {
            // Keep polling on a terminal, because the node may be restarting.
            let text = match admin.get(PATH).await {
                Ok(answer) => describe(&answer),
                Err(reason) if is_screen => format!("{reason}\n"),
                Err(reason) => return Err(reason),
            };
            let text = match is_screen {
                true => format!("{CLEAR}{}", on_screen(&text)),
                false => format!("{text}\n"),
            };
            if !write_streaming(&text)? {
                return Ok(());
            }
            tokio::time::sleep(options.interval).await;
        }
    });
    shown.map_or_else(fail, |()| ExitCode::SUCCESS)
}

/// Crops the text to the terminal, so that the problems at the top do not scroll away.
fn on_screen(text: &str) -> String {
    match tcgetwinsize(io::stdout()) {
        Ok(size) if size.ws_row > 1 && size.ws_col > 1 => {
            fitted(text, size.ws_row.into(), size.ws_col.into())
        }
        _ => text.to_owned(),
    }
}

/// Crops the text to `rows` and `columns`, leaving the last row for the cursor.
fn fitted(text: &str, rows: usize, columns: usize) -> String {
    let cut = |line: &str| match line.chars().count() > columns {
        true => line.chars().take(columns - 1).chain(['…']).collect(),
        false => line.to_owned(),
    };
    let lines: Vec<&str> = text.lines().collect();
    let (shown, rest) = match lines.len() < rows {
        true => (&lines[..], 0),
        false => (&lines[..rows - 2], lines.len() + 2 - rows),
    };
    let mut fitted: Vec<String> = shown.iter().map(|line| cut(line)).collect();
    if rest > 0 {
        fitted.push(cut(&format!("{rest} more lines: see `corten status`")));
    }
    fitted.join("\n") + "\n"
}

/// Formats the status response, with problems first.
fn describe(status: &Value) -> String {
    let mut text = format!("{}\n", word(&status["summary"]));
    for problem in list(&status["problems"]) {
        let component = problem["component"].as_str().unwrap_or("this node");
        let (state, message) = (word(&problem["state"]), word(&problem["message"]));
        let _ = writeln!(text, "  {state}: {}: {message}", plain(component));
    }
    signals(status, &mut text);
    destinations(status, &mut text);
    queues(status, &mut text);
    let disk = &status["disk"];
    let _ = write!(
        text,
        "\n{} queued on disk",
        units::bytes(number(&disk["queuedBytes"]))
    );
    if let Some(free) = disk["freeBytes"].as_u64() {
        let _ = write!(text, ", {} free", units::bytes(free));
    }
    if let Some(lasts) = disk["lastsSeconds"].as_u64() {
        let _ = write!(text, ": enough for an outage of {}", time(lasts));
    }
    text.push('\n');
    let letters = number(&status["deadLetters"]);
    if letters > 0 {
        let _ = writeln!(
            text,
            "dead letters (items rejected by destinations): {letters}"
        );
    }
    text
}

fn signals(status: &Value, text: &mut String) {
    const NAMES: [&str; 5] = ["received", "delivered", "refused", "dropped", "queued"];
    if list(&status["signals"]).next().is_none() {
        return;
    }
    let _ = writeln!(
        text,
        "\n{:9} {:>10} {:>10} {:>10} {:>10} {:>10}",
        "SIGNAL", "IN/S", "OUT/S", "REFUSED/S", "DROPPED/S", "QUEUED"
    );
    for signal in list(&status["signals"]) {
        let _ = write!(text, "{:9}", word(&signal["signal"]));
        for name in NAMES {
            let _ = write!(
                text,
                " {:>10}",
                units::short(signal[name].as_f64().unwrap_or_default())
            );
        }
        text.push('\n');
    }
}

fn destinations(status: &Value, text: &mut String) {
    let accounts: Vec<&Value> = list(&status["destinations"]).collect();
    let names = accounts.iter().map(|account| word(&account["destination"]));
    let Some(width) = names.map(|name| name.chars().count()).max() else {
        return;
    };
    let width = width.max("DESTINATION".len());
    let _ = writeln!(
        text,
        "\n{:width$} {:9} {:>12} {:>12} {:>12} {:>13} {:>12}",
        "DESTINATION", "SIGNAL", "ACCEPTED", "DELIVERED", "QUEUED", "DEAD-LETTERED", "DROPPED"
    );
    for account in accounts {
        let sum = |reasons: &Value| -> u64 {
            let reasons = reasons.as_object().into_iter().flatten();
            reasons.map(|(_, items)| number(items)).sum()
        };
        let _ = writeln!(
            text,
            "{:width$} {:9} {:>12} {:>12} {:>12} {:>13} {:>12}",
            word(&account["destination"]),
            word(&account["signal"]),
            number(&account["accepted"]),
            number(&account["delivered"]),
            number(&account["queued"]),
            sum(&account["deadLettered"]),
            sum(&account["dropped"]),
        );
    }
}

/// Writes each queue's delivery rate and backlog.
fn queues(status: &Value, text: &mut String) {
    let queues: Vec<&Value> = list(&status["queues"]).collect();
    let names = queues.iter().map(|queue| word(&queue["destination"]));
    let Some(width) = names.map(|name| name.chars().count()).max() else {
        return;
    };
    let width = width.max("QUEUE".len());
    let _ = writeln!(
        text,
        "\n{:width$} {:9} {:>10} {:>12} {:>10} {:>10} {:>10}  STATE",
        "QUEUE", "SIGNAL", "ITEMS/S", "BYTES/S", "ITEMS", "SIZE", "OLDEST"
    );
    for queue in queues {
        let rate = |name: &str| queue[name].as_f64().unwrap_or_default();
        let oldest = queue["oldestSeconds"].as_u64();
        let setback = &queue["setback"];
        let state = match (queue["paused"].as_bool(), setback.is_object()) {
            (Some(true), _) => "paused".to_owned(),
            (_, true) => format!("retrying in {} s", number(&setback["retryInSeconds"])),
            (_, false) => "delivering".to_owned(),
        };
        let _ = writeln!(
            text,
            "{:width$} {:9} {:>10} {:>12} {:>10} {:>10} {:>10}  {state}",
            word(&queue["destination"]),
            word(&queue["signal"]),
            units::short(rate("itemsPerSecond")),
            units::bytes(rate("bytesPerSecond") as u64),
            units::short(number(&queue["items"]) as f64),
            units::bytes(number(&queue["bytes"])),
            oldest.map_or_else(|| "-".to_owned(), age),
        );
    }
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn word(value: &Value) -> String {
    plain(value.as_str().unwrap_or_default())
}

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or_default()
}

/// `40 s`, `5 min`, `35 h`
fn age(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        _ => format!("{} h", seconds / 3600),
    }
}

/// `40 minutes`, `35 hours`, `12 days`
fn time(seconds: u64) -> String {
    let (number, unit) = match seconds {
        0..7200 => (seconds / 60, "minutes"),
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
    fn small_screen_keeps_first_lines() {
        let text = "All is well, and nothing is lost.\n\nSIGNAL\nlogs\n";
        assert_eq!(fitted(text, 5, 80), text);
        assert_eq!(fitted(text, 4, 12), "All is well…\n\n2 more line…\n");
        assert_eq!(fitted(text, 2, 2), "4…\n");
    }

    #[test]
    fn problems_come_first_and_totals_add_up() {
        let text = describe(&json!({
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
        }));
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
        assert!(describe(&json!({ "summary": "All is well." })).starts_with("All is well.\n"));
    }
}
