//! Jaeger remote sampling: fetches sampling strategies as JSON over HTTP.

use std::{collections::HashMap, convert::Infallible, fmt, sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use bytes::Bytes;
use engine::{
    graph::{ComponentError, ErrorContext},
    net::{
        client::{ClientSettings, PooledClient},
        dial,
        proxy::ProxyConfig,
        tls::{self, ClientTls},
    },
    telemetry::{SERVICE_NAME, is_sampled},
};
use http::{Request, Uri};
use http_body_util::Full;
use opentelemetry::trace::TraceId;
use parking_lot::Mutex;
use serde::Deserialize;
use support::{ArgumentError, bucket::TokenBucket};

/// Request timeout.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Settings for the Jaeger remote sampling server.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct JaegerRemote {
    /// The URL of the sampling endpoint. The `service=corten` parameter is added automatically.
    #[attr(default = "http://127.0.0.1:5778/sampling")]
    url: String,
    /// Maximum number of span names with their own strategy. Further names use the default
    /// strategy.
    #[attr(default = 256)]
    max_operations: u32,
    /// How often to poll the server.
    #[attr(default = "1m")]
    refresh_interval: Duration,
}

impl JaegerRemote {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.refresh_interval.is_zero() {
            return Err(ArgumentError::new("refresh_interval", "must be above zero"));
        }
        self.uri()
            .map(|_| ())
            .map_err(|error| ArgumentError::new("url", error))
    }

    /// The URL to poll.
    ///
    /// # Errors
    /// Fails if `url` is not a valid HTTP or HTTPS URL.
    pub(super) fn uri(&self) -> Result<Uri, ComponentError> {
        let separator = if self.url.contains('?') { '&' } else { '?' };
        let address = format!("{}{separator}service={SERVICE_NAME}", self.url);
        let uri: Uri = address
            .parse()
            .with_context(|| format!("{:?} is not a URL", self.url))?;
        match uri.scheme_str() {
            Some("http" | "https") => Ok(uri),
            _ => Err(format!("{:?} does not begin with http:// or https://", self.url).into()),
        }
    }

    /// Creates a sampler that keeps `fraction` of all traces until the server first responds.
    ///
    /// # Errors
    /// Fails like [`JaegerRemote::uri`], or if the system has no CA certificates.
    pub(super) fn strategies(
        &self,
        fraction: f64,
    ) -> Result<Arc<SamplingStrategies>, ComponentError> {
        let uri = self.uri()?;
        let encrypts = uri.scheme_str() == Some("https");
        let tls = || ClientTls::new(tls::TlsSettings::default(), false, &["h2", "http/1.1"]);
        let dial = dial::DialSettings {
            tls: encrypts.then(tls).transpose()?.map(Arc::new),
            proxy: Some(ProxyConfig::from_environment()),
            ..dial::DialSettings::default()
        };
        Ok(Arc::new(SamplingStrategies {
            client: PooledClient::new(ClientSettings {
                dial,
                idle_per_host: 1,
                idle_timeout: Some(self.refresh_interval * 2),
                ping_interval: None,
                ping_timeout: TIMEOUT,
                cookies: false,
            }),
            uri,
            refresh_interval: self.refresh_interval,
            operations_max: self.max_operations as usize,
            current: ArcSwap::from_pointee(SamplingStrategy::Fraction(fraction)),
        }))
    }
}

/// The current sampling strategies.
pub(super) struct SamplingStrategies {
    client: PooledClient,
    uri: Uri,
    refresh_interval: Duration,
    operations_max: usize,
    current: ArcSwap<SamplingStrategy>,
}

impl fmt::Debug for SamplingStrategies {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "SamplingStrategies({})", self.uri)
    }
}

impl SamplingStrategies {
    /// Whether to sample a trace whose root span has this name.
    pub(super) fn keeps(&self, trace: TraceId, name: &str) -> bool {
        self.current.load().keeps(trace, name)
    }

