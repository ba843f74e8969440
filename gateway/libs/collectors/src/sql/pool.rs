//! A few connections to one server, for those who ask at times of their own: one that hangs keeps nobody else
//! from asking.

use std::{
    fmt,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::Instant,
};

use super::{Connection, Fault, PING, Query, Rows};

/// How long a server may take to let us in, and a kept connection to show that somebody is there.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const PING_TIMEOUT: Duration = Duration::from_secs(2);

/// How long an answer may take: those who ask here look at whole catalogues, and nobody waits for them.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// Connections to a server, of which those that are not used are kept.
pub(crate) struct Pool<C: Connection> {
    source: C::Source,
    places: Semaphore,
    idle: Mutex<Vec<C>>,
}

impl<C: Connection> Pool<C> {
    /// For so many connections at once. Connects when somebody asks.
    pub(crate) fn new(source: C::Source, connections: usize) -> Self {
        Self {
            source,
            places: Semaphore::new(connections),
            idle: Mutex::default(),
        }
    }

    pub(crate) fn source(&self) -> &C::Source {
        &self.source
    }

    /// A connection for a while.
    ///
    /// # Errors
    /// If nobody lets us in.
    pub(crate) async fn lease(&self) -> Result<Lease<'_, C>, String> {
        let place = self.place().await?;
        let kept = self.idle(Vec::pop);
        if let Some(connection) = kept {
            let mut lease = self.leased(connection, place, true);
            let deadline = Instant::now() + PING_TIMEOUT;
            if lease.ask_until(PING, deadline).await.is_ok() {
                return Ok(lease);
            }
            lease.is_whole = false;
            drop(lease);
            let place = self.place().await?;
            return self.open(&self.source, place, true).await;
        }
        self.open(&self.source, place, true).await
    }

    /// A connection to another place of the same server, such as another database. It is not kept.
    ///
    /// # Errors
    /// If nobody lets us in.
    pub(crate) async fn visit(&self, source: &C::Source) -> Result<Lease<'_, C>, String> {
        let place = self.place().await?;
        self.open(source, place, false).await
    }

    /// Asks on a connection that is free. `sql` knows who answers.
    ///
    /// # Errors
    /// Why there is no answer.
    pub(crate) async fn ask(&self, sql: impl FnOnce(&C) -> String + Send) -> Result<Rows, String> {
        let mut lease = self.lease().await?;
        let sql = sql(lease.connection());
        lease.ask(&sql).await.map_err(|fault| fault.to_string())
    }

    async fn place(&self) -> Result<SemaphorePermit<'_>, String> {
        let place = self.places.acquire().await;
        place.map_err(|error| error.to_string())
    }

    async fn open<'p>(
        &'p self,
        source: &C::Source,
        place: SemaphorePermit<'p>,
        is_kept: bool,
    ) -> Result<Lease<'p, C>, String> {
        let connection = C::open(source, Instant::now() + CONNECT_TIMEOUT).await?;
        Ok(self.leased(connection, place, is_kept))
    }

    fn leased<'p>(&'p self, connection: C, place: SemaphorePermit<'p>, keep: bool) -> Lease<'p, C> {
        Lease {
            pool: self,
            connection: Some(connection),
            is_whole: true,
            is_kept: keep,
            _place: place,
        }
    }

    fn idle<T>(&self, action: impl FnOnce(&mut Vec<C>) -> T) -> T {
        action(&mut self.idle.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl<C: Connection> fmt::Debug for Pool<C> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.source.fmt(formatter)
    }
}

/// A connection that somebody uses.
pub(crate) struct Lease<'p, C: Connection> {
    pool: &'p Pool<C>,
    /// There until it is dropped.
    connection: Option<C>,
    /// Whether nothing runs on it that nobody waits for any longer.
    is_whole: bool,
    is_kept: bool,
    _place: SemaphorePermit<'p>,
}

impl<C: Connection> Lease<'_, C> {
    /// Who answers.
    pub(crate) fn connection(&self) -> &C {
        match &self.connection {
            Some(connection) => connection,
            None => unreachable!("it is there until this is dropped"),
        }
    }

    /// Asks.
    ///
    /// # Errors
    /// Why there is no answer.
    pub(crate) async fn ask(&mut self, sql: &str) -> Result<Rows, Fault> {
        self.ask_until(sql, Instant::now() + ANSWER_TIMEOUT).await
    }

    async fn ask_until(&mut self, sql: &str, deadline: Instant) -> Result<Rows, Fault> {
        let query = Query {
            sql: sql.to_owned(),
            ..Query::default()
        };
        let Some(connection) = &mut self.connection else {
            return Err(Fault::Broken("the connection is gone".to_owned()));
        };
        self.is_whole = false;
        let result = connection.query(&query, deadline).await;
        self.is_whole = !matches!(result, Err(Fault::Slow | Fault::Broken(_)));
        result
    }
}

impl<C: Connection> Drop for Lease<'_, C> {
    fn drop(&mut self) {
        if let Some(connection) = self.connection.take()
            && self.is_whole
            && self.is_kept
        {
            self.pool.idle(|idle| idle.push(connection));
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Slow => formatter.write_str("it took too long"),
            Self::Absent => formatter.write_str("this server has nothing of the kind"),
            Self::Broken(why) | Self::Refused(why) => formatter.write_str(why),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    };

    use tokio::time::{sleep_until, timeout};

    use super::*;

    /// Counts who logs in, and hangs or breaks where it is asked to.
    struct Toy;

    #[derive(Debug, Default)]
    struct Place(AtomicUsize);

    impl Connection for Toy {
        type Source = Arc<Place>;

        async fn open(place: &Arc<Place>, _: Instant) -> Result<Self, String> {
            place.0.fetch_add(1, Ordering::Relaxed);
            Ok(Self)
        }

        async fn query(&mut self, query: &Query, deadline: Instant) -> Result<Rows, Fault> {
            match query.sql.as_str() {
                "hang" => {
                    sleep_until(deadline).await;
                    Err(Fault::Slow)
                }
                "break" => Err(Fault::Broken("gone".to_owned())),
                sql => Ok(Rows::of(&[sql], &[])),
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn one_who_waits_keeps_nobody_from_asking() {
        let place = Arc::new(Place::default());
        let pool = Pool::<Toy>::new(place.clone(), 2);
        let ask = |sql: &'static str| pool.ask(move |_| sql.to_owned());
        let opened = || place.0.load(Ordering::Relaxed);
        let (hung, answered) = tokio::join!(ask("hang"), async {
            for _ in 0..3 {
                ask("a").await.unwrap();
            }
            opened()
        });
        assert_eq!(
            (hung.unwrap_err().as_str(), answered),
            ("it took too long", 2)
        );
        // The one that hung is gone, the other is used again.
        ask("a").await.unwrap();
        assert_eq!(opened(), 2);
        assert_eq!(ask("break").await.unwrap_err(), "gone");
        ask("a").await.unwrap();
        assert_eq!(opened(), 3);
        // Who no longer waits leaves no connection on which something runs.
        let _ = timeout(Duration::from_secs(1), ask("hang")).await;
        ask("a").await.unwrap();
        assert_eq!(opened(), 4);
    }
}
