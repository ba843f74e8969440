//! Asks one server, and for keys the members of its cluster that have them.

use std::{collections::BTreeMap, fmt, time::Duration};

use crate::dial::Dialer;

use super::{
    address::{Address, Password, account},
    resp::{Command, Connection, Error, Reply},
};

/// How often a command for a key is sent on, at most: a key can move while it is looked for.
const HOPS: usize = 5;

/// How connections are made.
#[derive(Clone, Debug)]
pub(super) struct Access {
    pub(super) dialer: Dialer,
    pub(super) address: Address,
    pub(super) user: String,
    pub(super) password: Password,
    /// What the server's own list of clients calls the connection.
    pub(super) name: Option<&'static str>,
    pub(super) limit: Duration,
}

impl Access {
    async fn connect(&self, place: &str) -> Result<Connection, Error> {
        let account = account(&self.address, &self.user, &self.password).map_err(Error::Refused)?;
        let stream = self.dialer.dial(place, self.limit).await;
        let mut connection = Connection::new(stream.map_err(Error::Broken)?, self.limit);
        if let Some((user, password)) = account {
            let (user, password) = (user.as_bytes(), password.as_bytes());
            match user {
                b"" => connection.ask(&[b"AUTH", password]).await?,
                user => connection.ask(&[b"AUTH", user, password]).await?,
            };
        }
        if let Some(name) = self.name {
            // Some hosted servers refuse it, and answer all the rest.
            let named = connection
                .ask(&[b"CLIENT", b"SETNAME", name.as_bytes()])
                .await;
            if let Err(Error::Broken(why)) = named {
                return Err(Error::Broken(why));
            }
        }
        Ok(connection)
    }
}

/// A server, and what else was connected to for it.
pub(super) struct Client {
    access: Access,
    own: Connection,
    /// Whether keys are looked for in the whole cluster.
    is_cluster: bool,
    /// The other members of the cluster, by place.
    others: BTreeMap<String, Connection>,
}

impl fmt::Debug for Client {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Client({})", self.access.address)
    }
}

impl Client {
    /// Connects to the server.
    pub(super) async fn connect(access: Access, is_cluster: bool) -> Result<Self, Error> {
        let own = access.connect(access.address.place()).await?;
        Ok(Self {
            access,
            own,
            is_cluster,
            others: BTreeMap::new(),
        })
    }

    /// The server's reply to a command.
    pub(super) async fn ask(&mut self, words: &[&[u8]]) -> Result<Reply, Error> {
        self.own.ask(words).await
    }

    /// Goes to a database. A cluster has one only.
    pub(super) async fn select(&mut self, database: i64) -> Result<(), Error> {
        if self.is_cluster {
            return Ok(());
        }
        let database = database.to_string();
        let selected = self.own.ask(&[b"SELECT", database.as_bytes()]).await;
        selected.map(drop)
    }

    /// The replies to commands that each name a key behind the command's own name. What is refused is among
    /// them.
    pub(super) async fn ask_for_keys(&mut self, commands: &[Command]) -> Result<Vec<Reply>, Error> {
        let mut replies = self.own.ask_all(commands).await?;
        if self.is_cluster {
            for (command, reply) in commands.iter().zip(&mut replies) {
                self.follow(command, reply).await?;
            }
        }
        Ok(replies)
    }

    /// Asks those who are said to have the key instead: `MOVED 3999 10.0.0.2:6379`.
    async fn follow(&mut self, command: &Command, reply: &mut Reply) -> Result<(), Error> {
        for _ in 0..HOPS {
            let Reply::Refusal(why) = &*reply else {
                return Ok(());
            };
            let mut words = why.split(' ');
            let (kind, place) = (words.next(), words.nth(1));
            let (Some(kind @ ("MOVED" | "ASK")), Some(place)) = (kind, place) else {
                return Ok(());
            };
            let asking = (kind == "ASK").then(|| vec![b"ASKING".to_vec()]);
            let commands: Vec<Command> = asking.into_iter().chain([command.clone()]).collect();
            let place = place.to_owned();
            let mut replies = self.member(&place).await?.ask_all(&commands).await?;
            *reply = replies.pop().unwrap_or(Reply::Nothing);
        }
        Ok(())
    }

    /// Who has keys: in a cluster all masters, otherwise the server itself, which has no name then.
    pub(super) async fn holders(&mut self) -> Result<Vec<String>, Error> {
        if !self.is_cluster {
            return Ok(vec![String::new()]);
        }
        let slots = self.own.ask(&[b"CLUSTER", b"SLOTS"]).await?;
        let masters = slots.list().iter().filter_map(|range| {
            let master = range.list().get(2)?.list();
            let (host, port) = (master.first()?.text()?, master.get(1)?.text()?);
            // Without a name it is the server that was asked.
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

    /// The reply of one of those who have keys.
    pub(super) async fn ask_holder(
        &mut self,
        place: &str,
        words: &[&[u8]],
    ) -> Result<Reply, Error> {
        match place {
            "" => self.own.ask(words).await,
            place => self.member(place).await?.ask(words).await,
        }
    }

    async fn member(&mut self, place: &str) -> Result<&mut Connection, Error> {
        if self.others.get(place).is_none_or(Connection::is_broken) {
            let connection = self.access.connect(place).await?;
            self.others.insert(place.to_owned(), connection);
        }
        let member = self.others.get_mut(place);
        member.ok_or_else(|| Error::Broken(format!("{place} is not connected")))
    }
}