    /// Polls the server for strategies. The previous ones stay in effect while it is unavailable.
    pub(super) async fn follow(&self) -> Infallible {
        let mut last = None;
        let mut is_failing = false;
        loop {
            match self.fetch_strategies().await {
                Ok(response) => {
                    is_failing = false;
                    if last.as_ref() != Some(&response) {
                        let strategy = SamplingStrategy::new(&response, self.operations_max);
                        self.current.store(Arc::new(strategy));
                        last = Some(response);
                    }
                }
                Err(error) => {
                    if !std::mem::replace(&mut is_failing, true) {
                        let url = self.uri.to_string();
                        tracing::warn!(
                            url,
                            "failed to fetch sampling strategies; keeping the previous ones: \
                             {error}"
                        );
                    }
                }
            }
            tokio::time::sleep(self.refresh_interval).await;
        }
    }

    async fn fetch_strategies(&self) -> Result<StrategyResponse, ComponentError> {
        let request = Request::get(self.uri.clone()).body(Full::new(Bytes::new()))?;
        let response = self.client.send(request, TIMEOUT).await;
        let response = response?;
        if !response.status.is_success() {
            return Err(format!("the server returned {}", response.status).into());
        }
        let response: StrategyResponse =
            serde_json::from_slice(&response.body).context("invalid Jaeger sampling response")?;
        if response == StrategyResponse::default() {
            return Err("the response contains no strategy".into());
        }
        Ok(response)
    }
}

// === Response ===

