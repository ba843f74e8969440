//! A session, by Oracle's own driver. That blocks, so each session has a thread, which is left behind if it hangs.

use std::{
    fmt,
    sync::{Arc, Mutex, PoisonError, mpsc},
    thread,
    time::Duration,
};

use oracledb::{ErrorKind, OracleNumber, OracleTimestamp, Row};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout_at},
};

use super::Source;
use crate::{
    dial::install_tls_provider,
    sql::{self, Fault, PING, Query, Rows},
};

/// Threads of a database from which on logins are few: the driver cannot end one that gets no answer.
const THREADS_MANY: usize = 4;

/// The time between two logins then.
const LOGIN_PAUSE: Duration = Duration::from_secs(60);

/// Threads of a database at most.
const THREADS_MAX: usize = 256;

/// How long a host may take to accept a connection, before the next one is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Rows of an answer: more are not metrics, but a mistake in a query.
const ROWS_MAX: usize = 100_000;

/// Errors for a wrong password, and for an account that is locked.
const DENIED: [usize; 2] = [1017, 28000];

/// How long nobody logs in after one of these: Oracle locks an account after ten wrong passwords.
const DENIED_PAUSE: Duration = Duration::from_secs(300);

/// Opens the sessions of a database.
pub(super) struct Dialer {
    source: Source,
    /// Each thread holds it, too.
    pause: Arc<Mutex<Option<Pause>>>,
}

/// Until when nobody logs in, and why.
#[derive(Clone)]
struct Pause {
    until: Instant,
    why: String,
}

/// The way to a session's thread, which ends when this is dropped.
pub(super) struct Connection(mpsc::Sender<Call>);

struct Call {
    sql: String,
    deadline: Instant,
    answer: oneshot::Sender<Result<Rows, Fault>>,
}

/// Why there is no session.
enum NoSession {
    Denied(String),
    Failed(String),
}

impl Dialer {
    pub(super) fn new(source: Source) -> Self {
        Self {
            source,
            pause: Arc::default(),
        }
    }

    /// Whether a login may begin now.
    fn admit(&self) -> Result<(), String> {
        let mut pause = self.pause.lock().unwrap_or_else(PoisonError::into_inner);
        let (now, threads) = (Instant::now(), Arc::strong_count(&self.pause) - 1);
        if let Some(pause) = pause.as_ref().filter(|pause| pause.until > now) {
            return Err(pause.why.clone());
        }
        if threads >= THREADS_MAX {
            return Err(format!(
                "{THREADS_MAX} logins wait for an answer: restart the listener, or Corten"
            ));
        }
        if threads + 1 >= THREADS_MANY {
            let why = "several logins have had no answer; it is tried every minute".to_owned();
            let until = now + LOGIN_PAUSE;
            *pause = Some(Pause { until, why });
        }
        Ok(())
    }
}

impl fmt::Debug for Dialer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.source.fmt(formatter)
    }
}

impl sql::Connection for Connection {
    type Source = Dialer;

    async fn open(dialer: &Dialer, deadline: Instant) -> Result<Self, String> {
        dialer.admit()?;
        let (calls, inbox) = mpsc::channel();
        let (opened, is_open) = oneshot::channel();
        let (source, pause) = (dialer.source.clone(), dialer.pause.clone());
        let session = move || {
            // Here, for a server answers wrong passwords ever more slowly, and the scrape may have ended.
            let set = |to| *pause.lock().unwrap_or_else(PoisonError::into_inner) = to;
            match log_in(&source) {
                Ok(session) => {
                    set(None);
                    let _ = opened.send(Ok(()));
                    serve(&session, &inbox);
                }
                Err(NoSession::Failed(why)) => drop(opened.send(Err(why))),
                Err(NoSession::Denied(why)) => {
                    let why = format!("{why}; it is tried every five minutes");
                    let until = Instant::now() + DENIED_PAUSE;
                    set(Some(Pause {
                        until,
                        why: why.clone(),
                    }));
                    let _ = opened.send(Err(why));
                }
            }
        };
        let thread = thread::Builder::new().name("oracledb".to_owned());
        thread
            .spawn(session)
            .map_err(|error| format!("cannot start a thread: {error}"))?;
        match timeout_at(deadline, is_open).await {
            Ok(Ok(opened)) => opened.map(|()| Self(calls)),
            // The driver panics at what it does not know.
            Ok(Err(_)) => {
                let why = "the driver cannot log in there: it needs Oracle 12 or later, a password that was set \
                           on such a version, and TLS in place of Native Network Encryption";
                Err(why.to_owned())
            }
            Err(_) => Err("the login took too long".to_owned()),
        }
    }

