//! Decides which queues move at a shutdown for which no operator has requested a handoff.
//!
//! The node may restart with its disk, so another member must deliver the data as this one would.

use std::net::IpAddr;

use http::Uri;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::EndpointReference;
use crate::{
    batch::{QueueKey, Signal},
    services::Services,
    telemetry::redact::stable_url,
};

/// Sources whose streams stay on this node. After a restart, their new lines would overtake a
/// backlog on another node, and Loki would reject it.
const HOST_LOG_SOURCES: [&str; 5] = [
    "loki.source.docker",
    "loki.source.file",
    "loki.source.journal",
    "otelcol.receiver.filelog",
    "otelcol.receiver.journald",
];

/// Whether a queue may move. Dead letters stay, so that they do not slow down every restart.
pub(super) fn may_move(services: &Services, queue: &str) -> bool {
    let Some((destination, key)) = QueueKey::parse(queue) else {
        return false;
    };
    let reads_host_logs = |id: &str| HOST_LOG_SOURCES.contains(&component_type(id));
    let pauses = services.ledger().paused_queues();
    pauses.find_pause(destination).is_none()
        && services.queues().address_of(destination).is_some()
        && !(key.signal == Signal::Logs && services.configured().any(reads_host_logs))
}

/// A hash that is equal on two nodes if a destination has the same backend on both. `None` if
/// the backends cannot be compared.
pub(super) fn backend_fingerprint(services: &Services, destination: &str) -> Option<u64> {
    // The queues of an edited endpoint are delivered by its successor.
    let sender = EndpointReference::for_destination(services.wal(), destination)
        .and_then(|endpoint| endpoint.name_in(services.wal(), destination));
    let address = services
        .queues()
        .address_of(sender.as_deref().unwrap_or(destination))?;
    let host = services.cluster().advertised_ip();
    // Peers receive the hash, from which a weak password could be guessed.
    let urls = address
        .urls
        .iter()
        .map(|url| stable_url(&qualify_url(url, host)));
    Some(
        urls.chain(address.names)
            .fold(0, |seed, part| xxh3_64_with_seed(part.as_bytes(), seed)),
    )
}

/// A loopback URL names another backend on each host.
fn qualify_url(url: &Uri, host: Option<IpAddr>) -> String {
    let name = url.host().unwrap_or_default().trim_matches(['[', ']']);
    // S3 puts the bucket in front of the host name.
    let last_label = name.rsplit('.').next().unwrap_or(name);
    let is_local = name.is_empty()
        || last_label.eq_ignore_ascii_case("localhost")
        || name
            .parse::<IpAddr>()
            .is_ok_and(|address| address.is_loopback() || address.is_unspecified());
    match host {
        Some(host) if is_local && !host.is_loopback() => format!("{host} {url}"),
        _ => url.to_string(),
    }
}

fn component_type(id: &str) -> &str {
    let name = id.rsplit('/').next().unwrap_or(id);
    name.rsplit_once('.').map_or(name, |(kind, _)| kind)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_urls_are_equal_only_on_one_host() {
        for (url, hosts, expected) in [
            ("http://mimir/push", ["10.0.0.1", "10.0.0.2"], true),
            ("http://localhost:9090", ["10.0.0.1", "10.0.0.2"], false),
            ("localhost:9092", ["10.0.0.1", "10.0.0.2"], false),
            ("http://bucket.localhost", ["10.0.0.1", "10.0.0.2"], false),
            ("http://[::1]:9090", ["10.0.0.1", "10.0.0.2"], false),
            ("http://127.0.0.1:9090", ["10.0.0.1", "10.0.0.1"], true),
            ("http://127.0.0.1:9090", ["127.0.0.1", "127.0.0.2"], true),
        ] {
            let [one, other] =
                hosts.map(|host| qualify_url(&Uri::from_static(url), host.parse().ok()));
            assert_eq!(one == other, expected, "{url} on {hosts:?}");
        }
    }
}
