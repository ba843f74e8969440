//! PostgreSQL from version 14 on: older ones do not say which statement a session runs.

mod checks;
pub mod errors;
mod failures;
mod plans;
mod samples;
mod schema;
mod statements;
mod waits;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures::future::{BoxFuture, join_all};
use protos::prometheus::exposition::Exposition;

use super::{CONNECTIONS, Fields, Identity, Observer, Provider, Teller, keep_looking, list};
use crate::{
    page::Page,
    postgres::{Connection, Postgres, Source},
    sql::{Pool, Rows, quoted},
};

/// Users of those who run databases for others, and the one whom Grafana suggests for this.
pub const EXCLUDED_USERS: [&str; 4] = ["azuresu", "cloudsqladmin", "db-o11y", "rdsadmin"];

/// What is looked at, and how often.
#[derive(Clone, Debug)]
pub struct Options {
    /// The server, and the database that has `pg_stat_statements`.
    pub source: Source,
    /// Who runs it; without it, what its host's name tells.
    pub provider: Option<Provider>,
    /// Databases that are not looked at.
    pub excluded_databases: Vec<String>,
    /// Users whose statements are not looked at.
    pub excluded_users: Vec<String>,
    /// Whether ours are not either.
    pub excludes_self: bool,
    /// What sessions do at a moment.
    pub samples: Option<Samples>,
    /// Statements and their tables: how often, and of how many.
    pub statements: Option<(Duration, u64)>,
    /// Tables and their columns.
    pub schema: Option<Duration>,
    /// How the server goes about statements: how often, and for which part of them at once.
    pub plans: Option<(Duration, f64)>,
    /// Whether the server is set up for all this.
    pub checks: Duration,
    /// Whether errors in the server's log are told with their statements, and not only counted.
    pub tells_errors: bool,
}

/// What is told of sessions.
#[derive(Clone, Debug)]
pub struct Samples {
    /// How often they are looked at.
    pub interval: Duration,
    /// Whether statements are told with what their users wrote into them.
    pub shows_texts: bool,
    /// Whether our own sessions are left out, where that is other than for the rest.
    pub excludes_self: Option<bool>,
    /// Whether what they wait for is sorted into a few kinds.
    pub sorts_waits: bool,
}

type Server = Pool<Connection>;

/// The tables of each database, as far as they were found: schema and name.
type Tables = Arc<Mutex<BTreeMap<String, BTreeSet<(String, String)>>>>;

/// Looks at a server.
#[derive(Debug)]
pub struct Watched {
    options: Options,
    server: Server,
    tables: Tables,
    presence: super::Presence,
    errors: Arc<errors::Errors>,
    /// The metrics of its exporter, if nobody else shows them.
    exporter: Option<Postgres>,
}

impl Watched {
    /// For these settings. Connects when it runs.
    pub fn new(options: Options, exporter: Option<Postgres>) -> Self {
        Self {
            server: Pool::new(options.source.clone(), CONNECTIONS),
            errors: Arc::new(errors::Errors::new(
                options.excluded_databases.clone(),
                options.excluded_users.clone(),
                options.tells_errors,
            )),
            options,
            tables: Tables::default(),
            presence: super::Presence::default(),
            exporter,
        }
    }

    /// Who runs the server, as far as that is known.
    pub fn provider(&self) -> Option<Provider> {
        let given = self.options.provider.clone();
        given.or_else(|| {
            let host = self.options.source.host()?;
            Provider::of_host(host, "postgres.database.azure.com")
        })
    }

    /// Errors in the server's log.
    pub fn errors(&self) -> &Arc<errors::Errors> {
        &self.errors
    }

    /// Users whose statements are left out, by name.
    async fn excluded_users(&self) -> Result<Vec<String>, String> {
        let query = "SELECT current_user, current_setting('log_timezone')";
        let rows = self.server.ask(|_| query.to_owned()).await?;
        let mut fields = Fields::of(rows.rows.first().ok_or("it does not say who we are")?);
        let (own, zone) = (fields.text(), fields.text());
        let mut users = self.options.excluded_users.clone();
        if self.options.excludes_self && !users.contains(&own) {
            users.push(own);
        }
        self.errors.know(users.clone(), &zone);
        Ok(users)
    }
}

