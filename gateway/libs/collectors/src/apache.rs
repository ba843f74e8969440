//! Converts the machine-readable output of Apache's `mod_status` to the metrics of
//! `apache_exporter`.

use std::collections::BTreeMap;

use protos::prometheus::{
    MetricKind::{self, Counter, Gauge},
    exposition::Exposition,
};

use crate::page::ExpositionWriter;

/// Status field, metric name, optional label, HELP text and metric type.
type Row = (
    &'static str,
    &'static str,
    Option<(&'static str, &'static str)>,
    &'static str,
    MetricKind,
);

const ROWS: &[Row] = &[
    (
        "Total Accesses",
        "accesses_total",
        None,
        "Number of requests served.",
        Counter,
    ),
    (
        "Total kBytes",
        "sent_kilobytes_total",
        None,
        "Kilobytes sent.",
        Counter,
    ),
    (
        "Total Duration",
        "duration_ms_total",
        None,
        "Time spent serving requests, in milliseconds.",
        Counter,
    ),
    (
        "CPULoad",
        "cpuload",
        None,
        "CPU usage of all workers, in percent of one CPU.",
        Gauge,
    ),
    (
        "Uptime",
        "uptime_seconds_total",
        None,
        "Seconds since the server started.",
        Counter,
    ),
    (
        "BusyWorkers",
        "workers",
        Some(("state", "busy")),
        WORKERS,
        Gauge,
    ),
    (
        "IdleWorkers",
        "workers",
        Some(("state", "idle")),
        WORKERS,
        Gauge,
    ),
    (
        "Processes",
        "processes",
        Some(("state", "all")),
        PROCESSES,
        Gauge,
    ),
    (
        "Stopping",
        "processes",
        Some(("state", "stopping")),
        PROCESSES,
        Gauge,
    ),
    (
        "ConnsTotal",
        "connections",
        Some(("state", "total")),
        CONNECTIONS,
        Gauge,
    ),
    (
        "ConnsAsyncWriting",
        "connections",
        Some(("state", "writing")),
        CONNECTIONS,
        Gauge,
    ),
    (
        "ConnsAsyncKeepAlive",
        "connections",
        Some(("state", "keepalive")),
        CONNECTIONS,
        Gauge,
    ),
    (
        "ConnsAsyncClosing",
        "connections",
        Some(("state", "closing")),
        CONNECTIONS,
        Gauge,
    ),
    (
        "ParentServerConfigGeneration",
        "generation",
        Some(("type", "config")),
        GENERATION,
        Gauge,
    ),
    (
        "ParentServerMPMGeneration",
        "generation",
        Some(("type", "mpm")),
        GENERATION,
        Gauge,
    ),
    ("Load1", "load", Some(("interval", "1min")), LOAD, Gauge),
    ("Load5", "load", Some(("interval", "5min")), LOAD, Gauge),
    ("Load15", "load", Some(("interval", "15min")), LOAD, Gauge),
];

const WORKERS: &str = "Number of workers by state.";
const PROCESSES: &str = "Processes.";
const CONNECTIONS: &str = "Number of connections by state.";
const GENERATION: &str = "Number of configuration reloads.";
const LOAD: &str = "Load average of the host.";

/// Worker states by scoreboard character.
const STATES: [(char, &str); 11] = [
    ('_', "idle"),
    ('S', "startup"),
    ('R', "read"),
    ('W', "reply"),
    ('K', "keepalive"),
    ('D', "dns"),
    ('C', "closing"),
    ('L', "logging"),
    ('G', "graceful_stop"),
    ('I', "idle_cleanup"),
    ('.', "open_slot"),
];

/// Writes `apache_up` and the metrics of a status page. `status` is `None` if the request failed.
pub fn write(status: Option<&str>, exposition: &mut Exposition) {
    let mut page = ExpositionWriter::new(exposition);
    let is_up = f64::from(u8::from(status.is_some()));
    page.gauge(
        "apache_up",
        "Whether the status page was fetched successfully.",
        &[],
        is_up,
    );

    let Some(status) = status else {
        return;
    };
    let lines = status.lines().filter_map(|line| line.split_once(':'));
    let lines: Vec<(&str, &str)> = lines
        .map(|(name, value)| (name.trim(), value.trim()))
        .collect();
    let get = |name: &str| {
        let mut lines = lines.iter();
        lines.find_map(|(found, value)| (*found == name).then_some(*value))
    };

    for (name, metric, label, help, kind) in ROWS {
        if let Some(value) = get(name).and_then(|value| value.parse().ok()) {
            page.sample(
                &format!("apache_{metric}"),
                help,
                *kind,
                label.as_slice(),
                value,
            );
        }
    }
    // A server that has not served a request yet omits this field.
    if get("CPULoad").is_none() {
        let help = "CPU usage of all workers, in percent of one CPU.";
        page.gauge("apache_cpuload", help, &[], 0.0);
    }
    for (kind, own, of_children) in [
        ("user", "CPUUser", "CPUChildrenUser"),
        ("system", "CPUSystem", "CPUChildrenSystem"),
    ] {
        let seconds = [own, of_children]
            .into_iter()
            .filter_map(|name| get(name)?.parse::<f64>().ok());
        let seconds: Vec<f64> = seconds.collect();
        if !seconds.is_empty() {
            let help = "CPU time used, in milliseconds.";
            let milliseconds = seconds.iter().sum::<f64>() * 1e3;
            page.counter(
                "apache_cpu_time_ms_total",
                help,
                &[("type", kind)],
                milliseconds,
            );
        }
    }

    if let Some(number) = get("ServerVersion").and_then(parse_version) {
        let help = "The version as a number: 2.04058 is 2.4.58.";
        page.gauge("apache_version", help, &[], number);
    }
    let labels = [
        ("version", get("ServerVersion").unwrap_or("UNKNOWN")),
        ("mpm", get("ServerMPM").unwrap_or("UNKNOWN")),
    ];
    page.info(
        "apache_info",
        "Version and multi-processing module of the server.",
        &labels,
    );

    if let Some(scoreboard) = get("Scoreboard") {
        write_scoreboard(scoreboard, &mut page);
    }
    write_balancers(&lines, &mut page);
}

