//! Tells what a PostgreSQL server does: its statements, what they wait for and how it goes about them, its tables, and
//! the errors in its log.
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
//! It needs version 14 or later with `pg_stat_statements` in `shared_preload_libraries`, and in the database that is
//! named:
//!
//! ```sql
//! CREATE EXTENSION pg_stat_statements;
//! CREATE ROLE corten LOGIN PASSWORD '...' CONNECTION LIMIT 5;
//! GRANT pg_monitor, pg_read_all_data TO corten;
//! ```
//!
//! Plans are asked for with `pg_read_all_data` alone; without it the rest is told. No statement is run for them. What
//! users wrote into their statements is not told unless `disable_query_redaction` is set.
//!
//! Lines have the labels `job`, `instance`, `server_id` and `op`, which says what they are about: `query_sample`,
//! `wait_event`, `query_association`, `query_parsed_table_name`, `table_detection`, `create_statement`,
//! `explain_plan_output`, `health_status`, and `error_message` if `logs` says so. Errors are found where
//! `log_line_prefix` of the server is `%m:%r:%u@%d:[%p]:%l:%e:%s:%v:%x:%c:%q%a`.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use collectors::{
    observability::{
        EXCLUDED,
        postgres::{EXCLUDED_USERS, ObservedServer, Options, Samples, errors::ParsedLogLine},
    },
    postgres::Source,
};
use common::receivers::loki::LogsReceiver;
use prometheus::exporter::postgres as exporter;
use syntax::Secret;
use tokio_util::sync::CancellationToken;

use super::{
    blocks::{Choice, CloudProvider, Wrong, check_interval, check_ratio},
    watch::{Database, Watch},
};
use crate::{
    batch::{Batch, ConsumeFuture, Consumer, Staged},
    discovery::Target,
    graph::{self, ComponentContext},
    ledger::Outcome,
};

/// The collectors that can be chosen, all of which usually run.
const COLLECTORS: &[(&str, bool)] = &[
    ("explain_plans", true),
    ("query_details", true),
    ("query_samples", true),
    ("schema_details", true),
];

/// Which server is watched, and how.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct Arguments {
    /// The server, and the database that has `pg_stat_statements`: a URL, or pairs such as `host=db dbname=app`.
    #[attr]
    data_source_name: Secret,
    /// Who takes the lines.
    #[attr]
    forward_to: Vec<LogsReceiver>,
    /// Targets of an exporter that shows metrics of the same server. Without them its metrics are shown here.
    #[attr(default)]
    targets: Vec<Target>,
    /// Collectors that run beside the usual ones: `explain_plans`, `query_details`, `query_samples`, `schema_details`.
    #[attr(default)]
    enable_collectors: Vec<String>,
    /// Collectors that do not run, unless `enable_collectors` has them.
    #[attr(default)]
    disable_collectors: Vec<String>,
    /// Databases that are not looked at.
    #[attr(default = EXCLUDED.map(str::to_owned).to_vec())]
    exclude_databases: Vec<String>,
    /// Users whose statements are not looked at.
    #[attr(default = EXCLUDED_USERS.map(str::to_owned).to_vec())]
    exclude_users: Vec<String>,
    /// Whether the user of `data_source_name` is one of them.
    #[attr(default = true)]
    exclude_current_user: bool,
    /// Who runs the database for you. Amazon and Azure are known by the names of their hosts.
    #[block]
    cloud_provider: Option<CloudProvider>,
    /// What sessions run and wait for.
    #[block(default)]
    query_samples: QuerySamples,
    /// Statements and their tables.
    #[block(default)]
    query_details: QueryDetails,
    /// Tables and their columns.
    #[block(default)]
    schema_details: SchemaDetails,
    /// How the server goes about statements.
    #[block(default)]
    explain_plans: ExplainPlans,
    /// Whether the server is set up for all this.
    #[block(default)]
    health_check: HealthCheck,
    /// Errors in the server's log.
    #[block(default)]
    logs: Logs,
    /// What is shown of the server's metrics. Its `data_source_names` are those of this component.
    #[block]
    prometheus_exporter: Option<exporter::Arguments>,
}

