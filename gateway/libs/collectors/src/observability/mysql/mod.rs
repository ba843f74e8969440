//! MySQL from version 5.7 on, and MariaDB, as far as their `performance_schema` goes.

mod checks;
mod locks;
mod plan;
mod plans;
mod samples;
mod schema;
mod setup;
mod statements;

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use futures::future::{BoxFuture, join_all};
use protos::prometheus::exposition::Exposition;

use super::{CONNECTIONS, Fields, Identity, Observer, Provider, Teller, keep_looking, list};
use crate::{
    mysql::{Connection, Login, MARIADB, Mysql, Source},
    page::Page,
    sql::{Pool, quoted},
};

/// Schemas of the server's own.
const OWN: [&str; 4] = ["mysql", "performance_schema", "sys", "information_schema"];

/// Statements whose waits are counted.
const COUNTED: usize = 10_000;

/// Seconds after which the server ends a question by itself.
const STATEMENT_SECONDS: u32 = 30;

/// What is looked at, and how often.
#[derive(Clone, Debug)]
pub struct Options {
    /// The server.
    pub source: Source,
    /// Who runs it; without it, what its host's name tells.
    pub provider: Option<Provider>,
    /// Schemas that are not looked at, beside the server's own.
    pub excluded_schemas: Vec<String>,
    /// Statements that have run.
    pub samples: Option<Samples>,
    /// Statements and their tables: how often, and of how many.
    pub statements: Option<(Duration, u64)>,
    /// Tables and their columns.
    pub schema: Option<Duration>,
    /// How the server goes about statements.
    pub plans: Option<Plans>,
    /// Statements that wait for others: how often, and how long they have waited at least.
    pub locks: Option<(Duration, Duration)>,
    /// What the server measures.
    pub consumers: Option<Duration>,
    /// Whether the server measures us: how often, and whether that is to be ended.
    pub actors: Option<(Duration, bool)>,
    /// Whether the server is set up for all this.
    pub checks: Duration,
}

/// What is told of statements that have run.
#[derive(Clone, Debug)]
pub struct Samples {
    /// How often they are looked for.
    pub interval: Duration,
    /// Whether they are told with what their users wrote into them.
    pub shows_texts: bool,
    /// How long one has taken at least.
    pub statement_min: Duration,
    /// How long one has waited at least.
    pub wait_min: Duration,
    /// Whether what they wait for is sorted into a few kinds, and counted.
    pub sorts_waits: bool,
    /// How often the server is told to measure what is needed; never if there is none.
    pub sets_up: Option<Duration>,
}

/// For which statements plans are asked for.
#[derive(Clone, Debug)]
pub struct Plans {
    /// How often.
    pub interval: Duration,
    /// Which part of them at once.
    pub ratio: f64,
    /// How long ago they may have run when it begins.
    pub lookback: Duration,
}

type Server = Pool<Connection>;

/// What is seen of a server beside lines.
#[derive(Debug, Default)]
struct Seen {
    /// What it can measure, and whether it does.
    consumers: Mutex<BTreeMap<String, bool>>,
    /// Picoseconds that statements have waited, by digest and schema.
    waits: Mutex<BTreeMap<(String, String), u64>>,
}

/// Looks at a server.
#[derive(Debug)]
pub struct Watched {
    options: Options,
    server: Server,
    presence: super::Presence,
    seen: Seen,
    /// The metrics of its exporter, if nobody else shows them.
    exporter: Option<Mysql>,
}

impl Watched {
    /// For these settings. Connects when it runs.
    pub fn new(options: Options, exporter: Option<Mysql>) -> Self {
        Self {
            server: Pool::new(Self::login(options.source.clone()), CONNECTIONS),
            options,
            presence: super::Presence::default(),
            seen: Seen::default(),
            exporter,
        }
    }

    fn login(source: Source) -> Login {
        Login {
            source,
            lock_wait_timeout: Some(2),
            is_not_logged: false,
            statement_seconds: STATEMENT_SECONDS,
        }
    }

    /// Who runs the server, as far as that is known.
    pub fn provider(&self) -> Option<Provider> {
        let given = self.options.provider.clone();
        given.or_else(|| {
            let host = self.options.source.host()?;
            Provider::of_host(host, "mysql.database.azure.com")
        })
    }
}

