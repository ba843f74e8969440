//! Reads the resource usage of running Docker containers, every 10 seconds by default.
//!
//! ```alloy
//! otelcol.receiver.docker_stats "default" {
//!     excluded_images = ["*/pause:*"]
//!
//!     output {
//!         metrics = [otelcol.exporter.otlp.default.input]
//!     }
//! }
//!
//! otelcol.exporter.otlp "default" {
//!     client {
//!         endpoint = "backend:4317"
//!     }
//! }
//! ```

mod container;

use std::{collections::BTreeMap, time::Duration};

use docker_client::DockerHost;
use engine::{
    graph::{ComponentError, ErrorContext},
    relabel::search,
};
use futures::{StreamExt, stream};
use gocompat::glob::GlobDialect;
use http::StatusCode;
use http_body_util::BodyExt;
use regex::Regex;
use serde_json::Value;
use support::blocks::http_client::{HttpClient, HttpClientArguments};

use crate::polling::{
    endpoint::{EndpointError, RESPONSE_BYTES_MAX},
    json::JsonFields,
    scrape::Scrape,
    scraper::{MetricsScraper, ScrapeArguments},
};

/// Containers that are read at once. The daemon takes two seconds to sample each one's CPU usage.
const CONCURRENCY: usize = 128;

/// Arguments of `otelcol.receiver.docker_stats`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(warnings = Self::warnings)]
pub(crate) struct Arguments {
    /// Address of the Docker daemon.
    #[attr(default = "unix:///var/run/docker.sock")]
    endpoint: String,
    /// Version of the Docker API, such as `"1.44"`. Defaults to the daemon's version.
    #[attr]
    api_version: Option<String>,
    /// Images whose containers are skipped: names, globs, or regular expressions between slashes.
    /// A leading `!` negates an entry.
    #[attr(default)]
    excluded_images: Vec<String>,
    /// Maps container labels to resource attributes.
    #[attr(default)]
    container_labels_to_metric_labels: BTreeMap<String, String>,
    /// Maps the environment variables of containers to resource attributes.
    #[attr(default)]
    env_vars_to_metric_labels: BTreeMap<String, String>,
    #[squash]
    scrape: ScrapeArguments,
    #[squash]
    client: HttpClientArguments,
}

impl Arguments {
    fn warnings(&self) -> Vec<(&'static str, &'static str)> {
        docker_client::unused(&self.endpoint, self.client.set())
    }
}

#[derive(Debug, thiserror::Error)]
enum DockerApiError {
    #[error("the Docker API response exceeds {} bytes", RESPONSE_BYTES_MAX)]
    TooLarge,
    #[error("the server returned no container list; check that endpoint is a Docker daemon")]
    NoContainerList,
}

struct ImagePattern {
    regex: Regex,
    is_negated: bool,
}

impl ImagePattern {
    fn new(entry: &str) -> Result<Self, ComponentError> {
        let pattern = entry.strip_prefix('!').unwrap_or(entry);
        let context = format!("excluded_images has the invalid entry {entry:?}");
        let regex = match pattern
            .strip_prefix('/')
            .and_then(|rest| rest.strip_suffix('/'))
        {
            Some(source) => search(source).context(context)?,
            None => GlobDialect::Gobwas.compile(pattern).context(context)?,
        };

        Ok(Self {
            regex,
            is_negated: entry.starts_with('!'),
        })
    }

    fn matches(&self, image: &str) -> bool {
        self.regex.is_match(image) != self.is_negated
    }
}

pub(crate) struct DockerScraper {
    host: DockerHost,
    client: HttpClient,
    excluded: Vec<ImagePattern>,
    arguments: Arguments,
}

impl MetricsScraper for DockerScraper {
    type Arguments = Arguments;
    type State = ();

    const CATALOG: &'static str = include_str!("../../catalog/docker_stats.txt");
    const SCOPE: &'static str = "dockerstatsreceiver";

    fn scrape_arguments(arguments: &Arguments) -> &ScrapeArguments {
        &arguments.scrape
    }

    fn scrape_arguments_mut(arguments: &mut Arguments) -> &mut ScrapeArguments {
        &mut arguments.scrape
    }

    fn new(arguments: Arguments) -> Result<Self, ComponentError> {
        let excluded = arguments
            .excluded_images
            .iter()
            .map(|entry| ImagePattern::new(entry));
        Ok(Self {
            host: DockerHost::parse(&arguments.endpoint)
                .context("endpoint")?
                .with_version(arguments.api_version.clone()),
            client: HttpClient::new(&arguments.client)?,
            excluded: excluded.collect::<Result<Vec<_>, _>>()?,
            arguments,
        })
    }

    async fn scrape(&self, _: &mut (), scrape: &mut Scrape) -> Result<(), ComponentError> {
        let list = self.get("json", scrape.timeout).await?;
        let mut requests = Vec::new();
        for container in list.as_array().ok_or(DockerApiError::NoContainerList)? {
            requests.push(self.read_container(container.text("/Id"), scrape.timeout));
        }
        let mut responses = stream::iter(requests).buffer_unordered(CONCURRENCY);
        while let Some(response) = responses.next().await {
            match response {
                Ok(Some((details, stats))) => {
                    container::record_container(&self.arguments, &details, &stats, scrape)
                }
                Ok(None) => {}
                Err(error) => scrape.errors.push(error),
            }
        }
        Ok(())
    }
}

