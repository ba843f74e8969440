//! A client for one server, which follows Redis Cluster redirects for keys.

use std::{collections::BTreeMap, fmt, time::Duration};

use crate::dial::{Dialer, Stream};

use super::{
    address::{PasswordSource, RedisAddress, account},
    resp::{Command, RespConnection, RespError, RespReply},
};

/// Maximum number of redirects per command, because a key can move during the lookup.
const HOPS: usize = 5;

/// Connection settings.
#[derive(Clone, Debug)]
pub(super) struct ConnectionSettings {
    pub(super) dialer: Dialer,
    pub(super) address: RedisAddress,
    pub(super) user: String,
    pub(super) password: PasswordSource,
    /// Client name to set on the connection.
    pub(super) name: Option<&'static str>,
    pub(super) limit: Duration,
}

impl ConnectionSettings {
    async fn connect(&self, endpoint: &str) -> Result<RespConnection, RespError> {
        let account = account(&self.address, &self.user, &self.password)
            .map_err(|error| RespError::Refused(error.to_string()))?;
        let stream = self.dialer.dial(endpoint, self.limit).await;
        let stream = stream.map_err(|error| RespError::Broken(error.to_string()))?;
        let mut connection = RespConnection::new(stream, self.limit);
        if let Some((user, password)) = account {
            authenticate(&mut connection, &user, &password).await?;
        }
        if let Some(name) = self.name {
            // Some managed services reject this command but allow the others.
            let named = connection
                .execute(&[b"CLIENT", b"SETNAME", name.as_bytes()])
                .await;
            if let Err(RespError::Broken(reason)) = named {
                return Err(RespError::Broken(reason));
            }
        }
        Ok(connection)
    }
}

async fn authenticate(
    connection: &mut RespConnection,
    user: &str,
    password: &str,
) -> Result<RespReply, RespError> {
    let password = password.as_bytes();
    match user.as_bytes() {
        b"" => connection.execute(&[b"AUTH", password]).await,
        user => connection.execute(&[b"AUTH", user, password]).await,
    }
}

/// Logs in if there is a password, and returns all sections of `INFO`.
pub async fn query_info(
    stream: Stream,
    user: &str,
    password: &str,
    timeout: Duration,
) -> Result<String, RespError> {
    let mut connection = RespConnection::new(stream, timeout);
    if !password.is_empty() {
        authenticate(&mut connection, user, password).await?;
    }
    let reply = connection.execute(&[b"INFO", b"all"]).await?;
    reply
        .text()
        .ok_or_else(|| RespError::Broken("the reply to INFO is not a string".to_owned()))
}

/// Connections to a server and to other nodes of its cluster.
pub(super) struct RedisClient {
    access: ConnectionSettings,
    own: RespConnection,
    /// Whether to look up keys across the cluster.
    is_cluster: bool,
    /// Connections to other cluster nodes, by address.
    others: BTreeMap<String, RespConnection>,
}

impl fmt::Debug for RedisClient {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "RedisClient({})", self.access.address)
    }
}

impl RedisClient {
    /// Connects to the server.
    pub(super) async fn connect(
        access: ConnectionSettings,
        is_cluster: bool,
    ) -> Result<Self, RespError> {
        let own = access.connect(access.address.endpoint()).await?;
        Ok(Self {
            access,
            own,
            is_cluster,
            others: BTreeMap::new(),
        })
    }

    /// Sends a command and returns its reply.
    pub(super) async fn execute(&mut self, words: &[&[u8]]) -> Result<RespReply, RespError> {
        self.own.execute(words).await
    }

    /// Selects a database. Does nothing in a cluster, which has only one.
    pub(super) async fn select(&mut self, database: i64) -> Result<(), RespError> {
        if self.is_cluster {
            return Ok(());
        }
        let database = database.to_string();
        let selected = self.own.execute(&[b"SELECT", database.as_bytes()]).await;
        selected.map(drop)
    }

    /// Pipelines commands that each operate on one key. Error replies are included in the result.
    pub(super) async fn execute_for_keys(
        &mut self,
        commands: &[Command],
    ) -> Result<Vec<RespReply>, RespError> {
        let mut replies = self.own.execute_all(commands).await?;
        if self.is_cluster {
            for (command, reply) in commands.iter().zip(&mut replies) {
                self.follow(command, reply).await?;
            }
        }
        Ok(replies)
    }

    /// Follows redirects such as `MOVED 3999 10.0.0.2:6379`.
    async fn follow(&mut self, command: &Command, reply: &mut RespReply) -> Result<(), RespError> {
        for _ in 0..HOPS {
            let RespReply::Refusal(reason) = &*reply else {
                return Ok(());
            };
            let mut words = reason.split(' ');
            let kind = words.next();
            let endpoint = words.nth(1);
            let (Some(kind @ ("MOVED" | "ASK")), Some(endpoint)) = (kind, endpoint) else {
                return Ok(());
            };
            let asking = (kind == "ASK").then(|| vec![b"ASKING".to_vec()]);
            let commands: Vec<Command> = asking.into_iter().chain([command.clone()]).collect();
            let endpoint = endpoint.to_owned();
            let mut replies = self.member(&endpoint).await?.execute_all(&commands).await?;
            *reply = replies.pop().unwrap_or(RespReply::Nothing);
        }
        Ok(())
    }

    /// Returns the nodes that store keys: all masters of a cluster, or else an empty string for
    /// this server.
    pub(super) async fn key_nodes(&mut self) -> Result<Vec<String>, RespError> {
        if !self.is_cluster {
            return Ok(vec![String::new()]);
        }
        let slots = self.own.execute(&[b"CLUSTER", b"SLOTS"]).await?;
        let masters = slots.list().iter().filter_map(|range| {
            let master = range.list().get(2)?.list();
            let host = master.first()?.text()?;
            let port = master.get(1)?.text()?;
            // An empty host means this server.
            Some(if host.is_empty() {
                host
            } else {
                format!("{host}:{port}")
            })
        });
        let mut masters: Vec<String> = masters.collect();
        masters.sort();
        masters.dedup();
        Ok(masters)
    }

    /// Sends a command to one of the [`Self::key_nodes`].
    pub(super) async fn execute_on_node(
        &mut self,
        endpoint: &str,
        words: &[&[u8]],
    ) -> Result<RespReply, RespError> {
        match endpoint {
            "" => self.own.execute(words).await,
            endpoint => self.member(endpoint).await?.execute(words).await,
        }
    }

    async fn member(&mut self, endpoint: &str) -> Result<&mut RespConnection, RespError> {
        if self
            .others
            .get(endpoint)
            .is_none_or(RespConnection::is_broken)
        {
            let connection = self.access.connect(endpoint).await?;
            self.others.insert(endpoint.to_owned(), connection);
        }
        let member = self.others.get_mut(endpoint);
        member.ok_or_else(|| RespError::Broken(format!("{endpoint} is not connected")))
    }
}
