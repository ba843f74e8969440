//! Collects queries, wait events, execution plans and table definitions from MySQL and MariaDB servers.
//!
//! ```alloy
//! database_observability.mysql "orders" {
//!     data_source_name = "corten:p@ss@tcp(127.0.0.1:3306)/"
//!     forward_to       = [loki.write.default.receiver]
//! }
//!
//! prometheus.scrape "orders" {
//!     targets    = database_observability.mysql.orders.targets
//!     forward_to = [prometheus.remote_write.mimir.receiver]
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
//! The Performance Schema must be enabled. MySQL needs these settings for wait events; MariaDB needs all of them:
//!
//! ```ini
//! performance_schema = ON
//! performance_schema_consumer_events_statements_current = ON
//! performance_schema_consumer_events_statements_history = ON
//! performance_schema_consumer_events_waits_current = ON
//! performance_schema_consumer_events_waits_history = ON
//! ```
//!
//! The user needs these privileges:
//!
//! ```sql
//! CREATE USER corten@'127.0.0.1' IDENTIFIED BY '...' WITH MAX_USER_CONNECTIONS 5;
//! GRANT PROCESS, REPLICATION CLIENT, SELECT, SHOW VIEW ON *.* TO corten@'127.0.0.1';
//! GRANT SLAVE MONITOR ON *.* TO corten@'127.0.0.1'; -- MariaDB only
//! ```
//!
//! With `SELECT` on `performance_schema.*` only, tables and plans are not collected. Queries are never executed to
//! obtain a plan. Literal values are redacted unless `disable_query_redaction` is set.
//!
//! Log entries have the labels `job`, `instance`, `server_id` and `op`, which is one of `query_sample`, `wait_event`,
//! `query_association`, `query_parsed_table_name`, `table_detection`, `create_statement`, `explain_plan_output`,
//! `query_data_locks` and `health_status`. Plans and locks are not available on MariaDB.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use collectors::{
    mysql::DataSource,
    observability::{
        EXCLUDED,
        mysql::{ExplainPlanOptions, MysqlObserverOptions, ObservedServer, QuerySampleOptions},
    },
};
use engine::{
    discovery::Target,
    graph::{self, ArgumentChange, ComponentContext, ComponentError, UpdateResult},
};
use parking_lot::Mutex;
use support::{
    ArgumentError, ArgumentWarning, receivers::loki::LogsReceiver, sharding::ClusteringBlock,
};
use syntax::Secret;
use tokio_util::sync::CancellationToken;

use super::{
    blocks::{CloudProvider, CollectorSelection, check_interval, check_ratio},
    watch::{DatabaseMonitor, MonitoredDatabase},
};
use crate::exporter::mysql as exporter;

/// The available collectors and whether each is enabled by default.
const COLLECTORS: &[(&str, bool)] = &[
    ("explain_plans", true),
    ("locks", false),
    ("query_details", true),
    ("query_samples", true),
    ("schema_details", true),
    ("setup_actors", true),
    ("setup_consumers", true),
];

/// The argument that permits changes to the server's settings.
const ALLOWING: &str = "allow_update_performance_schema_settings";

/// Arguments of `database_observability.mysql`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// The data source name in the Go driver's format: `user:password@tcp(host:3306)/`. Required
    /// unless `database_instance` blocks are set.
    #[attr(default)]
    data_source_name: Secret,
    /// Receivers to forward log entries to.
    #[attr]
    forward_to: Vec<LogsReceiver>,
    /// Targets of an external exporter for the same server. If empty, this component exposes the
    /// server's metrics.
    #[attr(default)]
    targets: Vec<Target>,
    /// Collectors to enable in addition to the defaults: `locks`, or any listed in
    /// `disable_collectors`.
    #[attr(default)]
    enable_collectors: Vec<String>,
    /// Collectors to disable, unless listed in `enable_collectors`: `explain_plans`,
    /// `query_details`, `query_samples`, `schema_details`, `setup_actors`, `setup_consumers`.
    #[attr(default)]
    disable_collectors: Vec<String>,
    /// Schemas to exclude, in addition to the system schemas.
    #[attr(default = EXCLUDED.map(str::to_owned).to_vec())]
    exclude_schemas: Vec<String>,
    /// Allows `auto_enable_setup_consumers` and `auto_update_setup_actors` to change Performance
    /// Schema settings.
    #[attr(default)]
    allow_update_performance_schema_settings: bool,
    /// The servers to monitor, if there are several.
    #[block(name = "database_instance")]
    databases: Vec<DatabaseInstance>,
    /// Distributes the servers across the Corten cluster, so that one node monitors each.
    #[block]
    clustering: Option<ClusteringBlock>,
    /// The cloud provider that hosts the database. AWS and Azure are detected from the host name.
    #[block]
    cloud_provider: Option<CloudProvider>,
    /// Configures the check of Performance Schema consumers.
    #[block(default)]
    setup_consumers: SetupConsumers,
    /// Configures the check of whether this component's own queries are instrumented.
    #[block(default)]
    setup_actors: SetupActors,
    /// Configures collection of queries and the tables they use.
    #[block(default)]
    query_details: QueryDetails,
    /// Configures collection of table definitions.
    #[block(default)]
    schema_details: SchemaDetails,
    /// Configures collection of execution plans.
    #[block(default)]
    explain_plans: ExplainPlans,
    /// Configures collection of queries blocked by locks.
    #[block(default)]
    locks: LocksBlock,
    /// Configures collection of query samples and wait events.
    #[block(default)]
    query_samples: QuerySamples,
    /// Configures the check of the server's monitoring setup.
    #[block(default)]
    health_check: HealthCheck,
    /// Configures the embedded metrics exporter. It uses this component's `data_source_name`.
    #[block]
    prometheus_exporter: Option<exporter::Arguments>,
}

