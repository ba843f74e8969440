//! The units of systemd, as `systemctl` tells them.

use std::collections::BTreeMap;

use super::{Fault, Unix, output, wait_for};
use crate::{
    files::{count, number},
    page::Page,
};

const STATES: [&str; 5] = ["active", "activating", "deactivating", "inactive", "failed"];

/// What is asked of each unit.
const PROPERTIES: &str = "Id,ActiveState,Type,NRestarts,ActiveEnterTimestamp,TasksCurrent,TasksMax,\
                          NAccepted,NConnections,NRefused,LastTriggerUSec";

pub(super) fn systemd(unix: &Unix, page: &mut Page) -> Result<(), Fault> {
    let state = ask(&["is-system-running"])?;
    let is_running = f64::from(u8::from(state.trim() == "running"));
    page.gauge(
        "node_systemd_system_running",
        "Whether the system is up, with no unit that failed.",
        &[],
        is_running,
    );
    let version = ask(&["--version"])?;
    let text = version
        .lines()
        .next()
        .unwrap_or_default()
        .trim_start_matches("systemd ");
    if let Some(value) = text.split(' ').next().and_then(number) {
        page.gauge(
            "node_systemd_version",
            "The version of systemd.",
            &[("version", text)],
            value,
        );
    }
    let units = ask(&[
        "show",
        "--all",
        "--timestamp=unix",
        "--property",
        PROPERTIES,
        "*",
    ])?;
    let mut sums: BTreeMap<&str, u64> = STATES.iter().map(|state| (*state, 0)).collect();
    for unit in units.split("\n\n") {
        let fields: BTreeMap<&str, &str> = unit
            .lines()
            .filter_map(|line| line.split_once('='))
            .collect();
        let get = |key: &str| fields.get(key).copied().unwrap_or_default();
        let (name, state) = (get("Id"), get("ActiveState"));
        if name.is_empty() {
            continue;
        }
        *sums.entry(state).or_default() += 1;
        if unix.options.units.takes(name) {
            show(unix, page, name, state, get);
        }
    }
    for (state, units) in sums {
        page.gauge(
            "node_systemd_units",
            "Units in each state.",
            &[("state", state)],
            count(units),
        );
    }
    Ok(())
}

fn show<'a>(unix: &Unix, page: &mut Page, name: &str, state: &str, get: impl Fn(&str) -> &'a str) {
    let options = &unix.options;
    for possible in STATES {
        let is_it = f64::from(u8::from(state == possible));
        let labels = [("name", name), ("state", possible), ("type", get("Type"))];
        page.gauge(
            "node_systemd_unit_state",
            "The state of a unit.",
            &labels,
            is_it,
        );
    }
    let labels = [("name", name)];
    let value = |key: &str| number(get(key).trim_start_matches('@'));
    if name.ends_with(".service") {
        if options.unit_restarts
            && let Some(restarts) = value("NRestarts")
        {
            let help = "How often a service was started again.";
            page.counter(
                "node_systemd_service_restart_total",
                help,
                &labels,
                restarts,
            );
        }
        // Numbers above all others stand for "none" and "no bound".
        let tasks = |key| value(key).filter(|tasks| *tasks < 1e18);
        if options.unit_tasks {
            if let Some(tasks) = tasks("TasksCurrent") {
                page.gauge(
                    "node_systemd_unit_tasks_current",
                    "Tasks of a unit.",
                    &labels,
                    tasks,
                );
            }
            if let Some(tasks) = tasks("TasksMax") {
                page.gauge(
                    "node_systemd_unit_tasks_max",
                    "Tasks that a unit may have.",
                    &labels,
                    tasks,
                );
            }
        }
    }
    if options.unit_start_times {
        let since = if state == "active" {
            value("ActiveEnterTimestamp")
        } else {
            Some(0.0)
        };
        let help = "When a unit became active, in seconds since 1970.";
        page.gauge(
            "node_systemd_unit_start_time_seconds",
            help,
            &labels,
            since.unwrap_or_default(),
        );
    }
    if name.ends_with(".socket") {
        for (key, metric, is_counter) in [
            (
                "NAccepted",
                "node_systemd_socket_accepted_connections_total",
                true,
            ),
            (
                "NConnections",
                "node_systemd_socket_current_connections",
                false,
            ),
            (
                "NRefused",
                "node_systemd_socket_refused_connections_total",
                true,
            ),
        ] {
            let help = "Connections of a socket.";
            match (value(key), is_counter) {
                (Some(value), true) => page.counter(metric, help, &labels, value),
                (Some(value), false) => page.gauge(metric, help, &labels, value),
                (None, _) => {}
            }
        }
    }
    if name.ends_with(".timer")
        && let Some(last) = value("LastTriggerUSec")
    {
        let help = "When a timer went off, in seconds since 1970.";
        page.gauge(
            "node_systemd_timer_last_trigger_seconds",
            help,
            &labels,
            last,
        );
    }
}

fn ask(arguments: &[&str]) -> Result<String, Fault> {
    let output = wait_for(output("systemctl", arguments))?;
    // `is-system-running` fails when something else does, and says so all the same.
    if output.stdout.is_empty() {
        let why = String::from_utf8_lossy(&output.stderr);
        return Err(Fault::Failed(format!("systemctl: {}", why.trim())));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
