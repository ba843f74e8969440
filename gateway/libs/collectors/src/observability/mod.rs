//! What a database does: the statements that it runs, what they wait for, how it goes about them, and its tables. All
//! of it is lines for Loki, with the names that Alloy's `database_observability.*` gives them, so that who reads those
//! reads these.

#[cfg(feature = "postgres")]
mod fingerprint;
#[cfg(feature = "mysql")]
pub mod mysql;
mod plan;
#[cfg(feature = "postgres")]
pub mod postgres;
mod provider;
mod statement;
mod table;
mod text;

use std::{
    collections::HashMap,
    fmt::Debug,
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use futures::future::BoxFuture;
use protos::prometheus::exposition::Exposition;
use sanitize::lexer;
use sha2::{Digest, Sha256};
use tokio::{
    sync::mpsc,
    time::{Instant, MissedTickBehavior, interval},
};

pub use provider::Provider;
use text::Text;

use crate::{
    page::Page,
    sql::{self, Pool},
};

/// What is long and hardly changes, as a table's columns or a plan, is told once in this time.
const REPEAT: Duration = Duration::from_secs(30 * 60);

/// Lines that are told together, at most about.
const LINES: usize = 1000;

/// Connections to a server: one for what hangs, and two for the others.
const CONNECTIONS: usize = 3;

/// The collector that sees whether the server is there.
pub const CONNECTION_INFO: &str = "connection_info";

/// How often a server is asked whether it is there, and after how many questions without an answer it is not.
const PING_INTERVAL: Duration = Duration::from_secs(60);
const MISSES: u32 = 3;

/// Databases and schemas of those who run databases for others.
pub const EXCLUDED: [&str; 6] = [
    "alloydbadmin",
    "alloydbmetadata",
    "azure_maintenance",
    "azure_sys",
    "cloudsqladmin",
    "rdsadmin",
];

/// Who a server is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The same for as long as its data is.
    pub id: String,
    /// Its version, in its own words.
    pub version: String,
}

impl Identity {
    /// The identity of these parts, of which no reader can tell what they were.
    fn of(parts: &str, version: String) -> Self {
        let digest = Sha256::digest(parts);
        Self {
            id: digest.iter().map(|byte| format!("{byte:02x}")).collect(),
            version,
        }
    }
}

/// A line for Loki.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// What it is about: the label `op`.
    pub op: &'static str,
    /// When it was, in nanoseconds since 1970; none for now.
    pub time: Option<i64>,
    /// Names and values.
    pub text: String,
}

/// What is told of a database.
#[derive(Debug)]
pub enum Told {
    /// Something of it.
    Lines(Vec<Line>),
    /// How a look at it went.
    Looked {
        /// Whose look it was.
        collector: &'static str,
        /// Why it has failed.
        error: Option<String>,
    },
}

/// A server that is looked at.
pub trait Observer: Debug + Send + Sync + 'static {
    /// Asks the server who it is.
    ///
    /// # Errors
    /// If it does not say.
    fn identify(&self) -> impl Future<Output = Result<Identity, String>> + Send;

    /// Looks again and again, for as long as somebody listens.
    fn run(&self, identity: &Identity, teller: Teller) -> impl Future<Output = ()> + Send;

    /// Writes the metrics that belong to it; those of who it is once that is known.
    fn write(
        &self,
        identity: Option<&Identity>,
        page: &mut Exposition,
    ) -> impl Future<Output = ()> + Send;
}

/// Tells somebody, who may take their time.
#[derive(Clone, Debug)]
pub struct Teller(mpsc::Sender<Told>);

impl Teller {
    /// Somebody who tells, and where that is heard.
    pub fn new() -> (Self, mpsc::Receiver<Told>) {
        let (sender, receiver) = mpsc::channel(1);
        (Self(sender), receiver)
    }

    /// Whoever does not listen any more has ended the run.
    async fn tell(&self, lines: Vec<Line>) {
        if !lines.is_empty() {
            let _ = self.0.send(Told::Lines(lines)).await;
        }
    }

    /// The same where there are many: what is there is told, and room made for more.
    async fn tell_full(&self, lines: &mut Vec<Line>) {
        if lines.len() >= LINES {
            self.tell(std::mem::take(lines)).await;
        }
    }
}

/// Looks at one side of a database.
trait Collector: Send {
    /// Its name for people.
    const NAME: &'static str;

    /// How often it looks.
    fn interval(&self) -> Duration;

    /// Looks, and tells what it finds.
    ///
    /// # Errors
    /// Why it has not found all.
    fn look(&mut self, teller: &Teller) -> impl Future<Output = Result<(), String>> + Send;
}

