//! Reads the `stub_status` page of nginx, every 10 seconds by default.
//!
//! ```alloy
//! otelcol.receiver.nginx "default" {
//!     endpoint = "http://nginx:80/status"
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

use decoders::nginx::{FIELDS, parse_status_page};
use engine::graph::ComponentError;
use support::{blocks::http_client::HttpClientArguments, sharding::ClusteringBlock};

use crate::polling::{
    endpoint::HttpEndpoint,
    ownership::Ownership,
    scrape::Scrape,
    scraper::{MetricsScraper, PodScraper, ScrapeArguments},
};

/// Arguments of `otelcol.receiver.nginx`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(crate) struct Arguments {
    /// URL of the `stub_status` page.
    #[attr(default = "http://localhost:80/status")]
    endpoint: String,
    #[squash]
    scrape: ScrapeArguments,
    #[squash]
    client: HttpClientArguments,
    /// Runs the receiver on only one node of a Corten cluster.
    #[block]
    clustering: Option<ClusteringBlock>,
}

#[derive(Debug, thiserror::Error)]
#[error("the response is not an nginx stub_status page; check the path in endpoint")]
struct StatusPageError;

pub(crate) struct NginxScraper(HttpEndpoint);

impl PodScraper for NginxScraper {
    fn for_pod(mut arguments: Arguments) -> Result<Self, ComponentError> {
        arguments.client.follow_redirects = false;
        Self::new(arguments)
    }
}

impl MetricsScraper for NginxScraper {
    type Arguments = Arguments;
    type State = ();

    const CATALOG: &'static str = include_str!("../../catalog/nginx.txt");
    const SCOPE: &'static str = "nginxreceiver";
    const MONITORS_SERVICE: bool = true;

    fn scrape_arguments(arguments: &Arguments) -> &ScrapeArguments {
        &arguments.scrape
    }

    fn scrape_arguments_mut(arguments: &mut Arguments) -> &mut ScrapeArguments {
        &mut arguments.scrape
    }

    fn ownership(arguments: &Arguments) -> Ownership {
        Ownership::from_clustering(arguments.clustering.as_ref())
    }

    fn new(arguments: Arguments) -> Result<Self, ComponentError> {
        HttpEndpoint::new(&arguments.endpoint, &arguments.client).map(Self)
    }

    async fn scrape(&self, _: &mut (), scrape: &mut Scrape) -> Result<(), ComponentError> {
        let body = self.0.get(scrape.timeout).await?;
        let numbers = parse_status_page(&body).ok_or(StatusPageError)?;
        scrape.resource(&[]).record_group("status", &[], |key| {
            Some(numbers[FIELDS.iter().position(|field| *field == key)?].into())
        });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use support::testing::mock_server;

    use super::*;
    use crate::polling::testing::{assert_lines, scrape_once};

    const PAGE: &str = "Active connections: 6 \nserver accepts handled requests\n 9 8 20 \nReading: 1 Writing: 2 Waiting: 3 \n";

    async fn scrape_page(status: u16, page: &str, arguments: &str) -> Result<String, String> {
        let address = mock_server(vec![(status, page.to_owned())]).await;
        scrape_once::<NginxScraper>(&format!(
            "endpoint = \"http://{address}/status\"\n{arguments}"
        ))
        .await
    }

    #[tokio::test]
    async fn page_becomes_the_enabled_metrics() {
        let printed = scrape_page(
            200,
            PAGE,
            r#"metrics = {"nginx.connections_handled" = false, removed = false}"#,
        )
        .await
        .unwrap();
        assert_lines(
            &printed,
            &[
                "nginx.requests{} 20",
                "nginx.connections_accepted{} 9",
                "nginx.connections_current{state=waiting} 3",
            ],
        );
        assert!(!printed.contains("handled"));
    }

    #[tokio::test]
    async fn errors_name_their_cause() {
        for (status, page, arguments, cause) in [
            (403, PAGE, "", "GET /status returned 403"),
            (200, "<html>", "", "not an nginx stub_status page"),
            (200, &PAGE[..30], "", "not an nginx stub_status page"),
            (200, PAGE, "metrics = {typo = true}", "metrics has \"typo\""),
            (200, PAGE, "collection_interval = \"0s\"", "greater than 0"),
        ] {
            let error = scrape_page(status, page, arguments).await.unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }
}
