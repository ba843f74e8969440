//! Collects the state of systemd and its units over D-Bus.

use std::collections::BTreeMap;

use futures::{StreamExt, TryStreamExt, stream};
use zbus::{OwnedObjectPath, OwnedVariant};

use super::{CollectError, UnixCollector, UnixOptions, block_on, dbus::BusClient};
use crate::{
    files::{count, parse_number},
    page::ExpositionWriter,
};

const SERVICE: &str = "org.freedesktop.systemd1";
const MANAGER_PATH: &str = "/org/freedesktop/systemd1";
const MANAGER: &str = "org.freedesktop.systemd1.Manager";

const STATES: [&str; 5] = ["active", "activating", "deactivating", "inactive", "failed"];

/// Well below the default limit of 128 pending replies per connection on the system bus.
const CONCURRENT_UNITS: usize = 16;

/// An entry of `ListUnits`: name, description, load state, active state, sub-state, followed unit,
/// object path, and the ID, type and path of its job.
type ListedUnit = (
    String,
    String,
    String,
    String,
    String,
    String,
    OwnedObjectPath,
    u32,
    String,
    OwnedObjectPath,
);

/// A numeric property of a unit, and the metric that it becomes.
struct UnitMetric {
    /// The last part of the D-Bus interface name. `SystemdUnit` applies to all unit types.
    interface: &'static str,
    property: &'static str,
    is_enabled: fn(&UnixOptions) -> bool,
    name: &'static str,
    help: &'static str,
}

const START_TIME: &str = "ActiveEnterTimestamp";

const UNIT_METRICS: &[UnitMetric] = &[
    UnitMetric {
        interface: "Unit",
        property: START_TIME,
        is_enabled: |options| options.unit_start_times,
        name: "node_systemd_unit_start_time_seconds",
        help: "Unix time at which the unit became active, or 0 if it is not active.",
    },
    UnitMetric {
        interface: "Service",
        property: "NRestarts",
        is_enabled: |options| options.unit_restarts,
        name: "node_systemd_service_restart_total",
        help: "Number of automatic restarts of the service.",
    },
    UnitMetric {
        interface: "Service",
        property: "TasksCurrent",
        is_enabled: |options| options.unit_tasks,
        name: "node_systemd_unit_tasks_current",
        help: "Number of tasks in the unit.",
    },
    UnitMetric {
        interface: "Service",
        property: "TasksMax",
        is_enabled: |options| options.unit_tasks,
        name: "node_systemd_unit_tasks_max",
        help: "Task limit of the unit.",
    },
    UnitMetric {
        interface: "Socket",
        property: "NAccepted",
        is_enabled: |_| true,
        name: "node_systemd_socket_accepted_connections_total",
        help: "Number of connections the socket has accepted.",
    },
    UnitMetric {
        interface: "Socket",
        property: "NConnections",
        is_enabled: |_| true,
        name: "node_systemd_socket_current_connections",
        help: "Number of open connections on the socket.",
    },
    UnitMetric {
        interface: "Socket",
        property: "NRefused",
        is_enabled: |_| true,
        name: "node_systemd_socket_refused_connections_total",
        help: "Number of connections the socket has refused.",
    },
    UnitMetric {
        interface: "Timer",
        property: "LastTriggerUSec",
        is_enabled: |_| true,
        name: "node_systemd_timer_last_trigger_seconds",
        help: "Unix time at which the timer last fired.",
    },
];

/// The properties of a unit that are exposed.
struct SystemdUnit<'a> {
    name: &'a str,
    state: &'a str,
    /// The service type, or the file system type of a mount.
    kind: String,
    values: Vec<(&'static UnitMetric, f64)>,
}

pub(super) fn collect_systemd(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    block_on(async {
        collect_from_bus(&BusClient::system(SERVICE).await?, &unix.options, page).await
    })
}

