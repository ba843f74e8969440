//! Collects queries, wait events, execution plans, table definitions and logged errors from a PostgreSQL server.
//!
//! ```alloy
//! database_observability.postgres "orders" {
//!     data_source_name = "postgresql://corten:" + encoding.url_encode("p@ss") + "@127.0.0.1:5432/postgres"
//!     forward_to       = [loki.write.default.receiver]
//! }
//!
//! prometheus.scrape "orders" {
//!     targets    = database_observability.postgres.orders.targets
//!     forward_to = [prometheus.remote_write.mimir.receiver]
//! }
//!
//! loki.source.file "orders" {
//!     targets    = [{__path__ = "/var/log/postgresql/postgresql.log"}]
//!     forward_to = [database_observability.postgres.orders.logs_receiver]
//! }
//!
//! loki.write "default" {
//!     endpoint {
//!         url = "http://127.0.0.1:3100/loki/api/v1/push"
//!     }
//! }
//!
//! prometheus.remote_write "mimir" {
//!     endpoint {
//!         url = "http://127.0.0.1:9009/api/v1/push"
//!     }
//! }
//! ```
//!
//! Requires version 14 or later with `pg_stat_statements` in `shared_preload_libraries`. Run this in the configured
//! database:
//!
//! ```sql
//! CREATE EXTENSION pg_stat_statements;
//! CREATE ROLE corten LOGIN PASSWORD '...' CONNECTION LIMIT 5;
//! GRANT pg_monitor, pg_read_all_data TO corten;
//! ```
//!
//! Only plans require `pg_read_all_data`. Queries are never executed to obtain a plan. Literal values are redacted
//! unless `disable_query_redaction` is set.
//!
//! Log entries have the labels `job`, `instance`, `server_id` and `op`, which is one of `query_sample`, `wait_event`,
//! `query_association`, `query_parsed_table_name`, `table_detection`, `create_statement`, `explain_plan_output`,
//! `health_status` and, if enabled in `logs`, `error_message`. Error detection requires the server's `log_line_prefix`
//! to be `%m:%r:%u@%d:[%p]:%l:%e:%s:%v:%x:%c:%q%a`.

use std::{sync::Arc, time::Duration};

use collectors::{
    observability::{
        EXCLUDED,
        postgres::{
            EXCLUDED_USERS, ObservedServer, PostgresObserverOptions, QuerySampleOptions,
            errors::ParsedLogLine,
        },
    },
    postgres::DataSource,
};
use engine::{
    batch::{Batch, ConsumeFuture, Consumer, StagedWrites},
    discovery::Target,
    graph::{self, ArgumentChange, ComponentContext, ComponentError, UpdateResult},
    ledger::ItemOutcome,
};
use parking_lot::Mutex;
use support::{ArgumentError, ArgumentWarning, receivers::loki::LogsReceiver};
use syntax::Secret;
use tokio_util::sync::CancellationToken;

use super::{
    blocks::{CloudProvider, CollectorSelection, check_interval, check_ratio},
    watch::{DatabaseMonitor, MonitoredDatabase},
};
use crate::exporter::postgres as exporter;

/// The available collectors. All are enabled by default.
const COLLECTORS: &[(&str, bool)] = &[
    ("explain_plans", true),
    ("query_details", true),
    ("query_samples", true),
    ("schema_details", true),
];