impl Observer for Watched {
    async fn identify(&self) -> Result<Identity, String> {
        let asked = self.server.ask(|connection| {
            let id = match is_mariadb(connection) {
                // It has no number that no other server has.
                true => "concat(@@server_id, '-', @@port)",
                false => "@@server_uuid",
            };
            format!("SELECT {id}, @@hostname, version()")
        });
        let rows = asked.await?;
        let mut fields = Fields::of(rows.rows.first().ok_or("it does not say who it is")?);
        let [id, host, version] = std::array::from_fn(|_| fields.text());
        Ok(Identity::of(&format!("{id}:{host}"), version))
    }

    async fn run(&self, identity: &Identity, teller: Teller) {
        let (options, server) = (&self.options, &self.server);
        let own = OWN.into_iter();
        let excluded = own.chain(options.excluded_schemas.iter().map(String::as_str));
        let excluded = &*list(excluded, text);
        let mut looking: Vec<BoxFuture<'_, ()>> = Vec::new();
        if let Some((interval, limit)) = options.statements {
            let collector = statements::Statements {
                interval,
                limit,
                server,
                excluded,
            };
            looking.push(keep_looking(collector, &teller));
        }
        if let Some(interval) = options.schema {
            let collector = schema::Schema::new(interval, server, excluded);
            looking.push(keep_looking(collector, &teller));
        }
        if let Some(samples) = &options.samples {
            let collector = samples::History::new(samples, server, excluded, &self.seen);
            looking.push(keep_looking(collector, &teller));
            if let Some(interval) = samples.sets_up {
                let collector = setup::Enabling { interval, server };
                looking.push(keep_looking(collector, &teller));
            }
        }
        if let Some(interval) = options.consumers {
            let collector = setup::Consumers {
                interval,
                server,
                seen: &self.seen,
            };
            looking.push(keep_looking(collector, &teller));
        }
        if let Some((interval, updates)) = options.actors {
            let collector = setup::Actors {
                interval,
                updates,
                server,
            };
            looking.push(keep_looking(collector, &teller));
        }
        if let Some((interval, threshold)) = options.locks {
            let collector = locks::Locks {
                interval,
                threshold,
                server,
            };
            looking.push(keep_looking(collector, &teller));
        }
        if let Some(plans) = &options.plans {
            let collector = plans::Digests::new(plans, server, excluded, &identity.version);
            looking.push(keep_looking(collector, &teller));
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
            let (version, provider) = (&identity.version, self.provider());
            self.presence
                .write("mysql", version, provider.as_ref(), &mut Page::new(page));
        }
        self.seen.write(&mut Page::new(page));
        if let Some(exporter) = &self.exporter {
            exporter.collect(page).await;
        }
    }
}

impl Seen {
    fn write(&self, page: &mut Page<'_>) {
        for (name, is_on) in &*lock(&self.consumers) {
            page.gauge(
                "database_observability_setup_consumers_enabled",
                "Whether the server measures something.",
                &[("consumer_name", name)],
                f64::from(u8::from(*is_on)),
            );
        }
        for ((digest, schema), picoseconds) in &*lock(&self.waits) {
            page.counter(
                "database_observability_wait_event_seconds_total",
                "Seconds that statements have waited.",
                &[("digest", digest), ("schema", schema)],
                *picoseconds as f64 / 1e12,
            );
        }
    }

    /// Adds to what a statement has waited.
    fn waited(&self, digest: &str, schema: &str, picoseconds: u64) {
        let mut waits = lock(&self.waits);
        let key = (digest.to_owned(), schema.to_owned());
        if waits.len() < COUNTED || waits.contains_key(&key) {
            *waits.entry(key).or_default() += picoseconds;
        }
    }
}

fn is_mariadb(connection: &Connection) -> bool {
    connection.version[0] >= MARIADB
}

/// A text as MySQL's SQL has it.
fn text(text: &str) -> String {
    quoted(&text.replace('\\', r"\\"))
}

/// A name as MySQL's SQL has it.
fn name(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

/// Picoseconds as the server's readers are told them.
fn milliseconds(picoseconds: u64) -> String {
    format!("{:.6}ms", picoseconds as f64 / 1e9)
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