/// Lets a collector look now, and at its intervals, for as long as somebody listens.
fn keep_looking<'c, C: Collector + 'c>(mut collector: C, teller: &Teller) -> BoxFuture<'c, ()> {
    let teller = teller.clone();
    Box::pin(async move {
        let mut timer = interval(collector.interval().max(Duration::from_millis(1)));
        timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            timer.tick().await;
            let error = collector.look(&teller).await.err();
            let collector = C::NAME;
            let told = teller.0.send(Told::Looked { collector, error });
            if told.await.is_err() {
                return;
            }
        }
    })
}

/// Whether a server answers.
#[derive(Debug, Default)]
struct Presence {
    /// Questions in a row without an answer.
    misses: AtomicU32,
}

impl Presence {
    /// Says which server is there, if one is.
    fn write(&self, engine: &str, version: &str, provider: Option<&Provider>, page: &mut Page<'_>) {
        if self.misses.load(Ordering::Relaxed) >= MISSES {
            return;
        }
        let unknown = Provider {
            name: "unknown",
            region: "unknown".to_owned(),
            account: "unknown".to_owned(),
            instance: "unknown".to_owned(),
        };
        let provider = provider.unwrap_or(&unknown);
        let labels = [
            ("provider_name", provider.name),
            ("provider_region", &provider.region),
            ("provider_account", &provider.account),
            ("db_instance_identifier", &provider.instance),
            ("engine", engine),
            ("engine_version", version),
        ];
        let help = "Which server is looked at.";
        page.info("database_observability_connection_info", help, &labels);
    }
}

/// Asks a server now and then whether it is there.
struct Ping<'o, C: sql::Connection> {
    server: &'o Pool<C>,
    presence: &'o Presence,
}

impl<C: sql::Connection> Collector for Ping<'_, C> {
    const NAME: &'static str = CONNECTION_INFO;

    fn interval(&self) -> Duration {
        PING_INTERVAL
    }

    async fn look(&mut self, _: &Teller) -> Result<(), String> {
        let answer = self.server.lease().await.map(drop);
        match &answer {
            Ok(()) => self.presence.misses.store(0, Ordering::Relaxed),
            Err(_) => {
                self.presence.misses.fetch_add(1, Ordering::Relaxed);
            }
        }
        answer
    }
}

/// What was told, and when.
#[derive(Debug, Default)]
struct Throttle(HashMap<String, Instant>);

impl Throttle {
    /// Whether something is to be told again.
    fn is_due(&self, key: &str) -> bool {
        self.0.get(key).is_none_or(|told| told.elapsed() >= REPEAT)
    }

    fn told(&mut self, key: String) {
        self.0.insert(key, Instant::now());
    }

    /// Forgets what is not there any more.
    fn keep(&mut self, is_there: impl Fn(&str) -> bool) {
        self.0.retain(|key, _| is_there(key));
    }
}

/// How a check of the server's settings went: whether they are as they should be, and what they are.
type Checked = Result<(bool, String), String>;

/// Tells how checks went.
///
/// # Errors
/// Which of them could not be made.
async fn tell_checks<const N: usize>(
    checks: [(&'static str, Checked); N],
    teller: &Teller,
) -> Result<(), String> {
    let (mut lines, mut failed) = (Vec::new(), Vec::new());
    for (check, result) in checks {
        match result {
            Ok((is_good, value)) => lines.push(Line {
                op: "health_status",
                time: None,
                text: Text::new()
                    .pair("check", check)
                    .pair("result", is_good)
                    .pair("value", value)
                    .finish(),
            }),
            Err(why) => failed.push(format!("{check}: {why}")),
        }
    }
    teller.tell(lines).await;
    match failed.is_empty() {
        true => Ok(()),
        false => Err(failed.join("; ")),
    }
}

/// Names as a list in SQL, which cannot be empty.
fn list<'n>(names: impl IntoIterator<Item = &'n str>, quoted: impl Fn(&str) -> String) -> String {
    let names: Vec<String> = names.into_iter().map(quoted).collect();
    format!("({})", names.join(", "))
}

/// The values of a row, one after the other.
struct Fields<'r>(std::slice::Iter<'r, Option<String>>);

impl<'r> Fields<'r> {
    fn of(row: &'r [Option<String>]) -> Self {
        Self(row.iter())
    }

    /// The next one; none if the database has no value there.
    fn next(&mut self) -> Option<&'r str> {
        self.0.next()?.as_deref()
    }

    fn text(&mut self) -> String {
        self.next().unwrap_or_default().to_owned()
    }

    fn number<N: std::str::FromStr>(&mut self) -> Option<N> {
        self.next()?.parse().ok()
    }

    fn flag(&mut self) -> bool {
        matches!(self.next(), Some("t" | "1" | "YES"))
    }
}
