//! Selects a MongoDB server, authenticates and runs commands.

use tokio::time::{Instant, timeout};

use super::{
    address::Address,
    bson::{Document, Value},
    error::MongoError,
    wire::Connection,
};
use crate::dial::{Dialer, LIMIT};

/// The application name in the server's log, the same as upstream's.
const NAME: &str = "mongodb_exporter";

/// A connected server.
#[derive(Debug)]
pub(super) struct Server {
    connection: Connection,
    /// Its response to `isMaster`.
    pub(super) hello: Document,
    /// The deadline for commands.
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
    /// Connects to the server to monitor: the replica set's primary, or another member if there is
    /// none. With `is_direct`, uses the named server.
    ///
    /// # Errors
    /// If no server is reachable.
    pub(super) async fn find(
        address: &Address,
        dialer: &Dialer,
        is_direct: bool,
        end: Instant,
    ) -> Result<Self, MongoError> {
        let (places, account) = address.servers().await?;
        let address = Address {
            account,
            ..address.clone()
        };
        let (mut other, mut why) = (None, MongoError::NoServers);
        for place in &places {
            let server = match Self::reach(&address, dialer, place, end).await {
                Ok(server) if is_direct || server.is_first() => return Ok(server),
                Ok(server) => server,
                Err(reason) => {
                    why = reason;
                    continue;
                }
            };
            // Try the primary that this member reports.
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
    ) -> Result<Self, MongoError> {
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
                // An arbiter has no users and accepts a few commands without authentication.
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
        let reached = reached.unwrap_or(Err(MongoError::Timeout));
        reached.map_err(|source| MongoError::Server {
            address: place.to_owned(),
            source: Box::new(source),
        })
    }

    /// Reuses the connection for a scrape that ends at `end`. Returns `None` if the server is
    /// unresponsive or its role changed.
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

    /// Whether this is the preferred server: a primary, a router or a standalone server.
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

    /// Runs a command in a database. Past the scrape deadline it fails, and the connection is
    /// closed.
    ///
    /// # Errors
    /// As [`Connection::run`].
    pub(super) async fn run(
        &mut self,
        database: &str,
        command: Document,
    ) -> Result<Document, MongoError> {
        let command = command.with("maxTimeMS", self.left()?);
        self.connection.run(database, command).await
    }

    /// Runs a cursor command and returns all of its documents.
    ///
    /// # Errors
    /// As [`Connection::run`].
    pub(super) async fn all(
        &mut self,
        database: &str,
        command: Document,
    ) -> Result<Vec<Document>, MongoError> {
        let command = command.with("maxTimeMS", self.left()?);
        self.connection.all(database, command).await
    }

    /// Runs an aggregation pipeline.
    ///
    /// # Errors
    /// As [`Connection::run`].
    pub(super) async fn aggregate(
        &mut self,
        (database, collection): (&str, &str),
        steps: Vec<Value>,
    ) -> Result<Vec<Document>, MongoError> {
        let command = Document::default()
            .with("aggregate", collection)
            .with("pipeline", steps)
            .with("cursor", Document::default());
        self.all(database, command).await
    }

    /// Counts the documents of a collection that match `filter`.
    ///
    /// # Errors
    /// As [`Connection::run`].
    pub(super) async fn count(
        &mut self,
        place: (&str, &str),
        filter: Document,
    ) -> Result<f64, MongoError> {
        let one = Document::default().with("$sum", 1);
        let group = Document::default().with("_id", Value::Other).with("n", one);
        let steps = vec![step("$match", filter), step("$group", group)];
        let found = self.aggregate(place, steps).await?;
        Ok(found.first().map_or(0.0, |found| found.number(&["n"])))
    }

    /// Returns the milliseconds until the deadline.
    fn left(&self) -> Result<i32, MongoError> {
        let left = self.end.saturating_duration_since(Instant::now());
        match i32::try_from(left.as_millis()) {
            Ok(0) => Err(MongoError::Deadline),
            left => Ok(left.unwrap_or(i32::MAX)),
        }
    }
}

/// Builds an aggregation stage.
pub(super) fn step(name: &str, what: impl Into<Value>) -> Value {
    Document::default().with(name, what).into()
}

/// Runs the `hello` command under its old name, which every server version supports.
async fn hello(address: &Address, connection: &mut Connection) -> Result<Document, MongoError> {
    let name = |name: &str| Document::default().with("name", name);
    let driver = name("corten").with("version", env!("CARGO_PKG_VERSION"));
    let system = Document::default().with("type", std::env::consts::OS);
    let client = Document::default()
        .with("application", name(NAME))
        .with("driver", driver)
        .with("os", system);
    let mut command = Document::default().with("isMaster", 1);
    // Client metadata may be sent only once per connection.
    if connection.is_new() {
        command = command.with("client", client);
        if let Some(account) = &address.account {
            let name = format!("{}.{}", account.source, account.name);
            command = command.with("saslSupportedMechs", name);
        }
    }
    connection.run("admin", command).await
}