/// Arguments of `database_observability.postgres`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// Connection string for the database that has `pg_stat_statements`: a URL, or pairs such as
    /// `host=db dbname=app`.
    #[attr]
    data_source_name: Secret,
    /// Receivers to forward log entries to.
    #[attr]
    forward_to: Vec<LogsReceiver>,
    /// Targets of an external exporter for the same server. If empty, this component exposes the
    /// server's metrics.
    #[attr(default)]
    targets: Vec<Target>,
    /// Collectors to enable in addition to the defaults: `explain_plans`, `query_details`,
    /// `query_samples`, `schema_details`.
    #[attr(default)]
    enable_collectors: Vec<String>,
    /// Collectors to disable, unless listed in `enable_collectors`.
    #[attr(default)]
    disable_collectors: Vec<String>,
    /// Databases to exclude.
    #[attr(default = EXCLUDED.map(str::to_owned).to_vec())]
    exclude_databases: Vec<String>,
    /// Users whose queries are excluded.
    #[attr(default = EXCLUDED_USERS.map(str::to_owned).to_vec())]
    exclude_users: Vec<String>,
    /// Also excludes the user in `data_source_name`.
    #[attr(default = true)]
    exclude_current_user: bool,
    /// The cloud provider that hosts the database. AWS and Azure are detected from the host name.
    #[block]
    cloud_provider: Option<CloudProvider>,
    /// Configures collection of query samples and wait events.
    #[block(default)]
    query_samples: QuerySamples,
    /// Configures collection of queries and the tables they use.
    #[block(default)]
    query_details: QueryDetails,
    /// Configures collection of table definitions.
    #[block(default)]
    schema_details: SchemaDetails,
    /// Configures collection of execution plans.
    #[block(default)]
    explain_plans: ExplainPlans,
    /// Configures the check of the server's monitoring setup.
    #[block(default)]
    health_check: HealthCheck,
    /// Collects errors from the server's log.
    #[block(default)]
    logs: LogsBlock,
    /// Configures the embedded metrics exporter. It uses this component's data source instead of
    /// `data_source_names`.
    #[block]
    prometheus_exporter: Option<exporter::Arguments>,
}

/// Configures collection of query samples and wait events.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct QuerySamples {
    /// How often to sample sessions.
    #[attr(default = "10s")]
    collect_interval: Duration,
    /// Reports queries unredacted, including literal values.
    #[attr(default)]
    disable_query_redaction: bool,
    /// Overrides the top-level argument, for query samples only.
    #[attr]
    exclude_current_user: Option<bool>,
    /// Classifies wait events into categories common to all databases and reports them as
    /// `wait_event_v2`.
    #[attr(default)]
    enable_pre_classified_wait_events: bool,
}

/// Configures collection of queries and the tables they use.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct QueryDetails {
    /// How often to collect queries.
    #[attr(default = "1m")]
    collect_interval: Duration,
    /// Maximum number of queries to report, most time-consuming first.
    #[attr(default = 100)]
    statements_limit: u64,
}

/// Configures collection of table definitions.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct SchemaDetails {
    /// How often to collect tables.
    #[attr(default = "1m")]
    collect_interval: Duration,
    /// Whether to cache table definitions.
    #[attr(unused = "table definitions are reported every 30 minutes")]
    cache_enabled: Option<bool>,
    /// The maximum number of table definitions to cache.
    #[attr(unused = "table definitions are reported every 30 minutes")]
    cache_size: Option<i64>,
    /// How long to cache a table definition.
    #[attr(unused = "table definitions are reported every 30 minutes")]
    cache_ttl: Option<Duration>,
}

/// Configures collection of execution plans.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct ExplainPlans {
    /// How often to collect plans. Each query's plan is reported at most once in 30 minutes.
    #[attr(default = "1m")]
    collect_interval: Duration,
    /// Fraction of the queries to explain in each collection.
    #[attr(default = 1.0)]
    per_collect_ratio: f64,
}

/// Configures the check of the server's monitoring setup.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct HealthCheck {
    /// How often to run the check.
    #[attr(default = "1h")]
    collect_interval: Duration,
}

/// Collects errors from the server's log.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct LogsBlock {
    /// Reports each error as `error_message` with its `query_fingerprint`, which is also added to
    /// `query_association`. Otherwise errors are only counted.
    #[attr(default = false)]
    enable_error_logs_processing: bool,
}

impl QuerySamples {
    fn check(&self) -> Result<(), ArgumentError> {
        check_interval(self.collect_interval)
    }

    fn warnings(&self) -> Vec<ArgumentWarning> {
        let why = "is deprecated: set it outside of query_samples".to_owned();
        let is_set = self.exclude_current_user.is_some();
        is_set
            .then_some(("exclude_current_user", why))
            .into_iter()
            .collect()
    }
}

impl QueryDetails {
    fn check(&self) -> Result<(), ArgumentError> {
        check_interval(self.collect_interval)
    }
}

