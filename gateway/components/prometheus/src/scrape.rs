//! Asks targets for their metrics at intervals, and hands the series on.
//!
//! Each target has a loop of its own and a cache of the series it had. A change of the targets makes a
//! new instance of the component; the caches of targets that stay are left to it, so that nothing is
//! parsed anew and no series is said to have ended that goes on.
//!
//! ```alloy
//! prometheus.scrape "shop" {
//!     targets         = [{__address__ = "shop:8080"}]
//!     scrape_interval = "30s"
//!     forward_to      = [prometheus.remote_write.default.receiver]
//! }
//!
//! prometheus.remote_write "default" {
//!     endpoint {
//!         url = "http://mimir:9009/api/v1/push"
//!     }
//! }
//! ```

mod cache;
mod classic;
mod collect;
mod exchange;
mod failures;
mod families;
mod job;
mod legacy;
mod limits;
mod meters;
mod protocol;
mod starts;
mod target;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use common::{
    blocks::http_client::{HttpClient, HttpClientArguments},
    scrape::{schedule, status::Statuses},
    sharding::{Clustering, HandoffInbox},
};
use engine::{
    discovery::Target,
    graph::{self, ComponentContext, Health},
    relabel::Rules,
};
use failures::FailureLog;
use syntax::{ByteSize, Object};
use tokio_util::sync::CancellationToken;

use crate::MetricsReceiver;
pub(super) use job::{Job, Kept};
use limits::{Limits, Validation};
pub(super) use protocol::Protocol;
pub(super) use target::one as resolve_one;

/// Whom to ask, and how.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Who takes the series.
    #[attr]
    pub(super) forward_to: Vec<MetricsReceiver>,
    /// Whom to ask: `__address__` says where.
    #[attr]
    pub(super) targets: Vec<Target>,
    #[squash]
    pub(super) client: HttpClientArguments,
    /// Bytes that an answer may have once it is decompressed; 0 is no bound.
    #[attr(default = "0B")]
    pub(super) body_size_limit: ByteSize,
    /// Whether targets are shared out in the cluster.
    #[block]
    pub(super) clustering: Option<Clustering>,
    /// Whether classic histograms become native ones with custom buckets, which only remote write 2.0
    /// can send.
    #[attr(default = false)]
    pub(super) convert_classic_histograms_to_nhcb: bool,
    /// Whether answers may be compressed with gzip.
    #[attr(default = true)]
    pub(super) enable_compression: bool,
    /// The old name for asking for protobuf first, and for native histograms.
    #[attr(default = false)]
    pub(super) enable_protobuf_negotiation: bool,
    /// Whether series get their family's type and unit as the labels `__type__` and `__unit__`.
    #[attr(default = false)]
    pub(super) enable_type_and_unit_labels: bool,
    /// Whether each target also has `scrape_timeout_seconds`, `scrape_sample_limit` and
    /// `scrape_body_size_bytes`.
    #[attr(default = false)]
    pub(super) extra_metrics: bool,
    /// Whether labels of a series win over labels of its target of the same name. Otherwise those of
    /// the series are called `exported_...`.
    #[attr(default = false)]
    pub(super) honor_labels: bool,
    /// Whether descriptions of families are handed on, with each scrape.
    #[attr(default = false)]
    pub(super) honor_metadata: bool,
    /// Whether times that targets write count, instead of the time at which they were asked.
    #[attr(default = true)]
    pub(super) honor_timestamps: bool,
    /// Value of the label `job` where a target has none; the component's name if empty.
    #[attr(default)]
    pub(super) job_name: String,
    /// Labels that a series may have; 0 is no bound.
    #[attr(default = 0)]
    pub(super) label_limit: u64,
    /// Bytes that the name of a label may have; 0 is no bound.
    #[attr(default = 0)]
    pub(super) label_name_length_limit: u64,
    /// Bytes that the value of a label may have; 0 is no bound.
    #[attr(default = 0)]
    pub(super) label_value_length_limit: u64,
    /// How targets are asked to write names that old Prometheus does not take: `allow-utf-8`,
    /// `underscores`, `dots` or `values`.
    #[attr(default)]
    pub(super) metric_name_escaping_scheme: String,
    /// Which names are taken: `legacy` or `utf8`.
    #[attr(default = Validation::Legacy)]
    pub(super) metric_name_validation_scheme: Validation,
    /// Path on the target.
    #[attr(default = "/metrics")]
    pub(super) metrics_path: String,
    /// Buckets that a native histogram may have; one with more is made coarser, and if that does not
    /// help, the scrape fails. 0 is no bound.
    #[attr(default = 0)]
    pub(super) native_histogram_bucket_limit: u64,
    /// By what factor the buckets of a native histogram must grow at least; one with finer buckets is
    /// made coarser. 0 is no bound.
    #[attr(default = 0.0)]
    pub(super) native_histogram_min_bucket_factor: f64,
    /// Parameters of the request.
    #[attr(default)]
    pub(super) params: BTreeMap<String, Vec<String>>,
    /// Samples that an answer may have; 0 is no bound.
    #[attr(default = 0)]
    pub(super) sample_limit: u64,
    /// `http` or `https`.
    #[attr(default = "http")]
    pub(super) scheme: String,
    /// Whether the classic series of native histograms are taken too, and of those that
    /// `convert_classic_histograms_to_nhcb` makes native.
    #[attr(default = false)]
    pub(super) scrape_classic_histograms: bool,
    /// File to which failed scrapes are appended, a line of JSON each.
    #[attr(default)]
    pub(super) scrape_failure_log_file: String,
    /// How an answer is read that does not say what it is. With `""` such a scrape fails.
    #[attr(default = Protocol::Text0)]
    pub(super) scrape_fallback_protocol: Protocol,
    /// How often each target is asked.
    #[attr(default = "60s")]
    pub(super) scrape_interval: Duration,
    /// Whether native histograms are taken, which only protobuf has.
    #[attr(default = false)]
    pub(super) scrape_native_histograms: bool,
    /// Forms in which answers are wanted, best first.
    #[attr(default = ["OpenMetricsText1.0.0", "OpenMetricsText0.0.1", "PrometheusText1.0.0", "PrometheusText0.0.4"])]
    pub(super) scrape_protocols: Vec<Protocol>,
    /// How long a target may take to answer.
    #[attr(default = "10s")]
    pub(super) scrape_timeout: Duration,
    /// Whether a zero is written at the time at which a series began to count, if that was since this
    /// component asks. OpenMetrics' `_created` series are taken for that, and not handed on.
    #[attr(default = false)]
    pub(super) start_timestamp_zero_ingestion: bool,
    /// Targets that there may be; with more, no target is asked. 0 is no bound.
    #[attr(default = 0)]
    pub(super) target_limit: u64,
    /// Whether series with times of their own are said to have ended when they are gone.
    #[attr(default = false)]
    pub(super) track_timestamps_staleness: bool,
}

