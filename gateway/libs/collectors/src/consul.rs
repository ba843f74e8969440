//! Collects cluster metrics from a Consul agent, named as in `consul_exporter`.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use futures::{StreamExt, stream};
use http::StatusCode;
use parking_lot::Mutex;
use percent_encoding::utf8_percent_encode;
use protos::prometheus::exposition::Exposition;
use regex::Regex;
use serde::{Deserialize, Deserializer, de::DeserializeOwned};
use tokio::time::timeout;

use crate::{
    log_once::LogOnce,
    page::{ExpositionWriter, Labels},
    web::{HttpTransport, PATH, RequestError},
};

/// Default limit on concurrent service requests. A cluster can have thousands of services.
const DEFAULT_CONCURRENCY: usize = 50;

/// Options of the Consul collector.
#[derive(Clone, Debug)]
pub struct ConsulOptions {
    /// Whether any server may respond, even one that lags.
    pub allow_stale: bool,
    /// Whether the leader must confirm its leadership.
    pub require_consistent: bool,
    /// Prefix of the keys to expose. Empty means none.
    pub key_prefix: String,
    /// Selects keys under the prefix.
    pub key_filter: Regex,
    /// Whether to fetch the instances of each service, with one request each.
    pub health_summary: bool,
    /// Maximum number of concurrent service requests. 0 selects the default.
    pub concurrent_requests: usize,
    /// Timeout for all service requests together.
    pub limit: Duration,
}