/// What sessions run and wait for.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check, warnings = Self::warnings)]
pub struct QuerySamples {
    /// How often sessions are looked at.
    #[attr(default = "10s")]
    collect_interval: Duration,
    /// Whether statements are told with all that their users wrote into them.
    #[attr(default)]
    disable_query_redaction: bool,
    /// In place of the argument outside, for these alone.
    #[attr]
    exclude_current_user: Option<bool>,
    /// Whether waits are sorted into the few kinds that all databases have, and told as `wait_event_v2`.
    #[attr(default)]
    enable_pre_classified_wait_events: bool,
}

/// Statements and their tables.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct QueryDetails {
    /// How often they are looked at.
    #[attr(default = "1m")]
    collect_interval: Duration,
    /// How many are told: those that took the most time.
    #[attr(default = 100)]
    statements_limit: u64,
}

/// Tables and their columns.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct SchemaDetails {
    /// How often they are looked at.
    #[attr(default = "1m")]
    collect_interval: Duration,
    /// Has no effect.
    #[attr(unused = "what tables look like is told every half an hour")]
    cache_enabled: Option<bool>,
    /// Has no effect.
    #[attr(unused = "what tables look like is told every half an hour")]
    cache_size: Option<i64>,
    /// Has no effect.
    #[attr(unused = "what tables look like is told every half an hour")]
    cache_ttl: Option<Duration>,
}

/// How the server goes about statements.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct ExplainPlans {
    /// How often plans are asked for. That of a statement is told once in half an hour.
    #[attr(default = "1m")]
    collect_interval: Duration,
    /// For which part of the statements at once.
    #[attr(default = 1.0)]
    per_collect_ratio: f64,
}

/// Whether the server is set up for all this.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct HealthCheck {
    /// How often that is looked at.
    #[attr(default = "1h")]
    collect_interval: Duration,
}

/// Errors in the server's log.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub struct Logs {
    /// Whether each error is told as `error_message` with the number of its statement, `query_fingerprint`, which
    /// `query_association` then has, too. Otherwise errors are only counted.
    #[attr(default = false)]
    enable_error_logs_processing: bool,
}

impl QuerySamples {
    fn check(&self) -> Result<(), Wrong> {
        check_interval(self.collect_interval)
    }

    fn warnings(&self) -> Vec<Wrong> {
        let why = "is deprecated: set it outside of query_samples".to_owned();
        let is_set = self.exclude_current_user.is_some();
        is_set
            .then_some(("exclude_current_user", why))
            .into_iter()
            .collect()
    }
}

impl QueryDetails {
    fn check(&self) -> Result<(), Wrong> {
        check_interval(self.collect_interval)
    }
}

impl SchemaDetails {
    fn check(&self) -> Result<(), Wrong> {
        check_interval(self.collect_interval)
    }
}

impl ExplainPlans {
    fn check(&self) -> Result<(), Wrong> {
        check_interval(self.collect_interval)?;
        check_ratio(self.per_collect_ratio)
    }
}

impl HealthCheck {
    fn check(&self) -> Result<(), Wrong> {
        check_interval(self.collect_interval)
    }
}

impl Arguments {
    fn check(&self) -> Result<(), Wrong> {
        if self.prometheus_exporter.is_some() && !self.targets.is_empty() {
            let why = "and the block prometheus_exporter are mutually exclusive: metrics come from one exporter";
            return Err(("targets", why.to_owned()));
        }
        self.source().map(drop)
    }

    fn warnings(&self) -> Vec<Wrong> {
        let mut found = self.choice().warnings();
        let exporter = self.prometheus_exporter.as_ref();
        if exporter.is_some_and(exporter::Arguments::has_source) {
            let why = "shows the server of data_source_name, and not its own data_source_names";
            found.push(("prometheus_exporter", why.to_owned()));
        }
        found
    }