impl SchemaDetails {
    fn check(&self) -> Result<(), ArgumentError> {
        check_interval(self.collect_interval)
    }
}

impl ExplainPlans {
    fn check(&self) -> Result<(), ArgumentError> {
        check_interval(self.collect_interval)?;
        check_ratio(self.per_collect_ratio)
    }
}

impl HealthCheck {
    fn check(&self) -> Result<(), ArgumentError> {
        check_interval(self.collect_interval)
    }
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.prometheus_exporter.is_some() && !self.targets.is_empty() {
            let why = "and the block prometheus_exporter are mutually exclusive: metrics come from one exporter";
            return Err(ArgumentError::new("targets", why));
        }
        self.source().map(drop)
    }

    fn warnings(&self) -> Vec<ArgumentWarning> {
        let mut found = self.choice().warnings();
        let exporter = self.prometheus_exporter.as_ref();
        if exporter.is_some_and(exporter::Arguments::has_source) {
            let why =
                "ignores its own data_source_names and uses this component's data_source_name";
            found.push(("prometheus_exporter", why.to_owned()));
        }
        found
    }

    fn source(&self) -> Result<DataSource, ArgumentError> {
        let source = DataSource::parse(self.data_source_name.expose());
        source.map_err(|error| ArgumentError::new("data_source_name", error))
    }

    fn choice(&self) -> CollectorSelection<'_> {
        CollectorSelection {
            enabled: &self.enable_collectors,
            disabled: &self.disable_collectors,
            known: COLLECTORS,
        }
    }

    fn options(&self, source: DataSource) -> PostgresObserverOptions {
        let choice = self.choice();
        let samples = &self.query_samples;
        let samples = QuerySampleOptions {
            interval: samples.collect_interval,
            shows_texts: samples.disable_query_redaction,
            excludes_self: samples.exclude_current_user,
            sorts_waits: samples.enable_pre_classified_wait_events,
        };
        let details = &self.query_details;
        let plans = &self.explain_plans;
        let statements = (details.collect_interval, details.statements_limit);
        let plans = (plans.collect_interval, plans.per_collect_ratio);
        let schema = self.schema_details.collect_interval;

        PostgresObserverOptions {
            source,
            provider: self
                .cloud_provider
                .as_ref()
                .and_then(CloudProvider::provider),
            excluded_databases: self.exclude_databases.clone(),
            excluded_users: self.exclude_users.clone(),
            excludes_self: self.exclude_current_user,
            samples: choice.has("query_samples").then_some(samples),
            statements: choice.has("query_details").then_some(statements),
            schema: choice.has("schema_details").then_some(schema),
            plans: choice.has("explain_plans").then_some(plans),
            checks: self.health_check.collect_interval,
            tells_errors: self.logs.enable_error_logs_processing,
        }
    }
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Scrape targets: this component's metrics and `targets`. Set once the server is identified.
    #[attr]
    targets: Vec<Target>,
    /// Receives the server's log lines and scans them for errors.
    #[attr]
    logs_receiver: LogsReceiver,
}

/// The `database_observability.postgres` component.
#[derive(Debug)]
pub struct Component {
    watch: DatabaseMonitor<ObservedServer>,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let source = arguments.source()?;
        let options = arguments.options(source.clone());
        let excluded = &arguments.exclude_databases;
        let exporter = match arguments.prometheus_exporter {
            Some(exporter) => exporter.into_collector(source.clone(), excluded)?,
            None => exporter::default_collector(source.clone(), excluded),
        };
        let observer = ObservedServer::new(options, exporter);
        let database = MonitoredDatabase {
            name: String::new(),
            instance: source.instance(),
            provider: observer.provider(),
            observer,
            look: Mutex::default(),
        };
        Ok(Self {
            watch: DatabaseMonitor::new(
                ctx,
                arguments.forward_to,
                None,
                vec![database],
                arguments.targets,
            ),
        })
    }

    fn update(&self, change: ArgumentChange<'_, Arguments>) -> UpdateResult {
        self.watch.prepare_update(
            &change,
            |arguments| &mut arguments.forward_to,
            |arguments| &mut arguments.targets,
        )
    }

    fn exports(&self) -> Exports {
        Exports {
            targets: self.watch.targets(),
            logs_receiver: LogsReceiver(self.watch.ctx().input()),
        }
    }

    fn consumer(self: &Arc<Self>) -> Option<Arc<dyn Consumer>> {
        Some(self.clone())
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let publish = || self.watch.ctx().publish(&graph::Component::exports(&*self));
        self.watch.run(&stop, publish).await;
        Ok(())
    }
}

