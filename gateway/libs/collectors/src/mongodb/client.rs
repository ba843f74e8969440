//! Selects a MongoDB server, authenticates and runs commands.

use tokio::time::{Instant, timeout};

use super::{
    address::ConnectionString,
    bson::{BsonDocument, BsonValue},
    error::MongoError,
    wire::MongoConnection,
};
use crate::dial::{Dialer, LIMIT};

/// The application name in the server's log, the same as upstream's.
const NAME: &str = "mongodb_exporter";

/// A connected server.
#[derive(Debug)]
pub(super) struct ConnectedServer {
    connection: MongoConnection,
    /// Its response to `isMaster`.
    pub(super) hello: BsonDocument,
    /// The deadline for commands.
    end: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ServerRole {
    Mongod,
    Mongos,
    Arbiter,
}

impl ServerRole {
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Mongod => "mongod",
            Self::Mongos => "mongos",
            Self::Arbiter => "arbiter",
        }
    }
}

impl ConnectedServer {
    /// Connects to the server to monitor: the replica set's primary, or another member if there is
    /// none. With `is_direct`, uses the named server.
    ///
    /// # Errors
    /// If no server is reachable.
    pub(super) async fn find(
        address: &ConnectionString,
        dialer: &Dialer,
        is_direct: bool,
        end: Instant,
    ) -> Result<Self, MongoError> {
        let (places, account) = address.servers().await?;
        let address = ConnectionString {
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
        address: &ConnectionString,
        dialer: &Dialer,
        place: &str,
        end: Instant,
    ) -> Result<Self, MongoError> {
        let reached = async {
            let stream = dialer.dial(place, LIMIT).await?;
            let mut connection = MongoConnection::new(stream);
            let hello = hello(address, &mut connection).await?;
            if let Some(account) = &address.account {
                let offered = match hello.get("saslSupportedMechs") {
                    Some(BsonValue::Array(offered)) => &offered[..],
                    _ => &[],
                };
                let offered: Vec<_> = offered.iter().filter_map(BsonValue::text).collect();
                // An arbiter has no users and accepts a few commands without authentication.
                if hello.get("arbiterOnly") != Some(&BsonValue::Bool(true)) {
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
        address: &ConnectionString,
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
        let is_primary = self.hello.get("ismaster") == Some(&BsonValue::Bool(true));
        is_primary || self.role() == ServerRole::Mongos
    }

    pub(super) fn role(&self) -> ServerRole {
        match self.hello.get("arbiterOnly") {
            Some(BsonValue::Bool(true)) => ServerRole::Arbiter,
            _ if self.hello.text(&["msg"]) == "isdbgrid" => ServerRole::Mongos,
            _ => ServerRole::Mongod,
        }
    }

    /// Runs a command in a database. Past the scrape deadline it fails, and the connection is
    /// closed.
    ///
    /// # Errors
    /// As [`MongoConnection::run`].
    pub(super) async fn run(
        &mut self,
        database: &str,
        command: BsonDocument,
    ) -> Result<BsonDocument, MongoError> {
        let command = command.with("maxTimeMS", self.left()?);
        self.connection.run(database, command).await
    }

    /// Runs a cursor command and returns all of its documents.
    ///
    /// # Errors
    /// As [`MongoConnection::run`].
    pub(super) async fn all(
        &mut self,
        database: &str,
        command: BsonDocument,
    ) -> Result<Vec<BsonDocument>, MongoError> {
        let command = command.with("maxTimeMS", self.left()?);
        self.connection.all(database, command).await
    }

    /// Runs an aggregation pipeline.
    ///
    /// # Errors
    /// As [`MongoConnection::run`].
    pub(super) async fn aggregate(
        &mut self,
        (database, collection): (&str, &str),
        steps: Vec<BsonValue>,
    ) -> Result<Vec<BsonDocument>, MongoError> {
        let command = BsonDocument::default()
            .with("aggregate", collection)
            .with("pipeline", steps)
            .with("cursor", BsonDocument::default());
        self.all(database, command).await
    }

    /// Counts the documents of a collection that match `filter`.
    ///
    /// # Errors
    /// As [`MongoConnection::run`].
    pub(super) async fn count(
        &mut self,
        place: (&str, &str),
        filter: BsonDocument,
    ) -> Result<f64, MongoError> {
        let one = BsonDocument::default().with("$sum", 1);
        let group = BsonDocument::default()
            .with("_id", BsonValue::Other)
            .with("n", one);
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
pub(super) fn step(name: &str, what: impl Into<BsonValue>) -> BsonValue {
    BsonDocument::default().with(name, what).into()
}

/// Runs the `hello` command under its old name, which every server version supports.
async fn hello(
    address: &ConnectionString,
    connection: &mut MongoConnection,
) -> Result<BsonDocument, MongoError> {
    let name = |name: &str| BsonDocument::default().with("name", name);
    let driver = name("corten").with("version", env!("CARGO_PKG_VERSION"));
    let system = BsonDocument::default().with("type", std::env::consts::OS);
    let client = BsonDocument::default()
        .with("application", name(NAME))
        .with("driver", driver)
        .with("os", system);
    let mut command = BsonDocument::default().with("isMaster", 1);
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
