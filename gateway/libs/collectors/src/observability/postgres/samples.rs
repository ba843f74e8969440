//! Samples `pg_stat_activity`. Each statement is reported once, after it has finished, with its
//! duration and wait events.

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use super::{
    super::{
        DatabaseCollector, EventSender, LogLine, SqlRowReader,
        statement::find_traceparent,
        text::{LogfmtBuilder, format_duration},
    },
    Exclusions, QuerySampleOptions, Server,
    waits::{SampledWait, WaitEvent, WaitTracker, classify_wait},
};
use crate::observability::ObserveError;

/// The first version with `query_id` in `pg_stat_activity`.
const SINCE: u32 = 14;

/// The `query_samples` collector.
pub(super) struct QuerySampleCollector<'o> {
    options: &'o QuerySampleOptions,
    server: &'o Server,
    excluded: Exclusions<'o>,
    running: HashMap<Key, TrackedStatement>,
    /// Finished statements that were already reported. A session lists one until it runs the next.
    reported: HashSet<Key>,
}

/// Identifies an execution by process ID, query ID and start time.
type Key = (i64, i64, Option<i64>);

/// A statement that is being tracked.
#[derive(Debug)]
struct TrackedStatement {
    last: SessionRow,
    /// CPU time in nanoseconds, as of the last sample without a wait event.
    on_processor: Option<i64>,
    waits: WaitTracker,
    end: Option<i64>,
}

/// A row of `pg_stat_activity`. Times are Unix nanoseconds.
#[derive(Clone, Debug, Default)]
struct SessionRow {
    now: i64,
    pid: i64,
    query_id: i64,
    query_start: Option<i64>,
    state_change: Option<i64>,
    transaction_start: Option<i64>,
    database: String,
    leader: String,
    user: String,
    application: String,
    client: String,
    backend_type: String,
    transaction: i64,
    oldest_transaction: i64,
    state: String,
    wait: Option<(String, String)>,
    blockers: Vec<i64>,
    text: String,
}

impl<'o> QuerySampleCollector<'o> {
    pub(super) fn new(
        options: &'o QuerySampleOptions,
        server: &'o Server,
        excluded: Exclusions<'o>,
    ) -> Self {
        Self {
            options,
            server,
            excluded,
            running: HashMap::new(),
            reported: HashSet::new(),
        }
    }

    fn query(&self) -> String {
        let time = |column: &str| format!("(extract(epoch FROM {column}) * 1000000)::bigint");
        let not_self = match self.options.excludes_self {
            Some(true) => "a.usename <> current_user",
            _ => "true",
        };
        format!(
            "SELECT {now}, a.pid, a.query_id, {query}, {state}, {transaction}, d.datname, a.leader_pid, a.usename, \
                a.application_name, a.client_addr, a.client_port, a.backend_type, a.backend_xid, a.backend_xmin, \
                a.state, a.wait_event_type, a.wait_event, array_to_string(pg_blocking_pids(a.pid), ' '), a.query \
             FROM pg_stat_activity a JOIN pg_database d ON d.oid = a.datid \
             WHERE NOT d.datistemplate AND d.datallowconn AND a.pid <> pg_backend_pid() \
                AND (a.backend_type <> 'client backend' OR (a.query_id <> 0 AND trim(a.query) <> '')) \
                AND {databases} AND {users} AND {not_self}",
            now = time("clock_timestamp()"),
            query = time("a.query_start"),
            state = time("a.state_change"),
            transaction = time("a.xact_start"),
            databases = self.excluded.database("d.datname"),
            users = self.excluded.user("a.usename"),
        )
    }

    /// Processes a sample of sessions, and returns lines for the statements that have finished.
    fn observe(&mut self, sessions: impl Iterator<Item = SessionRow>) -> Vec<LogLine> {
        let mut active = HashSet::new();
        let mut ended = HashSet::new();
        for session in sessions {
            let key = (session.pid, session.query_id, session.query_start);
            if matches!(&*session.state, "idle" | "idle in transaction (aborted)") {
                let end = Some(session.state_change.unwrap_or(session.now));
                if let Some(statement) = self.running.get_mut(&key) {
                    statement.end = end;
                    statement.last.state = session.state;
                } else if !self.reported.contains(&key) {
                    let statement = TrackedStatement {
                        last: session,
                        on_processor: None,
                        waits: WaitTracker::default(),
                        end,
                    };
                    self.running.insert(key, statement);
                }
                ended.insert(key);
            } else {
                self.continue_session(key, session);
                active.insert(key);
            }
        }
        self.reported = ended;

        let mut lines = Vec::new();
        let finished = self.running.extract_if(|key, _| !active.contains(key));
        for (_, statement) in finished {
            statement.write(self.options, &mut lines);
        }
        lines
    }