/// Converts a version such as `Apache/2.4.58 (Debian)` to a number.
fn parse_version(version: &str) -> Option<f64> {
    let version = version.split('/').nth(1)?.split(' ').next()?;
    let mut parts = version.split('.');
    let major = parts.next()?;
    let minor = parts.next()?;
    let patch = parts.next()?;
    format!("{major}.{minor:0>2}{patch:0>3}").parse().ok()
}

fn write_scoreboard(scoreboard: &str, page: &mut ExpositionWriter) {
    let mut counts: BTreeMap<String, f64> = BTreeMap::new();
    for (_, state) in STATES {
        counts.insert(state.to_owned(), 0.0);
    }
    for sign in scoreboard.chars() {
        let state = STATES.iter().find(|(known, _)| *known == sign);
        let state = state.map_or_else(|| sign.to_string(), |(_, state)| (*state).to_owned());
        *counts.entry(state).or_default() += 1.0;
    }
    for (state, count) in counts {
        let help = "Number of workers by scoreboard state.";
        page.gauge("apache_scoreboard", help, &[("state", &state)], count);
    }
}

/// Writes lines such as `ProxyBalancer[0]Worker[1]Elected: 5808`.
fn write_balancers(lines: &[(&str, &str)], page: &mut ExpositionWriter) {
    let mut balancer = "UNKNOWN";
    let mut worker = "UNKNOWN";
    for (name, value) in lines
        .iter()
        .filter(|(name, _)| name.starts_with("ProxyBalancer["))
    {
        let is_worker = name.contains("]Worker[");
        let field = name.rsplit(']').next().unwrap_or_default();
        match field {
            "Name" if is_worker => worker = value,
            "Name" => balancer = value,
            _ => {}
        }
        let labels = [("balancer", balancer), ("worker", worker)];

        let (metric, help, kind) = match field {
            "Status" => {
                let [balancer, worker] = labels;
                let labels = [balancer, worker, ("status", *value)];
                page.info(
                    "apache_proxy_balancer_status",
                    "Status of a load balancer member.",
                    &labels,
                );
                continue;
            }
            "Elected" => (
                "accesses_total",
                "Number of requests routed to the member.",
                Counter,
            ),
            "Busy" => ("busy", "Number of requests in flight at the member.", Gauge),
            "Sent" => (
                "request_kbytes_total",
                "Kilobytes sent to the member.",
                Counter,
            ),
            "Rcvd" => (
                "response_kbytes_total",
                "Kilobytes received from the member.",
                Counter,
            ),
            _ => continue,
        };
        if let Ok(value) = value.trim_end_matches(['k', 'K']).parse() {
            page.sample(
                &format!("apache_proxy_balancer_{metric}"),
                help,
                kind,
                &labels,
                value,
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A shortened status page of Apache 2.4.
    const STATUS: &str = "\
localhost
ServerVersion: Apache/2.4.58 (Debian)
ServerMPM: event
ParentServerConfigGeneration: 1
Load1: 0.50
Total Accesses: 12
Total kBytes: 3
Uptime: 60
CPUUser: .5
CPUSystem: .25
CPUChildrenUser: 1
CPUChildrenSystem: 0
CPULoad: .0292
BusyWorkers: 1
IdleWorkers: 2
Processes: 2
ConnsTotal: 4
Scoreboard: _W_..
ProxyBalancer[0]Name: balancer://pool
ProxyBalancer[0]Worker[0]Name: http://127.0.0.1:1
ProxyBalancer[0]Worker[0]Status: Init Ok
ProxyBalancer[0]Worker[0]Elected: 8
ProxyBalancer[0]Worker[0]Sent: 7K
";

    #[test]
    fn metrics_match_apache_exporter() {
        let mut page = Exposition::new();
        write(Some(STATUS), &mut page);
        let text = page.finish();
        let worker = "balancer=\"balancer://pool\",worker=\"http://127.0.0.1:1\"";
        for line in [
            "apache_up 1",
            "apache_version 2.04058",
            "apache_info{version=\"Apache/2.4.58 (Debian)\",mpm=\"event\"} 1",
            "apache_generation{type=\"config\"} 1",
            "apache_load{interval=\"1min\"} 0.5",
            "apache_accesses_total 12",
            "apache_cpu_time_ms_total{type=\"user\"} 1500",
            "apache_cpuload 0.0292",
            "apache_workers{state=\"idle\"} 2",
            "apache_scoreboard{state=\"open_slot\"} 2",
            "apache_scoreboard{state=\"dns\"} 0",
            &format!("apache_proxy_balancer_status{{{worker},status=\"Init Ok\"}} 1"),
            &format!("apache_proxy_balancer_request_kbytes_total{{{worker}}} 7"),
        ] {
            assert!(
                text.contains(&format!("{line}\n")),
                "{line} is missing in {text}"
            );
        }
        let mut page = Exposition::new();
        write(None, &mut page);
        assert!(page.finish().ends_with("\napache_up 0\n"));
    }
}