    async fn query(&mut self, query: &Query, deadline: Instant) -> Result<Rows, Fault> {
        let gone = || Fault::Broken("the driver does not understand the answer".to_owned());
        let (answer, answered) = oneshot::channel();
        let call = Call {
            sql: query.sql.clone(),
            deadline,
            answer,
        };
        self.0.send(call).map_err(|_| gone())?;
        let answer = timeout_at(deadline, answered).await;
        answer.map_err(|_| Fault::Slow)?.map_err(|_| gone())?
    }
}

fn log_in(source: &Source) -> Result<oracledb::Connection, NoSession> {
    install_tls_provider();
    let config = source.config().map_err(NoSession::Failed)?;
    let config = config.set_transport_connect_timeout(Some(CONNECT_TIMEOUT));
    oracledb::connect(config).map_err(|error| match error.kind() {
        ErrorKind::DbError(said) if DENIED.contains(&said.code()) => NoSession::Denied(line(said)),
        ErrorKind::CallTimeoutExceeded => NoSession::Failed("nobody answers".to_owned()),
        // The driver's words for these have a number that is another each time.
        ErrorKind::InvalidServiceName(_, name, ..) | ErrorKind::InvalidSid(_, name, ..) => {
            NoSession::Failed(format!("the listener does not know {name:?}"))
        }
        ErrorKind::ListenerRefusedConnection(.., code) => {
            NoSession::Failed(format!("the listener refuses with ORA-{code:05}"))
        }
        ErrorKind::UnexpectedRefuse(_) => NoSession::Failed("the listener refuses".to_owned()),
        _ => NoSession::Failed(line(&error)),
    })
}

fn serve(session: &oracledb::Connection, inbox: &mpsc::Receiver<Call>) {
    for call in inbox {
        let _ = call.answer.send(run(session, &call.sql, call.deadline));
    }
}

fn run(session: &oracledb::Connection, sql: &str, deadline: Instant) -> Result<Rows, Fault> {
    // When it is over the driver tells the server to end the statement.
    let limit = || {
        let left = deadline.checked_duration_since(Instant::now());
        let left = left.filter(|left| !left.is_zero()).ok_or(Fault::Slow)?;
        session.set_call_timeout(Some(left)).map_err(fault)
    };
    limit()?;
    if sql == PING {
        return session.ping().map(|()| Rows::default()).map_err(fault);
    }
    let cursor = session.query(sql, &[]).map_err(fault)?;
    let columns = cursor.columns().iter();
    let mut rows = Rows {
        columns: columns.map(|column| column.name().to_owned()).collect(),
        rows: Vec::new(),
    };
    for row in cursor {
        if rows.rows.len() == ROWS_MAX {
            return Err(Fault::Refused(format!("it has more than {ROWS_MAX} rows")));
        }
        let row = row.map_err(fault)?;
        let values = (0..rows.columns.len()).map(|column| text(&row, column));
        rows.rows.push(values.collect());
        limit()?;
    }
    Ok(rows)
}

/// A value as text; none of `NULL`, and of types that are neither a label nor a number.
fn text(row: &Row, column: usize) -> Option<String> {
    let text = row.get::<String>(column).ok();
    text.or_else(|| Some(row.get::<OracleNumber>(column).ok()?.to_string()))
        .or_else(|| Some(row.get::<f64>(column).ok()?.to_string()))
        .or_else(|| Some(row.get::<f32>(column).ok()?.to_string()))
        .or_else(|| Some(row.get::<bool>(column).ok()?.to_string()))
        .or_else(|| Some(row.get::<OracleTimestamp>(column).ok()?.to_string()))
}

fn fault(error: oracledb::Error) -> Fault {
    match error.kind() {
        ErrorKind::CallTimeoutExceeded => Fault::Slow,
        ErrorKind::DbError(said) if said.code() == 942 => Fault::Refused(format!(
            "{}; if it is there, grant the user SELECT on it",
            line(said)
        )),
        ErrorKind::DbError(said) => Fault::Refused(line(said)),
        _ => Fault::Broken(line(&error)),
    }
}

/// Newer servers add a line with a link.
fn line(error: &impl fmt::Display) -> String {
    let text = error.to_string();
    text.lines().next().unwrap_or_default().to_owned()
}