    fn source(&self) -> Result<Source, Wrong> {
        let source = Source::parse(self.data_source_name.expose());
        source.map_err(|why| ("data_source_name", why))
    }

    fn choice(&self) -> Choice<'_> {
        Choice {
            enabled: &self.enable_collectors,
            disabled: &self.disable_collectors,
            known: COLLECTORS,
        }
    }

    fn options(&self, source: Source) -> Options {
        let choice = self.choice();
        let samples = &self.query_samples;
        let samples = Samples {
            interval: samples.collect_interval,
            shows_texts: samples.disable_query_redaction,
            excludes_self: samples.exclude_current_user,
            sorts_waits: samples.enable_pre_classified_wait_events,
        };
        let (details, plans) = (&self.query_details, &self.explain_plans);
        let statements = (details.collect_interval, details.statements_limit);
        let plans = (plans.collect_interval, plans.per_collect_ratio);
        let schema = self.schema_details.collect_interval;
        Options {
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

/// What can be referred to.
#[derive(syntax::Exports, Clone, Debug)]
pub struct Exports {
    /// What is to be scraped, once it is known which server it is: metrics of this component, and `targets`.
    #[attr]
    targets: Vec<Target>,
    /// Takes the lines of the server's log, in which errors are found.
    #[attr]
    logs_receiver: LogsReceiver,
}

/// A server that is watched.
#[derive(Debug)]
pub struct Component {
    watch: Watch<ObservedServer>,
}

impl graph::Component for Component {
    type Arguments = Arguments;
    type Exports = Exports;

    fn build(arguments: Arguments, ctx: ComponentContext) -> Result<Self, String> {
        let source = arguments
            .source()
            .map_err(|(name, why)| format!("{name} {why}"))?;
        let options = arguments.options(source.clone());
        let excluded = &arguments.exclude_databases;
        let exporter = match arguments.prometheus_exporter {
            _ if !arguments.targets.is_empty() => None,
            Some(exporter) => Some(exporter.of(source.clone(), excluded)?),
            None => Some(exporter::usual(source.clone(), excluded)),
        };
        let observer = ObservedServer::new(options, exporter);
        let database = Database {
            name: String::new(),
            instance: source.instance(),
            provider: observer.provider(),
            targets: arguments.targets,
            observer,
            look: Mutex::default(),
        };
        Ok(Self {
            watch: Watch::new(ctx, arguments.forward_to, None, vec![database]),
        })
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

    async fn run(self: Arc<Self>, stop: CancellationToken) -> Result<(), String> {
        let publish = || self.watch.ctx().publish(&graph::Component::exports(&*self));
        self.watch.run(&stop, publish).await;
        Ok(())
    }
}

impl Consumer for Component {
    /// Counts the errors in the lines, which go nowhere.
    fn consume(&self, batch: Batch) -> ConsumeFuture<'_> {
        Box::pin(async move {
            let loki = batch.payload.loki()?;
            let lines = loki.streams().iter().flat_map(|stream| &stream.entries);
            let lines: Vec<&str> = lines.map(|entry| &*entry.line).collect();
            let mut staged = Staged::nothing();
            for observer in self.watch.observers() {
                let errors = observer.errors().clone();
                let seen = lines.iter().filter_map(|line| errors.read(line));
                let seen: Vec<ParsedLogLine> = seen.collect();
                staged.effects.then(move || errors.count(&seen));
            }
            let ctx = self.watch.ctx();
            let (ledger, tenant) = (ctx.services().ledger(), &batch.context.tenant);
            for outcome in [Outcome::Accepted, Outcome::Delivered] {
                ledger.count(ctx.id(), batch.signal(), tenant, outcome, loki.entries());
            }
            Ok(staged)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use common::testing::{decode, warnings};

    #[test]
    fn arguments_are_those_of_alloy() {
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
    fn what_is_wrong_or_of_no_use_is_named() {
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
                "must be above 0, and 1 at most",
            ),
            (
                "cloud_provider {\naws {\narn = \"a\"\n}\ngcp {\nconnection_name = \"b\"\n}\n}",
                "a database has one",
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