/// One of several monitored servers.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct DatabaseInstance {
    #[label]
    name: String,
    /// The data source name in the Go driver's format.
    #[attr]
    data_source_name: Secret,
    /// The cloud provider that hosts the database.
    #[block]
    cloud_provider: Option<CloudProvider>,
}

/// Configures the check of Performance Schema consumers.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct SetupConsumers {
    /// How often to run the check.
    #[attr(default = "1h")]
    collect_interval: Duration,
}

/// Configures the check of whether this component's own queries are instrumented.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct SetupActors {
    /// How often to run the check.
    #[attr(default = "1h")]
    collect_interval: Duration,
    /// Disables instrumentation of this component's queries, so they do not fill the statement
    /// history.
    #[attr(default)]
    auto_update_setup_actors: bool,
}

/// Configures collection of queries and the tables they use.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct QueryDetails {
    /// How often to collect queries.
    #[attr(default = "1m")]
    collect_interval: Duration,
    /// Maximum number of queries to report, most recent first.
    #[attr(default = 250)]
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
    /// How far back the first collection looks for queries.
    #[attr(default = "24h")]
    initial_lookback: Duration,
}

/// Configures collection of queries blocked by locks.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct LocksBlock {
    /// How often to collect locks.
    #[attr(default = "30s")]
    collect_interval: Duration,
    /// Minimum lock wait time to report.
    #[attr(default = "1s")]
    threshold: Duration,
}

/// Configures collection of query samples and wait events.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct QuerySamples {
    /// How often to collect samples.
    #[attr(default = "10s")]
    collect_interval: Duration,
    /// Reports queries and errors unredacted, including literal values.
    #[attr(default)]
    disable_query_redaction: bool,
    /// Enables the Performance Schema consumers that samples require.
    #[attr(default)]
    auto_enable_setup_consumers: bool,
    /// How often to re-enable those consumers.
    #[attr(default = "1h")]
    setup_consumers_check_interval: Duration,
    /// Minimum query duration to report.
    #[attr(default = "0s")]
    sample_min_duration: Duration,
    /// Minimum wait event duration to report.
    #[attr(default = "1us")]
    wait_event_min_duration: Duration,
    /// Classifies wait events into categories common to all databases, reports them as
    /// `wait_event_v2` and counts them.
    #[attr(default)]
    enable_pre_classified_wait_events: bool,
}

/// Configures the check of the server's monitoring setup.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct HealthCheck {
    /// How often to run the check.
    #[attr(default = "1h")]
    collect_interval: Duration,
}

impl DatabaseInstance {
    fn check(&self) -> Result<(), ArgumentError> {
        parse_source(&self.data_source_name).map(drop)
    }
}

impl SetupConsumers {
    fn check(&self) -> Result<(), ArgumentError> {
        check_interval(self.collect_interval)
    }
}

impl SetupActors {
    fn check(&self) -> Result<(), ArgumentError> {
        check_interval(self.collect_interval)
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

impl LocksBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        check_interval(self.collect_interval)
    }
}

impl QuerySamples {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.setup_consumers_check_interval.is_zero() {
            Err(ArgumentError::new(
                "setup_consumers_check_interval",
                "must be above zero",
            ))
        } else {
            check_interval(self.collect_interval)
        }
    }

    fn warnings(&self) -> Vec<ArgumentWarning> {
        let statement = self.sample_min_duration;
        let wait = self.wait_event_min_duration;
        let why = "is above sample_min_duration: queries with a duration between the two are \
             reported without wait events";
        let is_odd = !statement.is_zero() && wait > statement;
        let warning = ("wait_event_min_duration", why.to_owned());
        is_odd.then_some(warning).into_iter().collect()
    }
}

impl HealthCheck {
    fn check(&self) -> Result<(), ArgumentError> {
        check_interval(self.collect_interval)
    }
}

