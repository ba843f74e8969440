//! What Microsoft SQL Server tells, as Alloy shows it with `sql_exporter`, and what users' own queries find.
//!
//! The protocol is spoken here: the client that there is for it would bring a second library for encryption.

mod connection;
mod packets;
mod queries;
mod source;
#[cfg(test)]
mod tests;
mod tokens;
mod values;

pub use queries::Queries;
pub use source::{Encryption, Source};

use std::{sync::Arc, time::Duration};

use protos::prometheus::exposition::Exposition;
use rustls::ClientConfig;
use tokio::time::Instant;

use crate::{
    dial::Dialer,
    page::Page,
    sql::{Answer, Ask, Said, Server},
};
use connection::{Connection, Login};

/// Which server is asked, and for what.
pub struct Options {
    /// The server and how to log in there.
    pub source: Source,
    /// Makes the connections.
    pub dialer: Dialer,
    /// Encrypts them.
    pub tls: Option<Arc<ClientConfig>>,
    /// For how long a connection is used; 0 for as long as it holds.
    pub lifetime: Duration,
    /// What the server is called in metrics that say whether it is there; none for no such metrics.
    pub name: String,
    /// What is asked.
    pub queries: Queries,
    /// How long a look may take.
    pub limit: Duration,
}

/// A server.
#[derive(Debug)]
pub struct SqlServer {
    server: Server<Connection>,
    name: String,
    queries: Queries,
    limit: Duration,
    said: Said,
}

impl SqlServer {
    /// One that has asked nothing yet.
    pub fn new(options: Options) -> Self {
        let login = Login {
            source: options.source,
            dialer: options.dialer,
            tls: options.tls,
            lifetime: options.lifetime,
        };
        Self {
            server: Server::new(login),
            name: options.name,
            queries: options.queries,
            limit: options.limit,
            said: Said::default(),
        }
    }

    /// Asks all that is wanted, and shows what is answered.
    ///
    /// # Errors
    /// If nobody lets us in.
    pub async fn collect(&self, exposition: &mut Exposition) -> Result<(), String> {
        let begun = Instant::now();
        let plan = |_: &Connection| {
            let queries = self.queries.0.iter().enumerate();
            let asks = queries.map(|(part, query)| Ask {
                part,
                name: query.name.clone(),
                query: query.query(),
            });
            ((), asks.collect())
        };
        let looked = self.server.look(plan, begun + self.limit).await;
        if !self.name.is_empty() {
            let labels = [("target", &*self.name)];
            let is_up = f64::from(u8::from(looked.is_ok()));
            let mut page = Page::new(exposition);
            page.gauge("up", "Whether the server lets us in.", &labels, is_up);
            let (name, help) = ("scrape_duration_seconds", "How long all queries took.");
            page.gauge(name, help, &labels, begun.elapsed().as_secs_f64());
        }
        let server = &self.server;
        let why = looked.as_ref().err();
        self.said.failed(&format!("{server:?}"), why);
        let ((), answers) = looked.map_err(|why| format!("{server:?}: {why}"))?;
        for Answer {
            part, name, result, ..
        } in answers
        {
            let written = result.and_then(|rows| self.queries.0[part].write(&rows, exposition));
            self.said
                .failed(&format!("{server:?} ({name})"), written.err().as_ref());
        }
        Ok(())
    }
}