impl Default for Arguments {
    /// What they are where a block says nothing of them.
    fn default() -> Self {
        Self {
            forward_to: Vec::new(),
            targets: Vec::new(),
            client: HttpClientArguments::default(),
            body_size_limit: ByteSize::default(),
            clustering: None,
            convert_classic_histograms_to_nhcb: false,
            enable_compression: true,
            enable_protobuf_negotiation: false,
            enable_type_and_unit_labels: false,
            extra_metrics: false,
            honor_labels: false,
            honor_metadata: false,
            honor_timestamps: true,
            job_name: String::new(),
            label_limit: 0,
            label_name_length_limit: 0,
            label_value_length_limit: 0,
            metric_name_escaping_scheme: String::new(),
            metric_name_validation_scheme: Validation::Legacy,
            metrics_path: "/metrics".to_owned(),
            native_histogram_bucket_limit: 0,
            native_histogram_min_bucket_factor: 0.0,
            params: BTreeMap::new(),
            sample_limit: 0,
            scheme: "http".to_owned(),
            scrape_classic_histograms: false,
            scrape_failure_log_file: String::new(),
            scrape_fallback_protocol: Protocol::Text0,
            scrape_interval: Duration::from_secs(60),
            scrape_native_histograms: false,
            scrape_protocols: Protocol::DEFAULT.to_vec(),
            scrape_timeout: Duration::from_secs(10),
            start_timestamp_zero_ingestion: false,
            target_limit: 0,
            track_timestamps_staleness: false,
        }
    }
}

impl Arguments {
    pub(super) fn check(&self) -> Result<(), (&'static str, String)> {
        if self.scrape_interval.is_zero() {
            return Err(("scrape_interval", "must be above zero".to_owned()));
        }
        if self.scrape_timeout.is_zero() || self.scrape_timeout > self.scrape_interval {
            let why = "must be above zero and not above scrape_interval";
            return Err(("scrape_timeout", why.to_owned()));
        }
        if !matches!(self.scheme.as_str(), "http" | "https") {
            return Err(("scheme", "must be \"http\" or \"https\"".to_owned()));
        }
        if self.enable_protobuf_negotiation && self.scrape_protocols != Protocol::DEFAULT {
            let why = "and scrape_protocols are both set, keep scrape_protocols";
            return Err(("enable_protobuf_negotiation", why.to_owned()));
        }
        self.check_protocols()?;
        self.check_escaping()
    }

    fn check_protocols(&self) -> Result<(), (&'static str, String)> {
        let protocols = &self.scrape_protocols;
        if protocols.contains(&Protocol::Unset) {
            let why = "has an empty text in it, which is no form of answers";
            return Err(("scrape_protocols", why.to_owned()));
        }
        if let Some(twice) =
            (1..protocols.len()).find(|at| protocols[..*at].contains(&protocols[*at]))
        {
            let why = format!("has {:?} twice", protocols[twice].as_str());
            return Err(("scrape_protocols", why));
        }
        if self.wants_native() && !self.protocols().contains(&Protocol::Proto) {
            let why = "has no PrometheusProto, which alone has native histograms";
            return Err(("scrape_protocols", why.to_owned()));
        }
        Ok(())
    }

