//! Selects a MongoDB server, authenticates and runs commands.
//!
//! Each server gets a direct connection. All metrics of a scrape then come from one member, even if
//! the addresses that the replica set advertises are unreachable.

use futures::{FutureExt, TryStreamExt};
use mongodb::{
    Client,
    bson::{Bson, Document, Utf8Lossy, doc},
    error::ErrorKind,
    event::{EventHandler, sdam::SdamEvent},
    options::{ClientOptions, Credential, ReadPreference, SelectionCriteria, ServerMonitoringMode},
};
use tokio::{
    sync::mpsc,
    time::{Instant, timeout},
};

use super::{
    address::ConnectionString, error::MongoError, fields::DocumentExt, relay::DriverRelay,
};
use crate::dial::{Dialer, LIMIT};

/// The application name in the server's log, the same as upstream's.
const NAME: &str = "mongodb_exporter";

/// A connected server.
#[derive(Debug)]
pub(super) struct ConnectedServer {
    client: Client,
    _relay: DriverRelay,
    /// Connection errors, which the driver would retry until its timeout.
    failures: mpsc::Receiver<MongoError>,
    /// Its response to `isMaster`.
    pub(super) hello: Document,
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
        let (hosts, credential) = address.servers().await?;
        let mut fallback = None;
        let mut last_error = MongoError::NoServers;