async fn collect_from_bus(
    bus: &BusClient,
    options: &UnixOptions,
    page: &mut ExpositionWriter<'_>,
) -> Result<(), CollectError> {
    let listed: Vec<ListedUnit> = bus.call(MANAGER_PATH, MANAGER, "ListUnits").await?;
    write_manager(bus, page).await?;

    let mut totals = BTreeMap::from(STATES.map(|state| (state, 0_u64)));
    for (_, _, _, state, ..) in &listed {
        *totals.entry(state).or_default() += 1;
    }
    for (state, total) in totals {
        let help = "Number of units in each state.";
        page.gauge(
            "node_systemd_units",
            help,
            &[("state", state)],
            count(total),
        );
    }

    let mut units = stream::iter(&listed)
        .filter(|(name, _, load, ..)| {
            std::future::ready(load == "loaded" && options.units.matches(name))
        })
        .map(|listed| read_unit(bus, options, listed))
        .buffered(CONCURRENT_UNITS);
    while let Some(unit) = units.try_next().await? {
        let labels = [("name", unit.name)];
        for state in STATES {
            let labels = [("name", unit.name), ("state", state), ("type", &unit.kind)];
            let help = "Whether the unit is in the given state.";
            page.gauge(
                "node_systemd_unit_state",
                help,
                &labels,
                f64::from(state == unit.state),
            );
        }
        for (metric, value) in unit.values {
            page.by_name(metric.name, metric.help, &labels, value);
        }
    }
    Ok(())
}

async fn write_manager(
    bus: &BusClient,
    page: &mut ExpositionWriter<'_>,
) -> Result<(), CollectError> {
    let property = |name| bus.property::<String>(MANAGER_PATH, MANAGER, name);
    if let Some(state) = property("SystemState").await? {
        let help = "Whether the system has finished booting and has no failed units.";
        page.gauge(
            "node_systemd_system_running",
            help,
            &[],
            f64::from(state == "running"),
        );
    }

    if let Some(version) = property("Version").await?
        && let Some(value) = version_number(&version)
    {
        page.gauge(
            "node_systemd_version",
            "Version of systemd.",
            &[("version", &version)],
            value,
        );
    }

    if let Some(kind) = property("Virtualization").await? {
        let kind = if kind.is_empty() { "none" } else { &kind };
        let help = "Virtualization technology that systemd detected.";
        page.info(
            "node_systemd_virtualization_info",
            help,
            &[("virtualization_type", kind)],
        );
    }
    Ok(())
}

/// Extracts `249.11` from a version such as `249.11-0ubuntu3.12` or `v249.11`.
fn version_number(version: &str) -> Option<f64> {
    let mut words =
        version.split(|character: char| !character.is_ascii_digit() && character != '.');
    let digits = words.find(|word| !word.is_empty())?;
    let end = digits
        .match_indices('.')
        .nth(1)
        .map_or(digits.len(), |(at, _)| at);
    parse_number(&digits[..end])
}

async fn read_unit<'a>(
    bus: &BusClient,
    options: &UnixOptions,
    listed: &'a ListedUnit,
) -> Result<SystemdUnit<'a>, CollectError> {
    let (name, _, _, state, _, _, path, ..) = listed;
    let unit_type = name.rsplit('.').next().unwrap_or_default();
    let property = async |interface: &str, property: &str| {
        let interface = format!("{SERVICE}.{interface}");
        bus.property::<OwnedVariant>(path.as_str(), &interface, property)
            .await
    };
    let kind = match unit_type {
        "service" => property("Service", "Type").await?,
        "mount" => property("Mount", "Type").await?,
        _ => None,
    };

    let mut values = Vec::new();
    for metric in UNIT_METRICS {
        let applies =
            metric.interface == "Unit" || metric.interface.eq_ignore_ascii_case(unit_type);
        if !applies || !(metric.is_enabled)(options) {
            continue;
        }
        if metric.property == START_TIME && state != "active" {
            values.push((metric, 0.0));
        } else if let Some(value) = property(metric.interface, metric.property)
            .await?
            .as_ref()
            .and_then(to_integer)
        {
            // systemd reports times in microseconds.
            let divisor = if metric.name.ends_with("_seconds") {
                1e6
            } else {
                1.0
            };
            values.push((metric, count(value) / divisor));
        }
    }

    let kind = kind
        .and_then(|kind| String::try_from(kind).ok())
        .unwrap_or_default();
    Ok(SystemdUnit {
        name,
        state,
        kind,
        values,
    })
}

/// systemd uses `u64::MAX` for values that are unset or unlimited.
fn to_integer(value: &OwnedVariant) -> Option<u64> {
    let value = u64::try_from(value).or_else(|_| u32::try_from(value).map(u64::from));
    value.ok().filter(|value| *value != u64::MAX)
}