    fn check_escaping(&self) -> Result<(), (&'static str, String)> {
        const ARGUMENT: &str = "metric_name_escaping_scheme";
        match (self.escaping(), self.metric_name_validation_scheme) {
            ("underscores" | "dots" | "values", _) | ("allow-utf-8", Validation::Utf8) => Ok(()),
            ("allow-utf-8", Validation::Legacy) => {
                let why =
                    "is \"allow-utf-8\", which needs metric_name_validation_scheme = \"utf8\"";
                Err((ARGUMENT, why.to_owned()))
            }
            _ => {
                let why = "must be \"allow-utf-8\", \"underscores\", \"dots\" or \"values\"";
                Err((ARGUMENT, why.to_owned()))
            }
        }
    }

    fn escaping(&self) -> &str {
        match (
            self.metric_name_escaping_scheme.as_str(),
            self.metric_name_validation_scheme,
        ) {
            ("", Validation::Legacy) => "underscores",
            ("", Validation::Utf8) => "allow-utf-8",
            (scheme, _) => scheme,
        }
    }

    fn wants_native(&self) -> bool {
        self.scrape_native_histograms || self.enable_protobuf_negotiation
    }

    fn protocols(&self) -> Vec<Protocol> {
        match self.wants_native() && self.scrape_protocols == Protocol::DEFAULT {
            true => Protocol::NATIVE.to_vec(),
            false => self.scrape_protocols.clone(),
        }
    }

    fn limits(&self) -> Limits {
        Limits {
            samples: self.sample_limit,
            labels: self.label_limit,
            name_bytes: self.label_name_length_limit,
            value_bytes: self.label_value_length_limit,
            validation: self.metric_name_validation_scheme,
            buckets: self.native_histogram_bucket_limit,
            schema: limits::schema_for(self.native_histogram_min_bucket_factor),
        }
    }
}

/// It exports nothing.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {}

/// The targets of one configuration.
#[derive(Debug)]
pub struct Component {
    arguments: Arguments,
    client: HttpClient,
    ctx: ComponentContext,
    statuses: Arc<Statuses>,
    /// What is wrong with targets that are left out.
    faults: Vec<String>,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, String> {
        let (targets, faults) = target::resolve(&arguments, ctx.id());
        Ok(Self {
            client: HttpClient::new(&arguments.client)?,
            arguments,
            ctx,
            statuses: Arc::new(Statuses::new(targets)),
            faults,
        })
    }

    fn exports(&self) -> Exports {
        Exports {}
    }

    fn debug_info(&self) -> Vec<(&'static str, Object)> {
        let job = match self.arguments.job_name.as_str() {
            "" => self.ctx.id(),
            name => name,
        };
        self.statuses.show(job)
    }

    fn targets_down(&self) -> Option<graph::TargetsDown> {
        self.statuses.down()
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), String> {
        let kept: Arc<Kept> = self.ctx.reload_state();
        let failures = self.failure_log().await;
        let (client, rules) = (self.client.clone(), Rules::default());
        let job = Job::new(&self.arguments, client, rules, &self.ctx, &kept);
        let mut job = job.with_failures(failures);
        schedule::report(&self.ctx, &self.faults);
        let (targets, limit) = (self.statuses.targets().len(), self.arguments.target_limit);
        if limit > 0 && targets as u64 > limit {
            job = job.with_too_many();
            self.ctx.report(Health::unhealthy(format!(
                "there are {targets} targets and target_limit is {limit}: none is asked"
            )));
        }
        let (job, clustering) = (Arc::new(job), self.arguments.clustering.as_ref());
        let (statuses, pool) = (self.statuses.clone(), kept.pool.clone());
        let _letterbox = clustering.filter(|it| it.enabled).map(|_| {
            let letterbox = Arc::new(HandoffInbox(kept.letters.clone()));
            self.ctx
                .services()
                .tier()
                .open_door(self.ctx.id(), letterbox)
        });
        schedule::run(job, &self.ctx, statuses, pool, clustering, stop).await;
        Ok(())
    }
}

impl Component {
    /// The file for failed scrapes. If it cannot be opened, targets are asked all the same.
    async fn failure_log(&self) -> Option<FailureLog> {
        let (path, id) = (&self.arguments.scrape_failure_log_file, self.ctx.id());
        if path.is_empty() {
            return None;
        }
        let job = match self.arguments.job_name.as_str() {
            "" => id,
            name => name,
        };
        match FailureLog::open(path, job).await {
            Ok(log) => Some(log),
            Err(error) => {
                tracing::error!(component = %id, "{error}");
                self.ctx.report(Health::unhealthy(error));
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_block_is_the_default() {
        let text = "targets = []\nforward_to = []";
        let decoded = common::testing::decode::<Arguments>(text).unwrap();
        assert_eq!(decoded, Arguments::default());
    }
}