/// If a response has several strategies, the most specific one wins, as in Jaeger's own clients.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct StrategyResponse {
    operation_sampling: Option<OperationSampling>,
    probabilistic_sampling: Option<ProbabilisticSampling>,
    rate_limiting_sampling: Option<RateLimitingSampling>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ProbabilisticSampling {
    sampling_rate: f64,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct RateLimitingSampling {
    max_traces_per_second: f64,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct OperationSampling {
    default_sampling_probability: f64,
    default_lower_bound_traces_per_second: f64,
    per_operation_strategies: Vec<OperationStrategy>,
}

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct OperationStrategy {
    operation: String,
    probabilistic_sampling: ProbabilisticSampling,
}

// === Strategies ===

#[derive(Debug)]
enum SamplingStrategy {
    /// Samples a fraction of all traces.
    Fraction(f64),
    /// Samples a limited number of traces per second.
    Rate(Mutex<TokenBucket>),
    /// Samples by root span name.
    Operations(PerOperationSampler),
}

#[derive(Debug)]
struct PerOperationSampler {
    fraction: f64,
    lower_bound: f64,
    most: usize,
    rules: Mutex<HashMap<String, OperationSampler>>,
}

/// Samples a fraction of an operation's traces, with a guaranteed minimum rate.
#[derive(Debug)]
struct OperationSampler {
    fraction: f64,
    at_least: TokenBucket,
}

impl SamplingStrategy {
    fn new(response: &StrategyResponse, operations_max: usize) -> Self {
        if let Some(sampling) = &response.operation_sampling {
            let lower_bound = sampling.default_lower_bound_traces_per_second;
            let strategies = sampling.per_operation_strategies.iter();
            let rules = strategies.take(operations_max).map(|strategy| {
                let fraction = strategy.probabilistic_sampling.sampling_rate;
                (
                    strategy.operation.clone(),
                    OperationSampler::new(fraction, lower_bound),
                )
            });
            return Self::Operations(PerOperationSampler {
                fraction: sampling.default_sampling_probability,
                lower_bound,
                most: operations_max,
                rules: Mutex::new(rules.collect()),
            });
        }
        if let Some(sampling) = &response.probabilistic_sampling {
            return Self::Fraction(sampling.sampling_rate);
        }
        let rate = response.rate_limiting_sampling.as_ref();
        let rate = rate.map_or(0.0, |rate| rate.max_traces_per_second);
        Self::Rate(Mutex::new(rate_bucket(rate)))
    }

    fn keeps(&self, trace: TraceId, name: &str) -> bool {
        match self {
            Self::Fraction(fraction) => is_sampled(trace, *fraction),
            Self::Rate(bucket) => bucket.lock().take(),
            Self::Operations(operations) => operations.keeps(trace, name),
        }
    }
}

impl PerOperationSampler {
    fn keeps(&self, trace: TraceId, name: &str) -> bool {
        let mut rules = self.rules.lock();
        if let Some(rule) = rules.get_mut(name) {
            return rule.keeps(trace);
        }
        if rules.len() >= self.most {
            return is_sampled(trace, self.fraction);
        }
        let mut rule = OperationSampler::new(self.fraction, self.lower_bound);
        let keeps = rule.keeps(trace);
        rules.insert(name.to_owned(), rule);
        keeps
    }
}

impl OperationSampler {
    fn new(fraction: f64, lower_bound: f64) -> Self {
        Self {
            fraction,
            at_least: rate_bucket(lower_bound),
        }
    }

    fn keeps(&mut self, trace: TraceId) -> bool {
        // Traces sampled by fraction also count towards the minimum rate.
        let within = self.at_least.take();
        is_sampled(trace, self.fraction) || within
    }
}

/// Creates a token bucket with a burst of at least one trace, unless the rate is zero.
fn rate_bucket(per_second: f64) -> TokenBucket {
    let capacity = if per_second > 0.0 {
        per_second.max(1.0)
    } else {
        0.0
    };
    TokenBucket::new(per_second, capacity)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Samples the lowest, middle and highest trace IDs.
    fn sampling_decisions(strategy: &SamplingStrategy, name: &str) -> [bool; 3] {
        [0, u64::MAX / 2, u64::MAX]
            .map(|last| strategy.keeps(TraceId::from(u128::from(last)), name))
    }

    fn parse_strategy(text: &str) -> SamplingStrategy {
        SamplingStrategy::new(&serde_json::from_str(text).unwrap(), 2)
    }

    #[tokio::test(start_paused = true)]
    async fn each_strategy_samples_as_configured() {
        let share = parse_strategy(
            r#"{"strategyType":"PROBABILISTIC","probabilisticSampling":{"samplingRate":0.6}}"#,
        );
        assert_eq!(sampling_decisions(&share, "a"), [true, true, false]);

        let rate = parse_strategy(
            r#"{"strategyType":"RATE_LIMITING","rateLimitingSampling":{"maxTracesPerSecond":2}}"#,
        );
        assert_eq!(sampling_decisions(&rate, "a"), [true, true, false]);
        tokio::time::advance(Duration::from_millis(600)).await;
        assert_eq!(sampling_decisions(&rate, "a"), [true, false, false]);

        let operations = parse_strategy(
            r#"{"operationSampling":{"defaultSamplingProbability":0.0,
                "defaultLowerBoundTracesPerSecond":0.1,
                "perOperationStrategies":[
                    {"operation":"all","probabilisticSampling":{"samplingRate":1}}]}}"#,
        );
        assert_eq!(sampling_decisions(&operations, "all"), [true, true, true]);
        assert_eq!(sampling_decisions(&operations, "new"), [true, false, false]);
        // Two names have their own rules; the third has no minimum rate.
        assert_eq!(
            sampling_decisions(&operations, "one more"),
            [false, false, false]
        );
    }

    #[test]
    fn url_includes_the_service_name() {
        let remote = |url: &str| JaegerRemote {
            url: url.to_owned(),
            max_operations: 1,
            refresh_interval: Duration::from_secs(1),
        };
        for (url, expected) in [
            ("http://a:1/sampling", "http://a:1/sampling?service=corten"),
            ("https://a/s?x=y", "https://a/s?x=y&service=corten"),
        ] {
            assert_eq!(remote(url).uri().unwrap().to_string(), expected);
        }
        for url in ["ftp://a", "nowhere", ""] {
            assert!(remote(url).check().is_err(), "{url:?}");
        }
    }
}