/// The Consul collector.
#[derive(Debug)]
pub struct ConsulCollector {
    web: HttpTransport,
    /// The agent's address, for logging.
    address: String,
    options: ConsulOptions,
    error_log: LogOnce,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AgentMember {
    name: String,
    status: f64,
    #[serde(default, deserialize_with = "or_default")]
    tags: BTreeMap<String, String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct HealthCheck {
    node: String,
    #[serde(rename = "CheckID")]
    id: String,
    name: String,
    status: String,
    #[serde(default, rename = "ServiceID")]
    service_id: String,
    #[serde(default)]
    service_name: String,
}

/// A service on a node.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ServiceInstance {
    node: CatalogNode,
    service: CatalogService,
    #[serde(default, deserialize_with = "or_default")]
    checks: Vec<HealthCheck>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct CatalogNode {
    node: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct CatalogService {
    #[serde(rename = "ID")]
    id: String,
    #[serde(rename = "Service")]
    name: String,
    #[serde(default, deserialize_with = "or_default")]
    tags: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct KvEntry {
    key: String,
    value: Option<String>,
}

/// Go encodes an empty list or map as `null`.
fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    from: D,
) -> Result<T, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

/// Deduplicates series. Consul can list both `web` and `HttpTransport`, and returns the instances of both for
/// either.
#[derive(Default)]
struct UniqueSeries(BTreeSet<Vec<String>>);

impl UniqueSeries {
    fn gauge(
        &mut self,
        page: &mut ExpositionWriter,
        name: &str,
        help: &str,
        labels: Labels,
        value: f64,
    ) {
        let series = labels.iter().map(|(_, value)| (*value).to_owned());
        if self
            .0
            .insert([name.to_owned()].into_iter().chain(series).collect())
        {
            page.gauge(name, help, labels, value);
        }
    }
}

impl ConsulCollector {
    /// Creates the collector.
    pub fn new(web: HttpTransport, address: String, options: ConsulOptions) -> Self {
        Self {
            web,
            address,
            options,
            error_log: LogOnce::default(),
        }
    }

    /// Sends all requests concurrently, and writes the results of those that succeed.
    pub async fn collect(&self, exposition: &mut Exposition) {
        let (peers, leader, nodes, members, wan, services, checks, keys) = tokio::join!(
            self.fetch::<Vec<String>>("/v1/status/peers"),
            self.fetch::<String>("/v1/status/leader"),
            self.query::<Vec<serde::de::IgnoredAny>>("/v1/catalog/nodes"),
            self.fetch::<Vec<AgentMember>>("/v1/agent/members"),
            self.fetch::<Vec<AgentMember>>("/v1/agent/members?wan=1"),
            self.services(),
            self.query::<Vec<HealthCheck>>("/v1/health/state/any"),
            self.keys(),
        );
        let is_whole = peers.is_some()
            && leader.is_some()
            && nodes.is_some()
            && members.is_some()
            && wan.is_some()
            && services.as_ref().is_some_and(|services| services.are_all)
            && checks.is_some()
            && keys.is_some();

        let page = &mut ExpositionWriter::new(exposition);
        let help = "Whether all requests to Consul succeeded.";
        page.gauge("consul_up", help, &[], f64::from(u8::from(is_whole)));
        if let Some(peers) = peers {
            let help = "Number of servers in the Raft cluster.";
            page.gauge("consul_raft_peers", help, &[], to_sample_value(peers.len()));
        }
        if let Some(leader) = leader {
            let help = "Whether this agent knows a Raft leader.";
            let has_one = f64::from(u8::from(!leader.is_empty()));
            page.gauge("consul_raft_leader", help, &[], has_one);
        }
        if let Some(nodes) = nodes {
            let help = "Number of nodes in the cluster.";
            page.gauge(
                "consul_serf_lan_members",
                help,
                &[],
                to_sample_value(nodes.len()),
            );
        }
        let mut unique = UniqueSeries::default();
        let help = "Member status: 1 alive, 2 leaving, 3 left, 4 failed.";
        for member in members.into_iter().flatten() {
            let name = "consul_serf_lan_member_status";
            let labels = [("member", &*member.name)];
            unique.gauge(page, name, help, &labels, member.status);
        }
        for member in wan.into_iter().flatten() {
            let datacenter = member.tags.get("dc").map_or("", String::as_str);
            let labels = [("member", &*member.name), ("dc", datacenter)];
            let name = "consul_serf_wan_member_status";
            unique.gauge(page, name, help, &labels, member.status);
        }
        if let Some(services) = services {
            services.write(&mut unique, page);
        }
        for check in checks.into_iter().flatten() {
            check.write(&mut unique, page);
        }
        for (key, value) in keys.into_iter().flatten() {
            let help = "Numeric value of a key in the KV store.";
            page.gauge("consul_catalog_kv", help, &[("key", &key)], value);
        }
    }

    /// Go encodes an empty list or map as `null`, such as the WAN members of a client agent.
    async fn decode<T: DeserializeOwned + Default>(&self, path: &str) -> Result<T, RequestError> {
        let response = self.web.json::<Option<T>>(path).await?;
        Ok(response.unwrap_or_default())
    }

    /// Requests `path` and logs a failure.
    async fn fetch<T: DeserializeOwned + Default>(&self, path: &str) -> Option<T> {
        self.log_failure(path, self.decode(path).await)
    }

    /// Like [`Self::fetch`], for endpoints that support consistency modes.
    async fn query<T: DeserializeOwned + Default>(&self, path: &str) -> Option<T> {
        self.fetch(&self.with_consistency(path)).await
    }

    fn with_consistency(&self, path: &str) -> String {
        let mut path = path.to_owned();
        for (wanted, word) in [
            // Consul rejects a request with both modes.
            (
                self.options.allow_stale && !self.options.require_consistent,
                "stale",
            ),
            (self.options.require_consistent, "consistent"),
        ] {
            if wanted {
                path.push(if path.contains('?') { '&' } else { '?' });
                path.push_str(word);
            }
        }
        path
    }

    /// Logs a failed request once.
    fn log_failure<T>(&self, path: &str, result: Result<T, RequestError>) -> Option<T> {
        let part = format!("Consul at {} ({path})", self.address);
        self.error_log.failed(&part, result.as_ref().err());
        result.ok()
    }

    async fn services(&self) -> Option<CatalogServices> {
        let names: BTreeMap<String, serde::de::IgnoredAny> =
            self.query("/v1/catalog/services").await?;
        let mut services = CatalogServices {
            count: names.len(),
            instances: Vec::new(),
            are_all: true,
        };
        if self.options.health_summary {
            // Keep only the first error, to log once instead of for each service.
            let first_error = Mutex::new(None);
            let requests = names.into_keys().map(|name| {
                let first_error = &first_error;
                async move {
                    let path = format!("/v1/health/service/{}", utf8_percent_encode(&name, PATH));
                    let path = self.with_consistency(&path);
                    let result = self.decode::<Vec<ServiceInstance>>(&path).await;
                    if let Err(failure) = &result {
                        first_error
                            .lock()
                            .get_or_insert_with(|| failure.to_string());
                    }
                    result.ok()
                }
            });

            let concurrency = match self.options.concurrent_requests {
                0 => DEFAULT_CONCURRENCY,
                limit => limit,
            };
            let requests: Vec<_> = requests.collect();
            let mut responses = stream::iter(requests).buffer_unordered(concurrency);
            let all = async {
                while let Some(result) = responses.next().await {
                    services.are_all &= result.is_some();
                    services.instances.extend(result.into_iter().flatten());
                }
            };
            let is_late = timeout(self.options.limit, all).await.is_err();
            services.are_all &= !is_late;
            drop(responses);

            let late = || format!("not all requests finished within {:?}", self.options.limit);
            let first_error = first_error.into_inner();
            let first_error = first_error.or_else(|| is_late.then(late));
            let part = format!("Consul services at {}", self.address);
            self.error_log.failed(&part, first_error.as_ref());
        }
        Some(services)
    }

    /// Fetches the keys with numeric values. Returns `None` if the request fails.
    async fn keys(&self) -> Option<Vec<(String, f64)>> {
        let prefix = &self.options.key_prefix;
        if prefix.is_empty() {
            return Some(Vec::new());
        }
        let prefix = utf8_percent_encode(prefix.trim_start_matches('/'), PATH);
        let path = self.with_consistency(&format!("/v1/kv/{prefix}?recurse"));
        let result = match self.decode::<Vec<KvEntry>>(&path).await {
            // No key has this prefix.
            Err(RequestError::Status {
                status: StatusCode::NOT_FOUND,
                ..
            }) => Ok(Vec::new()),
            result => result,
        };
        let keys = self.log_failure(&path, result)?.into_iter();
        let keys = keys.filter(|entry| self.options.key_filter.is_match(&entry.key));
        let keys = keys.filter_map(|entry| {
            let value = STANDARD.decode(entry.value?).ok()?;
            Some((entry.key, String::from_utf8(value).ok()?.parse().ok()?))
        });
        Some(keys.collect())
    }
}

/// The services in the catalog.
struct CatalogServices {
    count: usize,
    instances: Vec<ServiceInstance>,
    /// Whether all requests succeeded.
    are_all: bool,
}

impl CatalogServices {
    fn write(&self, unique: &mut UniqueSeries, page: &mut ExpositionWriter) {
        let help = "Number of services in the catalog.";
        page.gauge(
            "consul_catalog_services",
            help,
            &[],
            to_sample_value(self.count),
        );
        for instance in &self.instances {
            let service = &instance.service;
            let node = &*instance.node.node;
            let mut checks = instance.checks.iter();
            let is_healthy = f64::from(u8::from(checks.all(|check| check.status == "passing")));

            let labels = [
                ("service_id", &*service.id),
                ("node", node),
                ("service_name", &service.name),
            ];
            let help = "Whether all checks of a service on a node pass.";
            let name = "consul_catalog_service_node_healthy";
            unique.gauge(page, name, help, &labels, is_healthy);

            for tag in &service.tags {
                let labels = [("service_id", &*service.id), ("node", node), ("tag", tag)];
                unique.gauge(
                    page,
                    "consul_service_tag",
                    "Tag of a service instance.",
                    &labels,
                    1.0,
                );
            }
        }
    }
}

impl HealthCheck {
    fn write(&self, unique: &mut UniqueSeries, page: &mut ExpositionWriter) {
        let check_labels = [("check", &*self.id), ("node", &self.node)];
        let service = [
            ("service_id", &*self.service_id),
            ("service_name", &self.service_name),
        ];
        let is_node_check = self.service_id.is_empty();

        for status in ["passing", "warning", "critical", "maintenance"] {
            let is_current = f64::from(u8::from(self.status == status));
            let (name, help, more) = if is_node_check {
                (
                    "consul_health_node_status",
                    "Whether a node's health check has the given status.",
                    &[][..],
                )
            } else {
                (
                    "consul_health_service_status",
                    "Whether a service's health check has the given status.",
                    &service[..],
                )
            };
            let labels: Vec<_> = check_labels
                .iter()
                .chain(more)
                .copied()
                .chain([("status", status)])
                .collect();
            unique.gauge(page, name, help, &labels, is_current);
        }
        if !is_node_check {
            let [id, name] = service;
            let labels = [
                id,
                name,
                ("check_id", &*self.id),
                ("check_name", &self.name),
                ("node", &self.node),
            ];
            let help = "Name and ID of a service's health check.";
            unique.gauge(page, "consul_service_checks", help, &labels, 1.0);
        }
    }
}

fn to_sample_value(length: usize) -> f64 {
    length as f64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::web::testing::mock_transport;

    const MEMBERS: &str = r#"[{"Name": "n1", "Status": 1, "Tags": {"dc": "dc1"}}, {"Name": "n2", "Status": 4, "Tags": null}]"#;
    const CHECKS: &str = r#"[
        {"Node": "n1", "CheckID": "serfHealth", "Name": "Serf", "Status": "passing", "ServiceID": "", "ServiceName": ""},
        {"Node": "n1", "CheckID": "service:web", "Name": "HTTP", "Status": "critical", "ServiceID": "web-1", "ServiceName": "web"}]"#;
    const WEB: &str = r#"[{"Node": {"Node": "n1"}, "Service": {"ID": "web-1", "Service": "web", "Tags": ["a", "a"]},
        "Checks": [{"Node": "n1", "CheckID": "c", "Name": "HTTP", "Status": "critical"}]}]"#;