impl Consumer for Component {
    /// Counts the errors in the log lines. The lines are not forwarded.
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            let loki = batch.payload.loki()?;
            let lines = loki.streams().iter().flat_map(|stream| &stream.entries);
            let lines: Vec<&str> = lines.map(|entry| &*entry.line).collect();
            let mut staged = StagedWrites::nothing();
            for observer in self.watch.observers() {
                let errors = observer.errors().clone();
                let seen = lines.iter().filter_map(|line| errors.read(line));
                let seen: Vec<ParsedLogLine> = seen.collect();
                staged.effects.then(move || errors.count(&seen));
            }
            let ctx = self.watch.ctx();
            let ledger = ctx.services().ledger();
            let tenant = &batch.context.tenant;
            for outcome in [ItemOutcome::Accepted, ItemOutcome::Delivered] {
                ledger.count(ctx.id(), batch.signal(), tenant, outcome, loki.entries());
            }
            Ok(staged)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use support::testing::{decode, warnings};

    #[test]
    fn accepts_alloy_arguments() {
        let text = r#"
            data_source_name  = "postgres://user:secret@localhost:5432/dbname"
            forward_to        = []
            enable_collectors = ["query_samples", "explain_plans"]
            disable_collectors = ["query_samples", "schema_details"]
            exclude_users     = ["x"]

            cloud_provider {
                aws {
                    arn = "arn:aws:rds:eu-west-1:123:db:orders"
                }
            }

            query_details {
                statements_limit = 5
            }

            prometheus_exporter {
                enabled_collectors = ["stat_statements"]
            }"#;
        assert_eq!(warnings::<Arguments>(text), [""; 0]);
        let arguments = decode::<Arguments>(text).unwrap();
        let options = arguments.options(arguments.source().unwrap());
        assert_eq!(
            options.source.instance(),
            "postgresql://localhost:5432/dbname"
        );
        assert_eq!(options.samples.unwrap().interval, Duration::from_secs(10));
        assert_eq!(options.statements, Some((Duration::from_secs(60), 5)));
        assert_eq!(
            (options.schema, options.plans),
            (None, Some((Duration::from_secs(60), 1.0)))
        );
        assert_eq!(options.checks, Duration::from_secs(3600));
        assert_eq!(options.excluded_databases, EXCLUDED);
        assert_eq!(
            (options.excluded_users, options.excludes_self),
            (vec!["x".to_owned()], true)
        );
        assert_eq!(options.provider.unwrap().account, "123");
    }

    #[test]
    fn reports_invalid_and_ignored_arguments() {
        let start = "data_source_name = \"postgres://u:secret@db/x\"\nforward_to = []\n";
        for (text, named) in [
            (
                "targets = [{a = \"b\"}]\nprometheus_exporter { }",
                "mutually exclusive",
            ),
            (
                "query_samples { collect_interval = \"0s\" }",
                "must be above zero",
            ),
            (
                "explain_plans { per_collect_ratio = 2 }",
                "must be greater than 0 and at most 1",
            ),
            (
                "cloud_provider {\naws {\narn = \"a\"\n}\ngcp {\nconnection_name = \"b\"\n}\n}",
                "another cloud provider",
            ),
        ] {
            let error = decode::<Arguments>(&format!("{start}{text}")).unwrap_err();
            assert!(
                error.contains(named) && !error.contains("secret@"),
                "{error}"
            );
        }

        let text = "disable_collectors = [\"logs\"]\nlogs { enable_error_logs_processing = true }\n\
                    schema_details { cache_size = 5 }\ncloud_provider {\naws {\narn = \"your-rds-db-arn\"\n}\n}";
        let found = warnings::<Arguments>(&format!("{start}{text}"));
        assert_eq!(found.len(), 3, "{found:?}");
    }
}
