//! Sessions through Oracle's blocking driver. Each session has its own thread, which is abandoned
//! if it hangs.

use std::{
    fmt,
    sync::{Arc, mpsc},
    thread,
    time::Duration,
};

use oracledb::{ErrorKind, OracleNumber, OracleTimestamp, Row};
use parking_lot::Mutex;
use tokio::{
    sync::oneshot,
    time::{Instant, timeout_at},
};

use super::DataSource;
use crate::{
    dial::install_tls_provider,
    sql::{self, ConnectError, PING, QueryError, ResultSet, SqlQuery},
};

/// Number of threads per database from which logins are rate-limited, because the driver cannot
/// cancel a hung login.
const THREADS_MANY: usize = 4;

/// Interval between rate-limited logins.
const LOGIN_PAUSE: Duration = Duration::from_secs(60);

/// Maximum number of threads per database.
const THREADS_MAX: usize = 256;

/// Connect timeout per host, after which the next host is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum number of rows per result. More than this indicates a faulty query.
const ROWS_MAX: usize = 100_000;

/// Error codes for an invalid password and a locked account.
const DENIED: [usize; 2] = [1017, 28000];

/// Backoff after these errors, because Oracle locks an account after ten failed logins.
const DENIED_PAUSE: Duration = Duration::from_secs(300);

/// Opens the sessions of a database.
pub(super) struct SessionDialer {
    source: DataSource,
    /// Each session thread holds a reference, so the reference count gives the number of threads.
    pause: Arc<Mutex<Option<LoginBackoff>>>,
}

/// The end of a login backoff, and its reason.
#[derive(Clone)]
struct LoginBackoff {
    until: Instant,
    reason: String,
}

/// A handle to a session thread, which exits when this is dropped.
pub(super) struct OracleConnection(mpsc::Sender<QueryRequest>);

struct QueryRequest {
    sql: String,
    deadline: Instant,
    reply: oneshot::Sender<Result<ResultSet, QueryError>>,
}

/// The reason a login failed.
enum LoginFailure {
    Denied(String),
    Failed(String),
}

impl SessionDialer {
    pub(super) fn new(source: DataSource) -> Self {
        Self {
            source,
            pause: Arc::default(),
        }
    }

    /// Fails if logins are currently backed off or too many are pending.
    fn admit(&self) -> Result<(), String> {
        let mut pause = self.pause.lock();
        let now = Instant::now();
        let threads = Arc::strong_count(&self.pause) - 1;
        if let Some(pause) = pause.as_ref().filter(|pause| pause.until > now) {
            return Err(pause.reason.clone());
        }
        if threads >= THREADS_MAX {
            return Err(format!(
                "{THREADS_MAX} logins are hung: restart the listener or Corten"
            ));
        }
        if threads + 1 >= THREADS_MANY {
            let message = "several Oracle logins are hung; retrying every minute".to_owned();
            let until = now + LOGIN_PAUSE;
            *pause = Some(LoginBackoff {
                until,
                reason: message,
            });
        }
        Ok(())
    }
}

impl fmt::Debug for SessionDialer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.source.fmt(formatter)
    }
}

impl sql::SqlConnection for OracleConnection {
    type Source = SessionDialer;

    async fn open(dialer: &SessionDialer, deadline: Instant) -> Result<Self, ConnectError> {
        dialer.admit().map_err(ConnectError::failed)?;
        let (calls, inbox) = mpsc::channel();
        let (opened, is_open) = oneshot::channel();
        let source = dialer.source.clone();
        let pause = dialer.pause.clone();

        let session = move || {
            // Set the backoff on this thread: the server delays repeated failed logins, possibly
            // beyond the scrape.
            let set = |to| *pause.lock() = to;
            match log_in(&source) {
                Ok(session) => {
                    set(None);
                    let _ = opened.send(Ok(()));
                    serve_queries(&session, &inbox);
                }
                Err(LoginFailure::Failed(error)) => drop(opened.send(Err(error))),
                Err(LoginFailure::Denied(error)) => {
                    let error = format!("{error}; retrying every five minutes");
                    let until = Instant::now() + DENIED_PAUSE;
                    set(Some(LoginBackoff {
                        until,
                        reason: error.clone(),
                    }));
                    let _ = opened.send(Err(error));
                }
            }
        };

        let thread = thread::Builder::new().name("oracledb".to_owned());
        thread
            .spawn(session)
            .map_err(|error| ConnectError::failed(format!("cannot start a thread: {error}")))?;

        match timeout_at(deadline, is_open).await {
            Ok(Ok(opened)) => opened.map(|()| Self(calls)).map_err(ConnectError::failed),
            // The driver panics on protocol features that it does not support.
            Ok(Err(_)) => {
                let error = "the driver failed to log in: it needs Oracle 12 or later, a password that \
                     was set on such a version, and TLS instead of Native Network Encryption";
                Err(ConnectError::failed(error))
            }
            Err(_) => Err(ConnectError::LoginTimeout),
        }
    }