        for host in &hosts {
            let server = match Self::connect_to_host(credential.clone(), dialer, host, end).await {
                Ok(server) if is_direct || server.is_first() => return Ok(server),
                Ok(server) => server,
                Err(reason) => {
                    last_error = reason;
                    continue;
                }
            };
            // Try the primary that this member reports.
            let primary = server.hello.text(&["primary"]).to_owned();
            if !primary.is_empty()
                && let Ok(primary) =
                    Self::connect_to_host(credential.clone(), dialer, &primary, end).await
                && primary.is_first()
            {
                return Ok(primary);
            }
            fallback = fallback.or(Some(server));
        }
        fallback.ok_or(last_error)
    }

    async fn connect_to_host(
        credential: Option<Credential>,
        dialer: &Dialer,
        host: &str,
        end: Instant,
    ) -> Result<Self, MongoError> {
        let result = Box::pin(Self::connect(credential, dialer, host, end)).await;
        result.map_err(|source| MongoError::Server {
            address: host.to_owned(),
            source: Box::new(source),
        })
    }

    async fn connect(
        credential: Option<Credential>,
        dialer: &Dialer,
        host: &str,
        end: Instant,
    ) -> Result<Self, MongoError> {
        let (sender, failures) = mpsc::channel(1);
        let relay = DriverRelay::start(dialer.clone(), host.to_owned(), sender.clone())?;

        let mut options = ClientOptions::default();
        options.hosts = vec![relay.address()];
        options.app_name = Some(NAME.to_owned());
        options.credential = credential;
        options.direct_connection = Some(true);
        options.max_pool_size = Some(1);
        options.server_selection_timeout = Some(LIMIT * 2);
        // Streaming would need a third connection.
        options.server_monitoring_mode = Some(ServerMonitoringMode::Poll);
        options.sdam_event_handler = Some(EventHandler::callback(move |event| {
            if let SdamEvent::ServerHeartbeatFailed(event) = event {
                let _ = sender.try_send(event.failure.into());
            }
        }));

        let mut server = Self {
            client: Client::with_options(options)?,
            _relay: relay,
            failures,
            hello: Document::new(),
            end,
        };
        server.refresh_hello().await?;
        Ok(server)
    }

    /// Runs the `hello` command under its old name, which every server version supports.
    async fn refresh_hello(&mut self) -> Result<(), MongoError> {
        let hello = run_command(&self.client, "admin", doc! { "isMaster": 1 });
        let hello = tokio::select! {
            biased;
            Some(error) = self.failures.recv() => return Err(error),
            hello = timeout(LIMIT, hello) => hello.map_err(|_| MongoError::Timeout)?,
        };
        self.hello = hello.map_err(|error| match error {
            // With a direct connection, selection fails early only for an incompatible version.
            MongoError::Driver(kind) if matches!(*kind, ErrorKind::ServerSelection { .. }) => {
                MongoError::UnsupportedVersion
            }
            error => error,
        })?;
        Ok(())
    }

    /// Reuses the connection for a scrape that ends at `end`. Returns `None` if the server is
    /// unresponsive or its role changed.
    pub(super) async fn again(mut self, is_direct: bool, end: Instant) -> Option<Self> {
        self.refresh_hello().await.ok()?;
        self.end = end;
        (is_direct || self.is_first()).then_some(self)
    }

    /// Whether this is the preferred server: a primary, a router or a standalone server.
    fn is_first(&self) -> bool {
        let is_primary = self.hello.get("ismaster") == Some(&Bson::Boolean(true));
        is_primary || self.role() == ServerRole::Mongos
    }

    pub(super) fn role(&self) -> ServerRole {
        match self.hello.get("arbiterOnly") {
            Some(Bson::Boolean(true)) => ServerRole::Arbiter,
            _ if self.hello.text(&["msg"]) == "isdbgrid" => ServerRole::Mongos,
            _ => ServerRole::Mongod,
        }
    }

    /// Runs a command in a database. Past the scrape deadline it fails, and the connection is
    /// closed.
    ///
    /// # Errors
    /// If the connection fails or the server rejects the command.
    pub(super) async fn run(
        &self,
        database: &str,
        mut command: Document,
    ) -> Result<Document, MongoError> {
        command.insert("maxTimeMS", self.left()?);
        run_command(&self.client, database, command).await
    }

    /// Runs a cursor command and returns all of its documents.
    ///
    /// # Errors
    /// If the connection fails or the server rejects the command.
    pub(super) async fn all(
        &self,
        database: &str,
        mut command: Document,
    ) -> Result<Vec<Document>, MongoError> {
        command.insert("maxTimeMS", self.left()?);
        let database = self.client.database(database);
        let cursor = database
            .run_cursor_command(command)
            .selection_criteria(any_member())
            .await?;
        Ok(cursor.try_collect().await?)
    }

    /// Runs an aggregation pipeline.
    ///
    /// # Errors
    /// If the connection fails or the server rejects the command.
    pub(super) async fn aggregate(
        &self,
        (database, collection): (&str, &str),
        steps: Vec<Bson>,
    ) -> Result<Vec<Document>, MongoError> {
        let command = doc! { "aggregate": collection, "pipeline": steps, "cursor": {} };
        self.all(database, command).await
    }

    /// Counts the documents of a collection that match `filter`.
    ///
    /// # Errors
    /// If the connection fails or the server rejects the command.
    pub(super) async fn count(
        &self,
        namespace: (&str, &str),
        filter: Document,
    ) -> Result<f64, MongoError> {
        let one = doc! { "$sum": 1 };
        let group = doc! { "_id": Bson::Null, "n": one };
        let steps = vec![build_stage("$match", filter), build_stage("$group", group)];
        let found = self.aggregate(namespace, steps).await?;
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
pub(super) fn build_stage(name: &str, specification: impl Into<Bson>) -> Bson {
    doc! { name: specification.into() }.into()
}

/// Secondaries, and routers with a shard that has no primary, reject the default read preference.
fn any_member() -> SelectionCriteria {
    ReadPreference::PrimaryPreferred { options: None }.into()
}

async fn run_command(
    client: &Client,
    database: &str,
    command: Document,
) -> Result<Document, MongoError> {
    let database = client.database(database);
    let command = database
        .run_command(command)
        .selection_criteria(any_member());
    let response = command.as_raw().boxed().await?;
    // The server can truncate the queries in `currentOp` in the middle of a character.
    let response =
        Utf8Lossy::<Document>::try_from(response).map_err(mongodb::error::Error::from)?;
    Ok(response.0)
}