impl DockerScraper {
    /// Returns the details and statistics of a container, unless it is excluded or has stopped.
    async fn read_container(
        &self,
        id: &str,
        timeout: Duration,
    ) -> Result<Option<(Value, Value)>, ComponentError> {
        let details = self.get(&format!("{id}/json"), timeout).await?;
        let image = details.text("/Config/Image");
        if details.text("/State/Status") != "running"
            || self.excluded.iter().any(|pattern| pattern.matches(image))
        {
            return Ok(None);
        }
        let stats = self
            .get(&format!("{id}/stats?stream=false"), timeout)
            .await?;
        // A container that stops in between has all zeros, which would look like a counter reset.
        let is_running = stats.float("/cpu_stats/cpu_usage/total_usage") > Some(0.0);
        Ok(is_running.then_some((details, stats)))
    }

    /// Requests a path below `/containers`. Returns null for a container that was removed.
    async fn get(&self, path: &str, timeout: Duration) -> Result<Value, ComponentError> {
        let path = format!("/containers/{path}");
        let response = self.host.open(&self.client, &path, timeout).await?;
        match response.status() {
            StatusCode::OK => {}
            StatusCode::NOT_FOUND | StatusCode::CONFLICT => return Ok(Value::Null),
            status => return Err(EndpointError::Status(path, status).into()),
        }
        let mut body = Box::pin(response.into_body());
        let mut json = Vec::<u8>::new();
        while let Some(frame) = body.frame().await {
            let data = frame?.into_data().unwrap_or_default();
            support::response_memory::retain_bytes(data.len())?;
            json.extend_from_slice(&data);
            if json.len() > RESPONSE_BYTES_MAX {
                return Err(DockerApiError::TooLarge.into());
            }
        }
        if json.is_empty() {
            return Ok(Value::Null);
        }
        crate::polling::endpoint::parse_json(&json).context("invalid Docker API response")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::polling::testing::{assert_lines, scrape_once};

    async fn scrape_container(status: u16, stats: Value) -> String {
        let details = json!({
            "Name": "/shop",
            "State": {"Status": "running"},
            "Config": {"Env": ["TIER=a=b", "TOKEN=sesame"]},
        });
        let ping = (200, "OK".to_owned());
        let responses = vec![
            ping,
            (200, json!([{"Id": "1"}]).to_string()),
            (200, details.to_string()),
            (status, stats.to_string()),
        ];
        let address = support::testing::mock_server(responses).await;
        let body = format!(
            "endpoint = \"tcp://{address}\"\nenv_vars_to_metric_labels = {{TIER = \"tier\"}}"
        );
        scrape_once::<DockerScraper>(&body).await.unwrap()
    }

    #[tokio::test]
    async fn statistics_become_metrics() {
        let stats = json!({
            "cpu_stats": {"cpu_usage": {"total_usage": 30}, "system_cpu_usage": 180, "online_cpus": 2},
            "precpu_stats": {"cpu_usage": {"total_usage": 10}, "system_cpu_usage": 100},
            "memory_stats": {"usage": 300, "limit": 800, "stats": {"inactive_file": 100}},
            "blkio_stats": {"io_service_bytes_recursive": [{"major": 8, "minor": 0, "op": "Read", "value": 7}]},
            "networks": {"eth0": {"rx_bytes": 9}},
        });
        assert_lines(
            &scrape_container(200, stats).await,
            &[
                "container.name=shop,tier=a=b} container.cpu.utilization{} 50.0",
                "container.memory.usage.total{} 200",
                "container.memory.percent{} 25.0",
                "recursive{device_major=8,device_minor=0,operation=read} 7",
                "container.network.io.usage.rx_bytes{interface=eth0} 9",
            ],
        );
    }

    #[tokio::test]
    async fn removed_container_is_not_an_error() {
        assert_eq!(scrape_container(404, json!({})).await, "");
        assert!(
            scrape_container(500, json!({}))
                .await
                .contains("returned 500")
        );
    }

    #[test]
    fn image_patterns() {
        for (entry, expected) in [
            ("a/shop:1.2", true),
            ("shop", false),
            ("*/{shop,cart}:[0-9].?", true),
            ("/sho+p/", true),
            ("!*shop*", false),
            ("!cart", true),
        ] {
            assert_eq!(
                ImagePattern::new(entry).unwrap().matches("a/shop:1.2"),
                expected,
                "{entry}"
            );
        }
    }

    #[test]
    fn excluded_images_match_globs() {
        for (pattern, text, is_match) in support::testing::GLOBS {
            let excluded = ImagePattern::new(pattern).unwrap();
            assert_eq!(excluded.matches(text), is_match, "{pattern} {text}");
        }
    }
}