    fn test_options() -> ConsulOptions {
        ConsulOptions {
            allow_stale: true,
            require_consistent: false,
            key_prefix: "limits".to_owned(),
            key_filter: Regex::new("max").unwrap(),
            health_summary: true,
            concurrent_requests: 0,
            limit: Duration::from_secs(1),
        }
    }

    async fn scrape_page(responses: &[(&str, u16, &str)]) -> String {
        let consul = ConsulCollector::new(
            mock_transport(responses),
            "consul:8500".to_owned(),
            test_options(),
        );
        let mut page = Exposition::new();
        consul.collect(&mut page).await;
        page.finish()
    }

    #[tokio::test]
    async fn metrics_match_consul_exporter() {
        let text = scrape_page(&[
            ("/v1/status/peers", 200, r#"["10.0.0.1:8300"]"#),
            ("/v1/status/leader", 200, r#""10.0.0.1:8300""#),
            ("/v1/catalog/nodes?stale", 200, "[{}, {}]"),
            ("/v1/agent/members", 200, MEMBERS),
            ("/v1/agent/members?wan=1", 200, MEMBERS),
            ("/v1/catalog/services?stale", 200, r#"{"web": ["a"], "Web": null, "a b": []}"#),
            ("/v1/health/service/web?stale", 200, WEB),
            ("/v1/health/service/Web?stale", 200, WEB),
            ("/v1/health/service/a%20b?stale", 200, "[]"),
            ("/v1/health/state/any?stale", 200, CHECKS),
            (
                "/v1/kv/limits?recurse&stale",
                200,
                r#"[{"Key": "limits/max", "Value": "NQ=="}, {"Key": "limits/min", "Value": "NQ=="},
                    {"Key": "limits/max/text", "Value": "eA=="}, {"Key": "limits/max/", "Value": null}]"#,
            ),
        ])
        .await;

        let web = "service_id=\"web-1\"";
        let check = "check=\"service:web\",node=\"n1\",service_id=\"web-1\",service_name=\"web\"";
        for line in [
            "up 1",
            "raft_peers 1",
            "raft_leader 1",
            "serf_lan_members 2",
            "serf_lan_member_status{member=\"n2\"} 4",
            "serf_wan_member_status{member=\"n1\",dc=\"dc1\"} 1",
            "catalog_services 3",
            &format!("catalog_service_node_healthy{{{web},node=\"n1\",service_name=\"web\"}} 0"),
            &format!("service_tag{{{web},node=\"n1\",tag=\"a\"}} 1"),
            "health_node_status{check=\"serfHealth\",node=\"n1\",status=\"passing\"} 1",
            "health_node_status{check=\"serfHealth\",node=\"n1\",status=\"warning\"} 0",
            &format!("health_service_status{{{check},status=\"critical\"}} 1"),
            "service_checks{service_id=\"web-1\",service_name=\"web\",check_id=\"service:web\",check_name=\"HTTP\",node=\"n1\"} 1",
            "catalog_kv{key=\"limits/max\"} 5",
        ] {
            let line = format!("\nconsul_{line}\n");
            assert_eq!(
                text.matches(&line).count(),
                1,
                "{line} is not once in {text}"
            );
        }
        assert_eq!(text.matches("consul_catalog_kv{").count(), 1, "{text}");
    }

    #[tokio::test]
    async fn failed_request_omits_only_its_metrics() {
        let text = scrape_page(&[
            ("/v1/status/leader", 200, r#""""#),
            ("/v1/catalog/services?stale", 200, r#"{"web": []}"#),
        ])
        .await;
        for line in ["up 0", "raft_leader 0", "catalog_services 1"] {
            assert!(text.contains(&format!("\nconsul_{line}\n")), "{text}");
        }
        assert!(!text.contains("consul_raft_peers"), "{text}");
    }

    #[tokio::test]
    async fn null_is_an_empty_list() {
        let text = scrape_page(&[
            ("/v1/status/peers", 200, "null"),
            ("/v1/status/leader", 200, r#""10.0.0.1:8300""#),
            ("/v1/catalog/nodes?stale", 200, "null"),
            ("/v1/agent/members", 200, MEMBERS),
            ("/v1/agent/members?wan=1", 200, "null"),
            ("/v1/catalog/services?stale", 200, r#"{"web": null}"#),
            ("/v1/health/service/web?stale", 200, "null"),
            ("/v1/health/state/any?stale", 200, "null"),
            ("/v1/kv/limits?recurse&stale", 200, "null"),
        ])
        .await;
        assert!(text.contains("\nconsul_up 1\n"), "{text}");
    }

    #[tokio::test]
    async fn missing_key_prefix_is_not_a_failure() {
        for (status, expected) in [(404, Some(Vec::new())), (500, None)] {
            let web = mock_transport(&[("/v1/kv/limits?recurse&stale", status, "")]);
            let consul = ConsulCollector::new(web, "consul:8500".to_owned(), test_options());
            assert_eq!(consul.keys().await, expected, "{status}");
        }
    }
}
