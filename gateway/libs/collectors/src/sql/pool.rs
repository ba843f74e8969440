//! A small connection pool, so that one hung query does not block the other users of a server.

use std::{fmt, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::Instant,
};

use super::{ConnectError, PING, QueryError, ResultSet, SqlConnection, SqlQuery};

/// Timeouts for logging in and for checking an idle connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const PING_TIMEOUT: Duration = Duration::from_secs(2);

/// Query timeout. Generous, because these queries read whole catalogs in the background.
pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_secs(30);

/// A pool of connections to one server.
pub(crate) struct ConnectionPool<C: SqlConnection> {
    source: C::Source,
    permits: Semaphore,
    idle: Mutex<Vec<C>>,
}

impl<C: SqlConnection> ConnectionPool<C> {
    /// Creates a pool of at most `connections` connections, which are opened on demand.
    pub(crate) fn new(source: C::Source, connections: usize) -> Self {
        Self {
            source,
            permits: Semaphore::new(connections),
            idle: Mutex::default(),
        }
    }

    pub(crate) fn source(&self) -> &C::Source {
        &self.source
    }

    /// Borrows a connection.
    ///
    /// # Errors
    /// If connecting or logging in fails.
    pub(crate) async fn lease(&self) -> Result<ConnectionLease<'_, C>, ConnectError> {
        let permit = self.acquire_permit().await?;
        let idle = self.idle(Vec::pop);
        if let Some(connection) = idle {
            let mut lease = self.leased(connection, permit, true);
            let deadline = Instant::now() + PING_TIMEOUT;
            if lease.query_until(PING, deadline).await.is_ok() {
                return Ok(lease);
            }
            lease.is_reusable = false;
            drop(lease);
            let permit = self.acquire_permit().await?;
            return self.open(&self.source, permit, true).await;
        }
        self.open(&self.source, permit, true).await
    }

    /// Opens a temporary connection with other settings, such as another database. It counts
    /// towards the limit but is not reused.
    ///
    /// # Errors
    /// If connecting or logging in fails.
    pub(crate) async fn visit(
        &self,
        source: &C::Source,
    ) -> Result<ConnectionLease<'_, C>, ConnectError> {
        let permit = self.acquire_permit().await?;
        self.open(source, permit, false).await
    }

    /// Runs a query on a free connection. `sql` builds it and can inspect the server's version.
    ///
    /// # Errors
    /// If connecting or the query fails.
    pub(crate) async fn run_query(
        &self,
        sql: impl FnOnce(&C) -> String + Send,
    ) -> Result<ResultSet, QueryError> {
        let mut lease = self.lease().await?;
        let sql = sql(lease.connection());
        lease.run_query(&sql).await
    }

    async fn acquire_permit(&self) -> Result<SemaphorePermit<'_>, ConnectError> {
        let permit = self.permits.acquire().await;
        permit.map_err(ConnectError::failed)
    }

    async fn open<'p>(
        &'p self,
        source: &C::Source,
        permit: SemaphorePermit<'p>,
        is_pooled: bool,
    ) -> Result<ConnectionLease<'p, C>, ConnectError> {
        let connection = C::open(source, Instant::now() + CONNECT_TIMEOUT).await?;
        Ok(self.leased(connection, permit, is_pooled))
    }

    fn leased<'p>(
        &'p self,
        connection: C,
        permit: SemaphorePermit<'p>,
        is_pooled: bool,
    ) -> ConnectionLease<'p, C> {
        ConnectionLease {
            pool: self,
            connection: Some(connection),
            is_reusable: true,
            is_pooled,
            _permit: permit,
        }
    }

    fn idle<T>(&self, action: impl FnOnce(&mut Vec<C>) -> T) -> T {
        action(&mut self.idle.lock())
    }
}

impl<C: SqlConnection> fmt::Debug for ConnectionPool<C> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.source.fmt(formatter)
    }
}

/// A connection borrowed from the pool.
pub(crate) struct ConnectionLease<'p, C: SqlConnection> {
    pool: &'p ConnectionPool<C>,
    /// `Some` until the lease is dropped.
    connection: Option<C>,
    /// False if an abandoned query may still be running, which rules out reuse.
    is_reusable: bool,
    is_pooled: bool,
    _permit: SemaphorePermit<'p>,
}

impl<C: SqlConnection> ConnectionLease<'_, C> {
    /// Returns the underlying connection.
    pub(crate) fn connection(&self) -> &C {
        match &self.connection {
            Some(connection) => connection,
            None => unreachable!("the connection is only taken on drop"),
        }
    }

    /// Runs a query.
    ///
    /// # Errors
    /// If the query fails or times out.
    pub(crate) async fn run_query(&mut self, sql: &str) -> Result<ResultSet, QueryError> {
        self.query_until(sql, Instant::now() + QUERY_TIMEOUT).await
    }

    async fn query_until(&mut self, sql: &str, deadline: Instant) -> Result<ResultSet, QueryError> {
        let query = SqlQuery {
            sql: sql.to_owned(),
            ..SqlQuery::default()
        };
        let Some(connection) = &mut self.connection else {
            return Err(QueryError::Connection(
                "database connection closed".to_owned(),
            ));
        };
        self.is_reusable = false;
        let result = connection.query(&query, deadline).await;
        self.is_reusable = !matches!(result, Err(QueryError::Timeout | QueryError::Connection(_)));
        result
    }
}

impl<C: SqlConnection> Drop for ConnectionLease<'_, C> {
    fn drop(&mut self) {
        if let Some(connection) = self.connection.take()
            && self.is_reusable
            && self.is_pooled
        {
            self.pool.idle(|idle| idle.push(connection));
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

    /// A mock connection that counts logins and hangs or breaks on request.
    struct MockConnection;

    #[derive(Debug, Default)]
    struct LoginCounter(AtomicUsize);

    impl SqlConnection for MockConnection {
        type Source = Arc<LoginCounter>;

        async fn open(logins: &Arc<LoginCounter>, _: Instant) -> Result<Self, ConnectError> {
            logins.0.fetch_add(1, Ordering::Relaxed);
            Ok(Self)
        }

        async fn query(
            &mut self,
            query: &SqlQuery,
            deadline: Instant,
        ) -> Result<ResultSet, QueryError> {
            match query.sql.as_str() {
                "hang" => {
                    sleep_until(deadline).await;
                    Err(QueryError::Timeout)
                }
                "break" => Err(QueryError::Connection("gone".to_owned())),
                sql => Ok(ResultSet::from_table(&[sql], &[])),
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn hung_query_does_not_block_other_queries() {
        let logins = Arc::new(LoginCounter::default());
        let pool = ConnectionPool::<MockConnection>::new(logins.clone(), 2);
        let run_query = |sql: &'static str| pool.run_query(move |_| sql.to_owned());
        let opened = || logins.0.load(Ordering::Relaxed);
        let (hung, connections) = tokio::join!(run_query("hang"), async {
            for _ in 0..3 {
                run_query("a").await.unwrap();
            }
            opened()
        });
        assert_eq!(
            (&*hung.unwrap_err().to_string(), connections),
            ("query timed out", 2)
        );
        // The hung connection is discarded and the other is reused.
        run_query("a").await.unwrap();
        assert_eq!(opened(), 2);
        assert_eq!(run_query("break").await.unwrap_err().to_string(), "gone");
        run_query("a").await.unwrap();
        assert_eq!(opened(), 3);
        // A cancelled query's connection is not reused.
        let _ = timeout(Duration::from_secs(1), run_query("hang")).await;
        run_query("a").await.unwrap();
        assert_eq!(opened(), 4);
    }
}