    fn continue_session(&mut self, key: Key, session: SessionRow) {
        let wait = session.wait.clone().map(|(kind, event)| SampledWait {
            kind,
            event,
            blockers: session.blockers.clone(),
            state: session.state.clone(),
        });
        let now = session.now;
        let since = session.state_change;
        let last = self.running.get(&key).map(|statement| statement.last.now);
        let statement = self.running.entry(key).or_insert_with(|| TrackedStatement {
            last: SessionRow::default(),
            on_processor: None,
            waits: WaitTracker::default(),
            end: None,
        });
        if wait.is_none() && session.state == "active" {
            statement.on_processor = since.map(|since| now - since);
        }
        statement.waits.observe(wait, now, since, last);
        statement.last = session;
    }
}

impl DatabaseCollector for QuerySampleCollector<'_> {
    const NAME: &'static str = "query_samples";

    fn interval(&self) -> Duration {
        self.options.interval
    }

    async fn collect(&mut self, events: &EventSender) -> Result<(), ObserveError> {
        let query = self.query();
        let mut lease = self.server.lease().await?;
        if lease.connection().version[0] < SINCE {
            return Err(ObserveError::SamplesUnsupported { since: SINCE });
        }
        let rows = lease.run_query(&query).await?;
        drop(lease);
        let sessions = rows.rows.iter().map(|row| SessionRow::read(row));
        // Other users' statements are hidden without the right privileges.
        let sessions = sessions.filter(|session| session.text != "<insufficient privilege>");
        let lines = self.observe(sessions);
        events.send_lines(lines).await;
        Ok(())
    }
}

impl SessionRow {
    /// Reads the columns in the order of the query.
    fn read(row: &[Option<String>]) -> Self {
        let mut fields = SqlRowReader::new(row);
        let time = |fields: &mut SqlRowReader<'_>| Some(fields.number::<i64>()? * 1000);
        Self {
            now: time(&mut fields).unwrap_or_default(),
            pid: fields.number().unwrap_or_default(),
            query_id: fields.number().unwrap_or_default(),
            query_start: time(&mut fields),
            state_change: time(&mut fields),
            transaction_start: time(&mut fields),
            database: fields.text(),
            leader: fields.text(),
            user: fields.text(),
            application: fields.text(),
            client: match (fields.text(), fields.next()) {
                (address, Some(port)) if !address.is_empty() => format!("{address}:{port}"),
                (address, _) => address,
            },
            backend_type: fields.text(),
            transaction: fields.number().unwrap_or_default(),
            oldest_transaction: fields.number().unwrap_or_default(),
            state: fields.text(),
            wait: match (fields.next(), fields.next()) {
                (Some(kind), Some(event)) => Some((kind.to_owned(), event.to_owned())),
                _ => None,
            },
            blockers: {
                let all = fields.next().unwrap_or_default().split(' ');
                let mut all: Vec<i64> = all.filter_map(|pid| pid.parse().ok()).collect();
                all.sort();
                all.dedup();
                all
            },
            text: fields.text(),
        }
    }
}

impl TrackedStatement {
    fn write(&self, options: &QuerySampleOptions, lines: &mut Vec<LogLine>) {
        let last = &self.last;
        let end = self.end.unwrap_or(last.now);
        let time = Some(last.query_start.unwrap_or(end));
        let since = |start: Option<i64>| {
            start.map_or_else(String::new, |start| format_duration(end - start))
        };

        let text = LogfmtBuilder::new()
            .pair("datname", &last.database)
            .pair("pid", last.pid)
            .pair("leader_pid", &last.leader)
            .pair("user", &last.user)
            .pair("app", &last.application)
            .pair("client", &last.client)
            .pair("backend_type", &last.backend_type)
            .pair("state", &last.state)
            .pair("xid", last.transaction)
            .pair("xmin", last.oldest_transaction)
            .pair("xact_time", since(last.transaction_start))
            .pair("query_time", since(last.query_start))
            .pair("queryid", last.query_id)
            .optional_pair("cpu_time", self.on_processor.map(format_duration))
            .optional_pair("query", options.shows_texts.then_some(&last.text))
            .optional_pair("traceparent", find_traceparent(&last.text));
        lines.push(LogLine {
            op: "query_sample",
            time,
            text: text.finish(),
        });

        lines.extend(self.waits.found().iter().map(|wait| LogLine {
            op: if options.sorts_waits {
                "wait_event_v2"
            } else {
                "wait_event"
            },
            time,
            text: self.wait(wait, options),
        }));
    }

