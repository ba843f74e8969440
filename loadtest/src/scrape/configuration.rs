//! Equivalent configurations for each system: scrape all targets and write to the sink.

use std::{fmt::Write, net::SocketAddr, path::Path, time::Duration};

use super::{MockTargets, ScrapeOptions};
use crate::{
    Error,
    process::ProcessCommand,
    system::{SystemKind, SystemUnderTest},
};

/// The command that starts a system.
pub(super) fn prepare_command(
    system: &SystemUnderTest,
    options: &ScrapeOptions,
    targets: &MockTargets,
    sink: SocketAddr,
    admin: SocketAddr,
    directory: &Path,
) -> Result<ProcessCommand, Error> {
    let (text, more) = match system.kind {
        SystemKind::Corten | SystemKind::Alloy => {
            (alloy(options.interval, targets, sink, false), vec![])
        }
        SystemKind::Prometheus => {
            let write = format!("remote_write:\n  - url: {}\n", write_url(sink));
            (prometheus_config(options, targets) + &write, vec![])
        }
        SystemKind::Vmagent => {
            let mut more = vec![format!("-remoteWrite.url={}", write_url(sink))];
            // The sink does not support the VictoriaMetrics protocol, which old versions lack.
            let force_prometheus = "-remoteWrite.forcePromProto";
            if system.supports_flag(force_prometheus) {
                more.push(force_prometheus.to_owned());
            }
            (prometheus_config(options, targets), more)
        }
    };
    system.command(&text, &more, admin, directory)
}

fn write_url(sink: SocketAddr) -> String {
    format!("http://{sink}/api/v1/write")
}

/// Returns a configuration for Corten or Alloy. With `clustered`, the nodes shard the targets.
pub(crate) fn alloy(
    interval: Duration,
    targets: &MockTargets,
    sink: SocketAddr,
    clustered: bool,
) -> String {
    let address = targets.address();
    let mut list = String::new();
    for (path, instance) in targets.paths() {
        // Writing to a String cannot fail.
        let _ = writeln!(
            list,
            "\t\t{{ \"__address__\" = \"{address}\", \"__metrics_path__\" = \"{path}\", \
             \"instance\" = \"{instance}\" }},"
        );
    }
    let seconds = interval.as_secs_f64();
    format!(
        "prometheus.scrape \"load\" {{\n\
         \ttargets = [\n{list}\t]\n\
         \tforward_to      = [prometheus.remote_write.sink.receiver]\n\
         \tscrape_interval = \"{seconds}s\"\n\
         \tscrape_timeout  = \"{seconds}s\"\n\n\
         \tclustering {{\n\t\tenabled = {clustered}\n\t}}\n}}\n\n\
         prometheus.remote_write \"sink\" {{\n\
         \tendpoint {{\n\t\turl = \"{}\"\n\t}}\n}}\n",
        write_url(sink)
    )
}

fn prometheus_config(options: &ScrapeOptions, targets: &MockTargets) -> String {
    let address = targets.address();
    let milliseconds = options.interval.as_millis();
    let mut text = format!(
        "global:\n  scrape_interval: {milliseconds}ms\n  scrape_timeout: {milliseconds}ms\n\
         scrape_configs:\n  - job_name: load\n    static_configs:\n"
    );
    for (path, instance) in targets.paths() {
        // Writing to a String cannot fail.
        let _ = writeln!(
            text,
            "      - targets: [\"{address}\"]\n        labels:\n          \
             __metrics_path__: {path}\n          instance: {instance}"
        );
    }
    text
}