impl Observer for Watched {
    async fn identify(&self) -> Result<Identity, String> {
        let asked = self.server.ask(|_| {
            "SELECT (pg_control_system()).system_identifier, inet_server_addr(), inet_server_port(), \
             current_setting('server_version')"
                .to_owned()
        });
        let rows = asked.await?;
        let row = rows.rows.first().ok_or("it does not say who it is")?;
        let mut fields = Fields::of(row);
        let [system, address, port, version] = std::array::from_fn(|_| fields.text());
        Ok(Identity::of(&format!("{system}:{address}:{port}"), version))
    }

    async fn run(&self, identity: &Identity, teller: Teller) {
        let users = match self.excluded_users().await {
            Ok(users) => users,
            // Then it is gone already, and is met again.
            Err(_) => return,
        };
        let (options, server) = (&self.options, &self.server);
        let excluded = Excluded {
            databases: &options.excluded_databases,
            users: &users,
        };
        let mut looking: Vec<BoxFuture<'_, ()>> = Vec::new();
        if let Some(interval) = options.schema {
            let collector = schema::Schema::new(interval, server, excluded, self.tables.clone());
            looking.push(keep_looking(collector, &teller));
        }
        if let Some((interval, limit)) = options.statements {
            let collector = statements::Statements {
                interval,
                limit,
                server,
                excluded,
                tables: options.schema.map(|_| self.tables.clone()),
                with_fingerprints: options.tells_errors,
            };
            looking.push(keep_looking(collector, &teller));
        }
        if let Some(samples) = &options.samples {
            let own = Excluded {
                users: match samples.excludes_self {
                    Some(_) => &options.excluded_users,
                    None => &users,
                },
                ..excluded
            };
            let collector = samples::Sessions::new(samples, server, own);
            looking.push(keep_looking(collector, &teller));
        }
        if let Some((interval, ratio)) = options.plans {
            let collector = plans::Plans::new(interval, ratio, server, excluded, &identity.version);
            looking.push(keep_looking(collector, &teller));
        }
        if options.tells_errors {
            let told = failures::Told(self.errors.clone());
            looking.push(keep_looking(told, &teller));
        }
        let checks = checks::Checks {
            interval: options.checks,
            server,
            excluded,
        };
        looking.push(keep_looking(checks, &teller));
        let ping = super::Ping {
            server,
            presence: &self.presence,
        };
        looking.push(keep_looking(ping, &teller));
        join_all(looking).await;
    }

    async fn write(&self, identity: Option<&Identity>, page: &mut Exposition) {
        if let Some(identity) = identity {
            let version = identity.version.split(' ').next().unwrap_or_default();
            let provider = self.provider();
            self.presence
                .write("postgres", version, provider.as_ref(), &mut Page::new(page));
        }
        self.errors.write(&mut Page::new(page));
        if let Some(exporter) = &self.exporter {
            exporter.collect(page).await;
        }
    }
}

/// What is not looked at.
#[derive(Clone, Copy, Debug)]
struct Excluded<'o> {
    databases: &'o [String],
    users: &'o [String],
}

impl Excluded<'_> {
    /// That a column is none of the databases.
    fn database(&self, column: &str) -> String {
        let always = std::iter::once("azure_maintenance");
        let names = always.chain(self.databases.iter().map(String::as_str));
        format!("{column} NOT IN {}", list(names, quoted))
    }

    /// That an expression is none of the users.
    fn user(&self, name: &str) -> String {
        match self.users {
            [] => "true".to_owned(),
            users => {
                let users = list(users.iter().map(String::as_str), quoted);
                format!("{name} NOT IN {users}")
            }
        }
    }
}

/// The one value of an answer.
fn single(rows: &Rows) -> &str {
    let value = rows.rows.first().and_then(|row| row.first()?.as_deref());
    value.unwrap_or_default()
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