    fn wait(&self, wait: &WaitEvent, options: &QuerySampleOptions) -> String {
        let last = &self.last;
        let kind = if options.sorts_waits {
            classify_wait(&wait.kind, &wait.event)
        } else {
            &wait.kind
        };
        let blockers: Vec<String> = wait.blockers.iter().map(i64::to_string).collect();
        LogfmtBuilder::new()
            .pair("datname", &last.database)
            .pair("pid", last.pid)
            .pair("leader_pid", &last.leader)
            .pair("user", &last.user)
            .pair("backend_type", &last.backend_type)
            .pair("state", &wait.state)
            .pair("xid", last.transaction)
            .pair("xmin", last.oldest_transaction)
            .pair("wait_time", format_duration(wait.length()))
            .pair("wait_event_type", kind)
            .pair("wait_event", &wait.event)
            .pair("wait_event_name", format!("{}:{}", wait.kind, wait.event))
            .pair("blocked_by_pids", format!("[{}]", blockers.join(" ")))
            .pair("queryid", last.query_id)
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        postgres::DataSource,
        sql::{ConnectionPool, ResultSet},
    };

    /// A session with PID 7 in the database `app`, at `now` seconds.
    fn build_session(now: i64, state: &str, wait: &str, text: &str) -> SessionRow {
        let now = (now * 1_000_000).to_string();
        let (kind, event) = if wait.is_empty() {
            ("-", "-")
        } else {
            ("Lock", wait)
        };

        let rows = ResultSet::from_table(
            &[],
            &[&[
                &now,
                "7",
                "42",
                "2000000",
                "2000000",
                "1000000",
                "app",
                "-",
                "linus",
                "shop",
                "10.0.0.1",
                "5000",
                "client backend",
                "5",
                "4",
                state,
                kind,
                event,
                "9 8 9",
                text,
            ]],
        );
        SessionRow::read(&rows.rows[0])
    }

    fn observe_rounds(rounds: &[&[SessionRow]], shows_texts: bool) -> Vec<Vec<LogLine>> {
        let options = QuerySampleOptions {
            interval: Duration::from_secs(10),
            shows_texts,
            excludes_self: None,
            sorts_waits: false,
        };
        let server = ConnectionPool::new(DataSource::parse("postgresql://").unwrap(), 1);
        let excluded = Exclusions {
            databases: &[],
            users: &[],
        };
        let mut sessions = QuerySampleCollector::new(&options, &server, excluded);
        let rounds = rounds.iter();
        rounds
            .map(|round| sessions.observe(round.iter().cloned()))
            .collect()
    }

    #[test]
    fn statement_is_reported_when_it_finishes() {
        let text = "SELECT 'secret' /*traceparent='00-1-2-01'*/";
        let mut idle = build_session(6, "idle", "", text);
        idle.state_change = Some(5_500_000_000);
        let rounds = observe_rounds(
            &[
                &[build_session(3, "active", "", text)],
                &[build_session(4, "active", "relation", text)],
                &[build_session(5, "active", "relation", text)],
                &[idle.clone()],
                &[idle],
                &[],
            ],
            false,
        );

        let lines: Vec<&LogLine> = rounds[3].iter().collect();
        assert_eq!(
            lines[0].text,
            "level=\"info\" datname=\"app\" pid=\"7\" leader_pid=\"\" user=\"linus\" app=\"shop\" \
             client=\"10.0.0.1:5000\" backend_type=\"client backend\" state=\"idle\" xid=\"5\" xmin=\"4\" \
             xact_time=\"4.5s\" query_time=\"3.5s\" queryid=\"42\" cpu_time=\"1s\" traceparent=\"00-1-2-01\""
        );
        assert_eq!(
            lines[1].text,
            "level=\"info\" datname=\"app\" pid=\"7\" leader_pid=\"\" user=\"linus\" \
             backend_type=\"client backend\" state=\"active\" xid=\"5\" xmin=\"4\" wait_time=\"2s\" \
             wait_event_type=\"Lock\" wait_event=\"relation\" wait_event_name=\"Lock:relation\" \
             blocked_by_pids=\"[8 9]\" queryid=\"42\""
        );
        assert!(lines.iter().all(|line| line.time == Some(2_000_000_000)));
        let numbers: Vec<usize> = rounds.iter().map(Vec::len).collect();
        assert_eq!(numbers, [0, 0, 0, 2, 0, 0]);
    }

    #[test]
    fn statement_text_is_optional() {
        let rounds = observe_rounds(&[&[build_session(3, "idle", "", "SELECT 'secret'")]], true);
        assert!(rounds[0][0].text.ends_with("query=\"SELECT 'secret'\""));
        // A statement that disappears without becoming idle ends at its last sample.
        let rounds = observe_rounds(&[&[build_session(3, "active", "", "x")], &[]], false);
        assert!(rounds[1][0].text.contains("state=\"active\""));
        assert!(rounds[1][0].text.contains("query_time=\"1s\""));
    }
}