fn parse_source(name: &Secret) -> Result<DataSource, ArgumentError> {
    DataSource::parse(name.expose()).map_err(|error| ArgumentError::new("data_source_name", error))
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.databases.is_empty() {
            if self.data_source_name.expose().is_empty() {
                let why = "must be set unless there is a database_instance block";
                return Err(ArgumentError::new("data_source_name", why));
            }
            if self.prometheus_exporter.is_some() && !self.targets.is_empty() {
                let why = "and the block prometheus_exporter are mutually exclusive: metrics come from one exporter";
                return Err(ArgumentError::new("targets", why));
            }
            return parse_source(&self.data_source_name).map(drop);
        }

        let alone = [
            (
                "data_source_name",
                !self.data_source_name.expose().is_empty(),
            ),
            ("targets", !self.targets.is_empty()),
            ("cloud_provider", self.cloud_provider.is_some()),
        ];
        if let Some((name, _)) = alone.into_iter().find(|(_, is_set)| *is_set) {
            let why = "cannot be combined with database_instance blocks";
            return Err(ArgumentError::new(name, why));
        }

        let mut names = BTreeSet::new();
        let mut instances = BTreeSet::new();
        for database in &self.databases {
            let name = &database.name;
            let instance = parse_source(&database.data_source_name)?.instance();
            if !names.insert(name) {
                return Err(ArgumentError::new(
                    "database_instance",
                    format!("has the duplicate label {name:?}"),
                ));
            }
            if !instances.insert(instance.clone()) {
                return Err(ArgumentError::new(
                    "database_instance",
                    format!("{name:?} uses the same server as another block: {instance}"),
                ));
            }
        }
        Ok(())
    }

    fn warnings(&self) -> Vec<ArgumentWarning> {
        let mut warnings = self.choice().warnings();
        let changes = [
            (
                "setup_actors",
                "auto_update_setup_actors",
                self.setup_actors.auto_update_setup_actors,
            ),
            (
                "query_samples",
                "auto_enable_setup_consumers",
                self.query_samples.auto_enable_setup_consumers,
            ),
        ];

        let is_allowed = self.allow_update_performance_schema_settings;
        for (block, name, _) in changes
            .into_iter()
            .filter(|(.., is_set)| *is_set && !is_allowed)
        {
            warnings.push((block, format!("ignores {name}: {ALLOWING} is not set")));
        }
        if self
            .prometheus_exporter
            .as_ref()
            .is_some_and(exporter::Arguments::has_source)
        {
            let why = "ignores its own data_source_name and uses this component's servers";
            warnings.push(("prometheus_exporter", why.to_owned()));
        }
        warnings
    }

    fn choice(&self) -> CollectorSelection<'_> {
        CollectorSelection {
            enabled: &self.enable_collectors,
            disabled: &self.disable_collectors,
            known: COLLECTORS,
        }
    }

    /// Returns the name, data source name and cloud provider of each server.
    fn servers(&self) -> Vec<(&str, &Secret, Option<&CloudProvider>)> {
        if self.databases.is_empty() {
            return vec![("", &self.data_source_name, self.cloud_provider.as_ref())];
        }
        let databases = self.databases.iter();
        databases
            .map(|database| {
                let provider = database.cloud_provider.as_ref();
                (&*database.name, &database.data_source_name, provider)
            })
            .collect()
    }

    fn options(
        &self,
        source: DataSource,
        provider: Option<&CloudProvider>,
    ) -> MysqlObserverOptions {
        let choice = self.choice();
        let is_allowed = self.allow_update_performance_schema_settings;
        let samples = &self.query_samples;
        let sets_up = samples.auto_enable_setup_consumers && is_allowed;
        let samples = QuerySampleOptions {
            interval: samples.collect_interval,
            shows_texts: samples.disable_query_redaction,
            statement_min: samples.sample_min_duration,
            wait_min: samples.wait_event_min_duration,
            sorts_waits: samples.enable_pre_classified_wait_events,
            sets_up: sets_up.then_some(samples.setup_consumers_check_interval),
        };

        let plans = &self.explain_plans;
        let plans = ExplainPlanOptions {
            interval: plans.collect_interval,
            ratio: plans.per_collect_ratio,
            lookback: plans.initial_lookback,
        };
        let details = &self.query_details;
        let locks = &self.locks;
        let actors = &self.setup_actors;
        let statements = (details.collect_interval, details.statements_limit);
        let locks = (locks.collect_interval, locks.threshold);
        let actors = (
            actors.collect_interval,
            actors.auto_update_setup_actors && is_allowed,
        );
        let schema = self.schema_details.collect_interval;
        let consumers = self.setup_consumers.collect_interval;

        MysqlObserverOptions {
            source,
            provider: provider.and_then(CloudProvider::provider),
            excluded_schemas: self.exclude_schemas.clone(),
            samples: choice.has("query_samples").then_some(samples),
            statements: choice.has("query_details").then_some(statements),
            schema: choice.has("schema_details").then_some(schema),
            plans: choice.has("explain_plans").then_some(plans),
            locks: choice.has("locks").then_some(locks),
            consumers: choice.has("setup_consumers").then_some(consumers),
            actors: choice.has("setup_actors").then_some(actors),
            checks: self.health_check.collect_interval,
        }
    }
}