#[cfg(test)]
mod tests {
    use protos::prometheus::exposition::Exposition;
    use regex::Regex;

    use super::*;
    use crate::unix::{
        dbus::testing::{mock, path},
        testing::assert_lines,
    };

    async fn collect_with(options: UnixOptions) -> String {
        let bus = mock(
            |_, reply| {
                let units = [
                    ("web.service", "loaded", "active", "/web"),
                    ("old.service", "loaded", "failed", "/old"),
                    ("gone.service", "not-found", "inactive", "/gone"),
                    ("ssh.socket", "loaded", "active", "/ssh"),
                    ("backup.timer", "loaded", "active", "/backup"),
                ];
                let units = units.map(|(name, load, state, at)| {
                    (
                        name,
                        "",
                        load,
                        state,
                        "",
                        "",
                        path(at),
                        0_u32,
                        "",
                        path("/"),
                    )
                });
                reply.build(&units.to_vec())
            },
            |property| match property {
                (_, "Manager", "Version") => Some("249.11-0ubuntu3.12".into()),
                (_, "Manager", "SystemState") => Some("degraded".into()),
                (_, "Manager", "Virtualization") => Some("".into()),
                (_, "Unit", START_TIME) => Some(1_500_000_u64.into()),
                ("/web", "Service", "Type") => Some("simple".into()),
                ("/web", "Service", "NRestarts") => Some(2_u32.into()),
                ("/web", "Service", "TasksCurrent") => Some(7_u64.into()),
                ("/web", "Service", "TasksMax") => Some(u64::MAX.into()),
                ("/ssh", "Socket", "NAccepted") => Some(9_u32.into()),
                ("/backup", "Timer", "LastTriggerUSec") => Some(60_000_000_u64.into()),
                _ => None,
            },
        );

        let mut exposition = Exposition::new();
        collect_from_bus(
            &bus.await,
            &options,
            &mut ExpositionWriter::new(&mut exposition),
        )
        .await
        .unwrap();
        exposition.finish()
    }

    #[tokio::test]
    async fn exposes_manager_and_loaded_units() {
        let text = collect_with(UnixOptions::default()).await;
        assert_lines(
            &text,
            &[
                "node_systemd_system_running 0",
                r#"node_systemd_version{version="249.11-0ubuntu3.12"} 249.11"#,
                r#"node_systemd_virtualization_info{virtualization_type="none"} 1"#,
                r#"node_systemd_units{state="active"} 3"#,
                r#"node_systemd_units{state="inactive"} 1"#,
                r#"node_systemd_unit_state{name="web.service",state="active",type="simple"} 1"#,
                r#"node_systemd_unit_state{name="web.service",state="failed",type="simple"} 0"#,
                r#"node_systemd_socket_accepted_connections_total{name="ssh.socket"} 9"#,
                r#"node_systemd_timer_last_trigger_seconds{name="backup.timer"} 60"#,
            ],
        );
        for absent in ["gone.service", "refused", "restart", "tasks", "start_time"] {
            assert!(!text.contains(absent), "{absent} in {text}");
        }
    }

    #[tokio::test]
    async fn options_enable_metrics_and_filter_units() {
        let mut options = UnixOptions {
            unit_restarts: true,
            unit_start_times: true,
            unit_tasks: true,
            ..UnixOptions::default()
        };
        options.units.exclude = Regex::new("ssh").ok();
        let text = collect_with(options).await;
        assert_lines(
            &text,
            &[
                r#"node_systemd_service_restart_total{name="web.service"} 2"#,
                r#"node_systemd_unit_tasks_current{name="web.service"} 7"#,
                r#"node_systemd_unit_start_time_seconds{name="web.service"} 1.5"#,
                r#"node_systemd_unit_start_time_seconds{name="old.service"} 0"#,
            ],
        );
        assert!(
            !text.contains("tasks_max") && !text.contains("ssh"),
            "{text}"
        );
    }

    #[test]
    fn parses_distribution_versions() {
        for (version, expected) in [
            ("252", 252.0),
            ("v255.4.1-1.fc40", 255.4),
            ("systemd 219", 219.0),
        ] {
            assert_eq!(version_number(version), Some(expected), "{version}");
        }
    }
}
