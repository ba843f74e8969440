//! One server: its connection, and what it is asked in one go.

use std::{
    collections::{BTreeSet, HashMap},
    fmt,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use tokio::time::Instant;

use super::Rows;

/// How long a kept connection may take to show that somebody is there.
const PING_TIMEOUT: Duration = Duration::from_secs(2);

/// What it is asked for that.
pub(crate) const PING: &str = "SELECT 1";

/// A connection. What runs on it when it is dropped is not to go on for long in the server.
pub(crate) trait Connection: Sized + Send {
    /// The server and how to log in there.
    type Source: fmt::Debug + Send + Sync;

    /// Logs in.
    fn open(
        source: &Self::Source,
        deadline: Instant,
    ) -> impl Future<Output = Result<Self, String>> + Send;

    /// Asks, until `deadline` at the latest.
    fn query(
        &mut self,
        query: &Query,
        deadline: Instant,
    ) -> impl Future<Output = Result<Rows, Fault>> + Send;
}

/// A question.
#[derive(Clone, Debug, Default)]
pub(crate) struct Query {
    pub sql: String,
    /// Whether nobody knows what the columns are, so that the types have to be looked at.
    pub is_foreign: bool,
    /// For how long the answer is used again.
    pub cache: Duration,
    /// How long it may take, if there is as much time.
    pub timeout: Option<Duration>,
}

/// Why there is no answer.
#[derive(Debug)]
pub(crate) enum Fault {
    /// It took too long.
    Slow,
    /// The connection is gone.
    Broken(String),
    /// The server refuses the query.
    Refused(String),
    /// This server has nothing of the kind.
    Absent,
}

/// What is asked, and what becomes of the answer.
#[derive(Debug)]
pub(crate) struct Ask<P> {
    pub part: P,
    /// For people.
    pub name: String,
    pub query: Query,
}

/// An answer.
#[derive(Debug)]
pub(crate) struct Answer<P> {
    pub part: P,
    pub name: String,
    pub result: Result<Rows, String>,
    pub took: Duration,
}

/// A server, or one database of it.
pub(crate) struct Server<C: Connection> {
    pub source: C::Source,
    state: Mutex<State<C>>,
}

struct State<C> {
    /// Nobody uses it.
    connection: Option<C>,
    /// What took too long the last time.
    slow: BTreeSet<String>,
    /// Answers that are used again, until then.
    cached: HashMap<String, (Instant, Rows)>,
}

impl<C: Connection> Server<C> {
    pub(crate) fn new(source: C::Source) -> Self {
        let state = State {
            connection: None,
            slow: BTreeSet::new(),
            cached: HashMap::new(),
        };
        Self {
            source,
            state: Mutex::new(state),
        }
    }

    fn state<T>(&self, action: impl FnOnce(&mut State<C>) -> T) -> T {
        action(&mut self.state.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Asks what `plan` has for the server that is there, one after the other. What took too long the last time
    /// comes last. An answer that is not there at the deadline is an error.
    ///
    /// # Errors
    /// If nobody lets us in.
    pub(crate) async fn look<P: Send, T: Send>(
        &self,
        plan: impl FnOnce(&C) -> (T, Vec<Ask<P>>) + Send,
        deadline: Instant,
    ) -> Result<(T, Vec<Answer<P>>), String> {
        let first = self.connect(deadline).await?;
        let (about, mut asks) = plan(&first);
        let mut connection = Ok(first);
        let slow = self.state(|state| std::mem::take(&mut state.slow));
        asks.sort_by_key(|ask| slow.contains(&ask.name));
        let mut answers = Vec::with_capacity(asks.len());
        for Ask { part, name, query } in asks {
            let begun = Instant::now();
            let result = match &mut connection {
                Ok(connection) => self.ask(connection, &query, half(begun, deadline)).await,
                Err(why) => Err(Fault::Broken(String::clone(why))),
            };
            if matches!(result, Err(Fault::Slow | Fault::Broken(_))) && connection.is_ok() {
                connection = C::open(&self.source, half(Instant::now(), deadline)).await;
            }
            let result = match result {
                Ok(rows) => Ok(rows),
                Err(Fault::Absent) => Ok(Rows::default()),
                Err(Fault::Slow) => {
                    self.state(|state| state.slow.insert(name.clone()));
                    Err("it took too long".to_owned())
                }
                Err(Fault::Broken(why) | Fault::Refused(why)) => Err(why),
            };
            answers.push(Answer {
                part,
                name,
                result,
                took: begun.elapsed(),
            });
        }
        self.state(|state| state.connection = connection.ok());
        Ok((about, answers))
    }

    /// The kept connection if somebody is there, or a new one.
    async fn connect(&self, deadline: Instant) -> Result<C, String> {
        let kept = self.state(|state| state.connection.take());
        if let Some(mut kept) = kept {
            let ping = Query {
                sql: PING.to_owned(),
                ..Query::default()
            };
            let limit = deadline.min(Instant::now() + PING_TIMEOUT);
            if kept.query(&ping, limit).await.is_ok() {
                return Ok(kept);
            }
        }
        C::open(&self.source, half(Instant::now(), deadline)).await
    }

    async fn ask(
        &self,
        connection: &mut C,
        query: &Query,
        deadline: Instant,
    ) -> Result<Rows, Fault> {
        let now = Instant::now();
        let cached = self.state(|state| state.cached.get(&query.sql).cloned());
        if let Some((_, rows)) = cached.filter(|(until, _)| *until > now) {
            return Ok(rows);
        }
        let own = query.timeout.and_then(|timeout| now.checked_add(timeout));
        let deadline = own.map_or(deadline, |own| own.min(deadline));
        let rows = connection.query(query, deadline).await?;
        if !query.cache.is_zero() {
            let kept = (now + query.cache, rows.clone());
            self.state(|state| state.cached.insert(query.sql.clone(), kept));
        }
        Ok(rows)
    }
}

/// One that hangs leaves half of the time that there is to the others.
fn half(now: Instant, deadline: Instant) -> Instant {
    now + deadline.saturating_duration_since(now) / 2
}

impl<C: Connection> fmt::Debug for Server<C> {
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

    /// A server that answers with the question, takes an hour for `hang`, and counts who logs in.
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
                "refuse" => Err(Fault::Refused("no".to_owned())),
                sql => {
                    sleep(Duration::from_millis(10)).await;
                    Ok(Rows::of(&[sql], &[]))
                }
            }
        }
    }

    fn asks(names: &[&str]) -> Vec<Ask<()>> {
        let ask = |name: &&str| Ask {
            part: (),
            name: (*name).to_owned(),
            query: Query {
                sql: (*name).to_owned(),
                ..Query::default()
            },
        };
        names.iter().map(ask).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_query_that_hangs_keeps_nothing_from_the_others() {
        let place = Arc::new(Place::default());
        let server = Server::<Toy>::new(place.clone());
        let look = async || {
            let begun = Instant::now();
            let deadline = begun + Duration::from_secs(8);
            let plan = |_: &Toy| ((), asks(&["hang", "a", "refuse", "b"]));
            let ((), answers) = server.look(plan, deadline).await.unwrap();
            assert!(begun.elapsed() < Duration::from_secs(8));
            let answers = answers.into_iter();
            answers
                .map(|answer| (answer.name, answer.result.is_ok()))
                .collect::<Vec<_>>()
        };
        let named = |answers: [(&str, bool); 4]| answers.map(|(name, is)| (name.to_owned(), is));
        assert_eq!(
            look().await,
            named([("hang", false), ("a", true), ("refuse", false), ("b", true)])
        );
        assert_eq!(
            look().await,
            named([("a", true), ("refuse", false), ("b", true), ("hang", false)])
        );
        // Each that hung costs a connection; the others are kept.
        assert_eq!(place.0.load(Ordering::Relaxed), 3);
    }
}
