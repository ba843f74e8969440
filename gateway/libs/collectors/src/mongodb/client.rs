//! Which server of a set is asked, and in whose name.

use tokio::time::{Instant, timeout};

use super::{
    address::Address,
    bson::{Document, Value},
    wire::Connection,
};
use crate::dial::{Dialer, LIMIT};

/// What the server's log calls the connection, as people know it.
const NAME: &str = "mongodb_exporter";

/// A server that answers, and its part in a cluster.
#[derive(Debug)]
pub(super) struct Server {
    connection: Connection,
    /// Its answer to `isMaster`.
    pub(super) hello: Document,
    /// When it gives up on a command.
    end: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Mongod,
    Mongos,
    Arbiter,
}

impl Role {
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Mongod => "mongod",
            Self::Mongos => "mongos",
            Self::Arbiter => "arbiter",
        }
    }
}

impl Server {
    /// Finds the server that is to be shown: the primary of a set, or another one if it has none, and with `is_direct`
    /// the one that is named.
    ///
    /// # Errors
    /// Why nobody answers.
    pub(super) async fn find(
        address: &Address,
        dialer: &Dialer,
        is_direct: bool,
        end: Instant,
    ) -> Result<Self, String> {
        let (places, account) = address.servers().await?;
        let address = Address {
            account,
            ..address.clone()
        };
        let (mut other, mut why) = (None, String::new());
        for place in &places {
            let server = match Self::reach(&address, dialer, place, end).await {
                Ok(server) if is_direct || server.is_first() => return Ok(server),
                Ok(server) => server,
                Err(reason) => {
                    why = reason;
                    continue;
                }
            };
            // It knows who the primary is.
            let primary = server.hello.text(&["primary"]).to_owned();
            if !primary.is_empty()
                && let Ok(primary) = Self::reach(&address, dialer, &primary, end).await
                && primary.is_first()
            {
                return Ok(primary);
            }
            other = other.or(Some(server));
        }
        other.ok_or(why)
    }

    async fn reach(
        address: &Address,
        dialer: &Dialer,
        place: &str,
        end: Instant,
    ) -> Result<Self, String> {
        let reached = async {
            let stream = dialer.dial(place, LIMIT).await?;
            let mut connection = Connection::new(stream);
            let hello = hello(address, &mut connection).await?;
            if let Some(account) = &address.account {
                let offered = match hello.get("saslSupportedMechs") {
                    Some(Value::Array(offered)) => &offered[..],
                    _ => &[],
                };
                let offered: Vec<_> = offered.iter().filter_map(Value::text).collect();
                // An arbiter knows no names, and answers a few questions without one.
                if hello.get("arbiterOnly") != Some(&Value::Bool(true)) {
                    account.sign_in(&offered, &mut connection).await?;
                }
            }
            Ok(Self {
                connection,
                hello,
                end,
            })
        };
        let reached = timeout(LIMIT, reached).await;
        let reached = reached.unwrap_or_else(|_| Err(format!("no answer within {LIMIT:?}")));
        reached.map_err(|why: String| match why.contains(place) {
            true => why,
            false => format!("{place}: {why}"),
        })
    }

    /// The same server for another look, which ends at `end`; none if it does not answer or has another part now.
    pub(super) async fn again(
        mut self,
        address: &Address,
        is_direct: bool,
        end: Instant,
    ) -> Option<Self> {
        let hello = timeout(LIMIT, hello(address, &mut self.connection)).await;
        self.hello = hello.ok()?.ok()?;
        self.end = end;
        (is_direct || self.is_first()).then_some(self)
    }

    /// Whether it is the one that is asked in a cluster: a primary, a router, or one without a set.
    fn is_first(&self) -> bool {
        let is_primary = self.hello.get("ismaster") == Some(&Value::Bool(true));
        is_primary || self.role() == Role::Mongos
    }

    pub(super) fn role(&self) -> Role {
        match self.hello.get("arbiterOnly") {
            Some(Value::Bool(true)) => Role::Arbiter,
            _ if self.hello.text(&["msg"]) == "isdbgrid" => Role::Mongos,
            _ => Role::Mongod,
        }
    }

    /// Runs a command in a database. After the end of the look there is no answer, and the connection is closed.
    ///
    /// # Errors
    /// As [`Connection::run`].
    pub(super) async fn run(
        &mut self,
        database: &str,
        command: Document,
    ) -> Result<Document, String> {
        let command = command.with("maxTimeMS", self.left()?);
        self.connection.run(database, command).await
    }

    /// Runs a command that gives documents, and takes them all.
    ///
    /// # Errors
    /// As [`Connection::run`].
    pub(super) async fn all(
        &mut self,
        database: &str,
        command: Document,
    ) -> Result<Vec<Document>, String> {
        let command = command.with("maxTimeMS", self.left()?);
        self.connection.all(database, command).await
    }

    /// What an aggregation gives.
    ///
    /// # Errors
    /// As [`Connection::run`].
    pub(super) async fn aggregate(
        &mut self,
        (database, collection): (&str, &str),
        steps: Vec<Value>,
    ) -> Result<Vec<Document>, String> {
        let command = Document::default()
            .with("aggregate", collection)
            .with("pipeline", steps)
            .with("cursor", Document::default());
        self.all(database, command).await
    }

    /// How many documents of a collection fit.
    ///
    /// # Errors
    /// As [`Connection::run`].
    pub(super) async fn count(
        &mut self,
        place: (&str, &str),
        filter: Document,
    ) -> Result<f64, String> {
        let one = Document::default().with("$sum", 1);
        let group = Document::default().with("_id", Value::Other).with("n", one);
        let steps = vec![step("$match", filter), step("$group", group)];
        let found = self.aggregate(place, steps).await?;
        Ok(found.first().map_or(0.0, |found| found.number(&["n"])))
    }

    /// Milliseconds that are left.
    fn left(&self) -> Result<i32, String> {
        let left = self.end.saturating_duration_since(Instant::now());
        match i32::try_from(left.as_millis()) {
            Ok(0) => Err("there was no time left for it".to_owned()),
            left => Ok(left.unwrap_or(i32::MAX)),
        }
    }
}

/// A step of an aggregation.
pub(super) fn step(name: &str, what: impl Into<Value>) -> Value {
    Document::default().with(name, what).into()
}

/// What a server says of itself. By its old name, which all know.
async fn hello(address: &Address, connection: &mut Connection) -> Result<Document, String> {
    let name = |name: &str| Document::default().with("name", name);
    let driver = name("corten").with("version", env!("CARGO_PKG_VERSION"));
    let system = Document::default().with("type", std::env::consts::OS);
    let client = Document::default()
        .with("application", name(NAME))
        .with("driver", driver)
        .with("os", system);
    let mut command = Document::default().with("isMaster", 1);
    // A connection is introduced once.
    if connection.is_new() {
        command = command.with("client", client);
        if let Some(account) = &address.account {
            let name = format!("{}.{}", account.source, account.name);
            command = command.with("saslSupportedMechs", name);
        }
    }
    connection.run("admin", command).await
}