/// Exported fields.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// Scrape targets: this component's metrics and `targets`. Set once the servers are identified.
    #[attr]
    targets: Vec<Target>,
}

/// The `database_observability.mysql` component.
#[derive(Debug)]
pub struct Component {
    watch: DatabaseMonitor<ObservedServer>,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, ComponentError> {
        let mut databases = Vec::new();
        for (name, secret, provider) in arguments.servers() {
            let source = parse_source(secret)?;
            let exporter = match arguments.prometheus_exporter.clone() {
                Some(exporter) => exporter.into_collector(source.clone()),
                None => exporter::default_collector(source.clone()),
            };
            let observer =
                ObservedServer::new(arguments.options(source.clone(), provider), exporter);
            databases.push(MonitoredDatabase {
                name: name.to_owned(),
                instance: source.instance(),
                provider: observer.provider(),
                observer,
                look: Mutex::default(),
            });
        }
        let Arguments {
            forward_to,
            clustering,
            targets,
            ..
        } = arguments;
        Ok(Self {
            watch: DatabaseMonitor::new(ctx, forward_to, clustering, databases, targets),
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
        }
    }

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), ComponentError> {
        let publish = || self.watch.ctx().publish(&graph::Component::exports(&*self));
        self.watch.run(&stop, publish).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use support::testing::{decode, warnings};

    #[test]
    fn accepts_alloy_arguments() {
        let text = r#"
            forward_to        = []
            enable_collectors = ["locks"]
            disable_collectors = ["setup_actors"]
            allow_update_performance_schema_settings = true

            database_instance "orders" {
                data_source_name = "u:secret@tcp(a:3306)/"

                cloud_provider {
                    gcp {
                        connection_name = "shop:us-central1:db"
                    }
                }
            }

            database_instance "billing" {
                data_source_name = "u:secret@tcp(b:3306)/"
            }

            query_samples {
                auto_enable_setup_consumers = true
            }

            clustering {
                enabled = true
            }"#;
        assert_eq!(warnings::<Arguments>(text), [""; 0]);
        let arguments = decode::<Arguments>(text).unwrap();
        let servers = arguments.servers();
        let names: Vec<&str> = servers.iter().map(|(name, ..)| *name).collect();
        assert_eq!(names, ["orders", "billing"]);
        let (_, secret, provider) = servers[0];
        let options = arguments.options(parse_source(secret).unwrap(), provider);
        assert_eq!(options.provider.unwrap().region, "us-central1");
        assert_eq!(
            options.locks,
            Some((Duration::from_secs(30), Duration::from_secs(1)))
        );
        assert_eq!(
            (options.actors, options.consumers),
            (None, Some(Duration::from_secs(3600)))
        );
        assert_eq!(options.statements, Some((Duration::from_secs(60), 250)));
        let samples = options.samples.unwrap();
        assert_eq!(samples.sets_up, Some(Duration::from_secs(3600)));
        assert_eq!(samples.wait_min, Duration::from_micros(1));
        assert_eq!(options.plans.unwrap().lookback, Duration::from_secs(86400));
    }

    #[test]
    fn reports_invalid_and_ignored_arguments() {
        let one = "database_instance \"a\" { data_source_name = \"u:secret@tcp(a)/\" }\n";
        let two = "database_instance \"b\" { data_source_name = \"v:secret@tcp(a:3306)/\" }";
        for (text, named) in [
            (String::new(), "data_source_name must be set"),
            (format!("{one}{one}"), "has the duplicate label \"a\""),
            (
                format!("{one}{two}"),
                "uses the same server as another block: tcp(a:3306)/",
            ),
            (
                format!("{one}cloud_provider {{ }}"),
                "cannot be combined with database_instance",
            ),
        ] {
            let error = decode::<Arguments>(&format!("forward_to = []\n{text}")).unwrap_err();
            assert!(error.contains(named), "{error}");
        }
        let text = "forward_to = []\ndata_source_name = \"u:secret@tcp(a)/\"\nsetup_actors {\n\
                    auto_update_setup_actors = true\n}\nquery_samples {\nsample_min_duration = \"1ms\"\n\
                    wait_event_min_duration = \"1s\"\n}";
        assert_eq!(warnings::<Arguments>(text).len(), 2);
    }
}