    async fn query(
        &mut self,
        query: &SqlQuery,
        deadline: Instant,
    ) -> Result<ResultSet, QueryError> {
        let driver_stopped =
            || QueryError::Connection("the driver could not process the response".to_owned());
        let (reply, receiver) = oneshot::channel();
        let call = QueryRequest {
            sql: query.sql.clone(),
            deadline,
            reply,
        };
        self.0.send(call).map_err(|_| driver_stopped())?;
        let reply = timeout_at(deadline, receiver).await;
        reply
            .map_err(|_| QueryError::Timeout)?
            .map_err(|_| driver_stopped())?
    }
}

fn log_in(source: &DataSource) -> Result<oracledb::Connection, LoginFailure> {
    install_tls_provider();
    let config = source
        .config()
        .map_err(|error| LoginFailure::Failed(error.to_string()))?;
    let config = config.set_transport_connect_timeout(Some(CONNECT_TIMEOUT));
    oracledb::connect(config).map_err(|error| match error.kind() {
        ErrorKind::DbError(cause) if DENIED.contains(&cause.code()) => {
            LoginFailure::Denied(first_line(cause))
        }
        ErrorKind::CallTimeoutExceeded => LoginFailure::Failed("connection timed out".to_owned()),
        // The driver's messages contain a connection ID, which would defeat log deduplication.
        ErrorKind::InvalidServiceName(_, name, ..) | ErrorKind::InvalidSid(_, name, ..) => {
            LoginFailure::Failed(format!("the listener does not know the service {name:?}"))
        }
        ErrorKind::ListenerRefusedConnection(.., code) => LoginFailure::Failed(format!(
            "the listener refused the connection with ORA-{code:05}"
        )),
        ErrorKind::UnexpectedRefuse(_) => {
            LoginFailure::Failed("the listener refused the connection".to_owned())
        }
        _ => LoginFailure::Failed(first_line(&error)),
    })
}

fn serve_queries(session: &oracledb::Connection, inbox: &mpsc::Receiver<QueryRequest>) {
    for call in inbox {
        let _ = call
            .reply
            .send(run_query(session, &call.sql, call.deadline));
    }
}

fn run_query(
    session: &oracledb::Connection,
    sql: &str,
    deadline: Instant,
) -> Result<ResultSet, QueryError> {
    // When the call times out, the driver cancels the statement on the server.
    let limit = || {
        let left = deadline.checked_duration_since(Instant::now());
        let left = left
            .filter(|left| !left.is_zero())
            .ok_or(QueryError::Timeout)?;
        session.set_call_timeout(Some(left)).map_err(to_query_error)
    };
    limit()?;

    if sql == PING {
        return session
            .ping()
            .map(|()| ResultSet::default())
            .map_err(to_query_error);
    }

    let cursor = session.query(sql, &[]).map_err(to_query_error)?;
    let columns = cursor.columns().iter();
    let mut rows = ResultSet {
        columns: columns.map(|column| column.name().to_owned()).collect(),
        rows: Vec::new(),
    };

    for row in cursor {
        if rows.rows.len() == ROWS_MAX {
            return Err(QueryError::Rejected(format!(
                "the result has more than {ROWS_MAX} rows"
            )));
        }
        let row = row.map_err(to_query_error)?;
        let values = (0..rows.columns.len()).map(|column| read_text(&row, column));
        rows.rows.push(values.collect());
        limit()?;
    }
    Ok(rows)
}

/// Returns a value as a string, or `None` for NULL and unsupported types.
fn read_text(row: &Row, column: usize) -> Option<String> {
    let text = row.get::<String>(column).ok();
    text.or_else(|| Some(row.get::<OracleNumber>(column).ok()?.to_string()))
        .or_else(|| Some(row.get::<f64>(column).ok()?.to_string()))
        .or_else(|| Some(row.get::<f32>(column).ok()?.to_string()))
        .or_else(|| Some(row.get::<bool>(column).ok()?.to_string()))
        .or_else(|| Some(row.get::<OracleTimestamp>(column).ok()?.to_string()))
}

fn to_query_error(error: oracledb::Error) -> QueryError {
    match error.kind() {
        ErrorKind::CallTimeoutExceeded => QueryError::Timeout,
        ErrorKind::DbError(cause) if cause.code() == 942 => QueryError::Rejected(format!(
            "{}; if it exists, grant the user SELECT on it",
            first_line(cause)
        )),
        ErrorKind::DbError(cause) => QueryError::Rejected(first_line(cause)),
        _ => QueryError::Connection(first_line(&error)),
    }
}

/// Returns the first line of an error. Newer servers add a line with a link.
fn first_line(error: &impl fmt::Display) -> String {
    let text = error.to_string();
    text.lines().next().unwrap_or_default().to_owned()
}
