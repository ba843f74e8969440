//! Runs the queries of a scrape on one database server over a reused connection.

use std::{
    collections::{BTreeSet, HashMap},
    fmt,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{ConnectError, QueryError, ResultSet};

/// Timeout for checking an idle connection.
const PING_TIMEOUT: Duration = Duration::from_secs(2);

/// The query that checks an idle connection.
pub(crate) const PING: &str = "SELECT 1";

/// A database connection. Dropping it should soon stop any running query on the server.
pub(crate) trait SqlConnection: Sized + Send {
    /// The server's address and credentials.
    type Source: fmt::Debug + Send + Sync;

    /// Connects and logs in.
    fn open(
        source: &Self::Source,
        deadline: Instant,
    ) -> impl Future<Output = Result<Self, ConnectError>> + Send;

    /// Runs a query, giving up at `deadline`.
    fn query(
        &mut self,
        query: &SqlQuery,
        deadline: Instant,
    ) -> impl Future<Output = Result<ResultSet, QueryError>> + Send;
}

/// A SQL query and its options.
#[derive(Clone, Debug, Default)]
pub(crate) struct SqlQuery {
    pub sql: String,
    /// Whether the query is user-defined, so that its column types must be inspected.
    pub is_foreign: bool,
    /// How long to cache the result.
    pub cache: Duration,
    /// The query's own timeout. The scrape deadline still applies.
    pub timeout: Option<Duration>,
}

/// A query to run during a scrape. `part` tells the caller how to handle the result.
#[derive(Debug)]
pub(crate) struct PlannedQuery<P> {
    pub part: P,
    /// Identifies the query in logs.
    pub name: String,
    pub query: SqlQuery,
}

/// The result of one query.
#[derive(Debug)]
pub(crate) struct QueryResult<P> {
    pub part: P,
    pub name: String,
    pub result: Result<ResultSet, QueryError>,
    pub elapsed: Duration,
}

/// A server, or one database of it.
pub(crate) struct DatabaseServer<C: SqlConnection> {
    pub source: C::Source,
    state: Mutex<ServerState<C>>,
}

struct ServerState<C> {
    /// The idle connection.
    connection: Option<C>,
    /// The queries that timed out during the last scrape.
    slow: BTreeSet<String>,
    /// Cached results and their expiry times.
    cached: HashMap<String, (Instant, ResultSet)>,
}

impl<C: SqlConnection> DatabaseServer<C> {
    pub(crate) fn new(source: C::Source) -> Self {
        let state = ServerState {
            connection: None,
            slow: BTreeSet::new(),
            cached: HashMap::new(),
        };
        Self {
            source,
            state: Mutex::new(state),
        }
    }

    fn state<T>(&self, action: impl FnOnce(&mut ServerState<C>) -> T) -> T {
        action(&mut self.state.lock())
    }

    /// Runs the queries that `plan` chooses for the connected server, in sequence. Queries that
    /// timed out last time run last. A query that misses the deadline yields an error result.
    ///
    /// # Errors
    /// If connecting or logging in fails.
    pub(crate) async fn run_queries<P: Send, T: Send>(
        &self,
        plan: impl FnOnce(&C) -> (T, Vec<PlannedQuery<P>>) + Send,
        deadline: Instant,
    ) -> Result<(T, Vec<QueryResult<P>>), ConnectError> {
        let first = self.connect(deadline).await?;
        let (server_info, mut planned_queries) = plan(&first);
        let mut connection = Ok(first);

        let slow = self.state(|state| std::mem::take(&mut state.slow));
        planned_queries.sort_by_key(|run_query| slow.contains(&run_query.name));

        let mut results = Vec::with_capacity(planned_queries.len());
        for PlannedQuery { part, name, query } in planned_queries {
            let started_at = Instant::now();
            let result = match &mut connection {
                Ok(connection) => {
                    self.run_query(connection, &query, halfway_to(started_at, deadline))
                        .await
                }
                Err(error) => Err(QueryError::Connection(ConnectError::to_string(error))),
            };
            if matches!(result, Err(QueryError::Timeout | QueryError::Connection(_)))
                && connection.is_ok()
            {
                connection = C::open(&self.source, halfway_to(Instant::now(), deadline)).await;
            }
            let result = match result {
                Ok(rows) => Ok(rows),
                Err(QueryError::Unsupported) => Ok(ResultSet::default()),
                Err(QueryError::Timeout) => {
                    self.state(|state| state.slow.insert(name.clone()));
                    Err(QueryError::Timeout)
                }
                Err(error) => Err(error),
            };
            results.push(QueryResult {
                part,
                name,
                result,
                elapsed: started_at.elapsed(),
            });
        }

        self.state(|state| state.connection = connection.ok());
        Ok((server_info, results))
    }

    /// Returns the idle connection if it still works, otherwise a new one.
    async fn connect(&self, deadline: Instant) -> Result<C, ConnectError> {
        let idle = self.state(|state| state.connection.take());
        if let Some(mut idle) = idle {
            let ping = SqlQuery {
                sql: PING.to_owned(),
                ..SqlQuery::default()
            };
            let limit = deadline.min(Instant::now() + PING_TIMEOUT);
            if idle.query(&ping, limit).await.is_ok() {
                return Ok(idle);
            }
        }
        C::open(&self.source, halfway_to(Instant::now(), deadline)).await
    }

    async fn run_query(
        &self,
        connection: &mut C,
        query: &SqlQuery,
        deadline: Instant,
    ) -> Result<ResultSet, QueryError> {
        let now = Instant::now();
        let cached = self.state(|state| state.cached.get(&query.sql).cloned());
        if let Some((_, rows)) = cached.filter(|(until, _)| *until > now) {
            return Ok(rows);
        }
        let query_deadline = query.timeout.and_then(|timeout| now.checked_add(timeout));
        let deadline =
            query_deadline.map_or(deadline, |query_deadline| query_deadline.min(deadline));
        let rows = connection.query(query, deadline).await?;
        if !query.cache.is_zero() {
            let entry = (now + query.cache, rows.clone());
            self.state(|state| state.cached.insert(query.sql.clone(), entry));
        }
        Ok(rows)
    }
}

/// Each step gets half of the remaining time, so that a hung query leaves time for the others.
fn halfway_to(now: Instant, deadline: Instant) -> Instant {
    now + deadline.saturating_duration_since(now) / 2
}

impl<C: SqlConnection> fmt::Debug for DatabaseServer<C> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.source.fmt(formatter)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    };

    use tokio::time::{sleep, sleep_until};

    use super::*;

    /// A mock connection that echoes queries, hangs on `hang`, and counts logins.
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
                "refuse" => Err(QueryError::Rejected("no".to_owned())),
                sql => {
                    sleep(Duration::from_millis(10)).await;
                    Ok(ResultSet::from_table(&[sql], &[]))
                }
            }
        }
    }

    fn planned_queries(names: &[&str]) -> Vec<PlannedQuery<()>> {
        let run_query = |name: &&str| PlannedQuery {
            part: (),
            name: (*name).to_owned(),
            query: SqlQuery {
                sql: (*name).to_owned(),
                ..SqlQuery::default()
            },
        };
        names.iter().map(run_query).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn hung_query_does_not_starve_others() {
        let logins = Arc::new(LoginCounter::default());
        let server = DatabaseServer::<MockConnection>::new(logins.clone());
        let run_queries = async || {
            let started_at = Instant::now();
            let deadline = started_at + Duration::from_secs(8);
            let plan = |_: &MockConnection| ((), planned_queries(&["hang", "a", "refuse", "b"]));
            let ((), results) = server.run_queries(plan, deadline).await.unwrap();
            assert!(started_at.elapsed() < Duration::from_secs(8));
            let results = results.into_iter();
            results
                .map(|query| (query.name, query.result.is_ok()))
                .collect::<Vec<_>>()
        };
        let named =
            |results: [(&str, bool); 4]| results.map(|(name, is_ok)| (name.to_owned(), is_ok));
        assert_eq!(
            run_queries().await,
            named([("hang", false), ("a", true), ("refuse", false), ("b", true)])
        );
        assert_eq!(
            run_queries().await,
            named([("a", true), ("refuse", false), ("b", true), ("hang", false)])
        );
        // Only a hung query costs a new connection.
        assert_eq!(logins.0.load(Ordering::Relaxed), 3);
    }
}
