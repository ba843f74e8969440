//! Collects the statements that ran since the last collection, and their wait events. The server
//! keeps the last ten statements of each session.

use std::time::Duration;

use super::{
    super::{
        DatabaseCollector, EventSender, LogLine, SqlRowReader, statement::find_traceparent,
        text::LogfmtBuilder,
    },
    MetricState, QuerySampleOptions, Server, format_milliseconds, is_mariadb,
};
use crate::{
    mysql::MysqlConnection,
    observability::ObserveError,
    sql::{ResultSet, Version},
};

/// The first versions that report CPU time and memory.
const PROCESSOR: Version = [8, 0, 28];
const MEMORY: Version = [8, 0, 31];

/// The wait event that wraps table I/O. Its nested events are more specific.
const TABLE: &str = "wait/io/table/sql/handler";

/// The `query_samples` collector.
pub(super) struct QuerySampleCollector<'o> {
    options: &'o QuerySampleOptions,
    server: &'o Server,
    excluded: &'o str,
    seen: &'o MetricState,
    /// The server's clock at the last collection.
    last: Option<ServerClock>,
}

/// The server's timer, which counts picoseconds since startup and wraps after 213 days.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ServerClock {
    /// The server's Unix time.
    now: u64,
    /// Seconds since the server's start.
    uptime: u64,
}

impl ServerClock {
    /// The current timer value.
    fn picoseconds(self) -> u64 {
        // The cast wraps in the same way as the timer.
        (u128::from(self.uptime) * 1_000_000_000_000) as u64
    }

    /// SQL condition for statements that ended since `last`.
    fn since(self, last: Self) -> String {
        let now = self.picoseconds();
        let begin = if self.uptime < last.uptime {
            // The server has restarted.
            0
        } else {
            last.picoseconds()
        };
        let both = if begin <= now { "AND" } else { "OR" };
        format!("(s.timer_end > {begin} {both} s.timer_end <= {now})")
    }

    /// Converts a timer value to Unix nanoseconds.
    fn time(self, picoseconds: u64) -> i64 {
        let ago = self.picoseconds().wrapping_sub(picoseconds) / 1000;
        let now = self.now * 1_000_000_000;
        now.saturating_sub(ago).cast_signed()
    }
}

impl<'o> QuerySampleCollector<'o> {
    pub(super) fn new(
        options: &'o QuerySampleOptions,
        server: &'o Server,
        excluded: &'o str,
        seen: &'o MetricState,
    ) -> Self {
        Self {
            options,
            server,
            excluded,
            seen,
            last: None,
        }
    }

    fn query(&self, version: Version, since: &str) -> String {
        let is_mysql = |from: Version| (from..[super::MARIADB, 0, 0]).contains(&version);
        let processor = if is_mysql(PROCESSOR) {
            "s.cpu_time"
        } else {
            "0"
        };
        let memory = if is_mysql(MEMORY) {
            "s.max_controlled_memory, s.max_total_memory"
        } else {
            "0, 0"
        };
        let picoseconds = |time: Duration| time.as_nanos() * 1000;
        let wait_min = picoseconds(self.options.wait_min);

        format!(
            "SELECT s.current_schema, s.thread_id, s.event_id, s.end_event_id, s.digest, s.sql_text, s.timer_end, \
                s.timer_wait, s.rows_examined, s.rows_sent, s.rows_affected, s.errors, s.mysql_errno, \
                s.returned_sqlstate, s.message_text, t.processlist_user, t.processlist_host, \
                {processor}, {memory}, \
                w.event_id, w.end_event_id, w.event_name, w.object_name, w.object_type, w.timer_wait, \
                n.event_id, n.end_event_id, n.event_name, n.object_name, n.object_type, n.timer_wait \
             FROM performance_schema.events_statements_history s \
                LEFT JOIN performance_schema.events_waits_history w \
                    ON w.thread_id = s.thread_id AND w.nesting_event_id = s.event_id AND w.timer_wait >= {wait_min} \
                LEFT JOIN performance_schema.events_waits_history n \
                    ON n.thread_id = w.thread_id AND n.nesting_event_id = w.event_id AND w.event_name = '{TABLE}' \
                        AND n.timer_wait >= {wait_min} \
                LEFT JOIN performance_schema.threads t ON t.thread_id = s.thread_id \
             WHERE s.digest IS NOT NULL AND s.sql_text IS NOT NULL AND s.current_schema NOT IN {excluded} \
                AND s.timer_wait >= {statement_min} AND {since} ORDER BY s.thread_id, s.event_id",
            excluded = self.excluded,
            statement_min = picoseconds(self.options.statement_min),
        )
    }

    fn send_lines(&self, clock: ServerClock, rows: &ResultSet) -> Vec<LogLine> {
        let mut lines = Vec::new();
        let mut last = None;
        for row in &rows.rows {
            let mut fields = SqlRowReader::new(row);
            let statement = SampledStatement::read(&mut fields);
            let time = Some(clock.time(statement.end.wrapping_sub(statement.elapsed)));
            // A statement has one row per wait event.
            let key = Some((statement.thread.clone(), statement.event.clone()));

            if last != key {
                last = key;
                let text = statement.text(self.options.shows_texts);
                lines.push(LogLine {
                    op: "query_sample",
                    time,
                    text,
                });
            }

            let outer = WaitEvent::read(&mut fields);
            let Some(wait) = WaitEvent::read(&mut fields).or(outer) else {
                continue;
            };
            let op = if self.options.sorts_waits {
                self.seen
                    .add_wait_time(&statement.digest, &statement.schema, wait.elapsed);
                "wait_event_v2"
            } else {
                "wait_event"
            };
            let text = wait.text(&statement, self.options.sorts_waits);
            lines.push(LogLine { op, time, text });
        }
        lines
    }
}

impl DatabaseCollector for QuerySampleCollector<'_> {
    const NAME: &'static str = "query_samples";

    fn interval(&self) -> Duration {
        self.options.interval
    }

    async fn collect(&mut self, events: &EventSender) -> Result<(), ObserveError> {
        let rows = self.server.run_query(|connection: &MysqlConnection| {
            let schema = if is_mariadb(connection) { "information_schema" } else { "performance_schema" };
            format!(
                "SELECT unix_timestamp(), variable_value FROM {schema}.global_status WHERE variable_name = 'UPTIME'"
            )
        });
        let rows = rows.await?;
        let mut fields =
            SqlRowReader::new(rows.rows.first().ok_or(ObserveError::NoRows("uptime"))?);
        let clock = ServerClock {
            now: fields.number().unwrap_or_default(),
            uptime: fields.number().unwrap_or_default(),
        };
        // Skip statements from before the first collection, which may have been sent already.
        let Some(last) = self.last else {
            self.last = Some(clock);
            return Ok(());
        };
        let since = clock.since(last);
        let rows = self
            .server
            .run_query(|connection| self.query(connection.version, &since));
        let rows = rows.await?;
        self.last = Some(clock);
        events.send_lines(self.send_lines(clock, &rows)).await;
        Ok(())
    }
}

/// An executed statement. Times are in picoseconds.
struct SampledStatement {
    schema: String,
    thread: String,
    event: String,
    end_event: String,
    digest: String,
    sql: String,
    end: u64,
    elapsed: u64,
    /// Rows examined, sent and affected, and errors.
    counts: [u64; 4],
    error: u64,
    state: String,
    message: Option<String>,
    user: String,
    host: String,
    processor: u64,
    memory: [u64; 2],
}

impl SampledStatement {
    fn read(fields: &mut SqlRowReader<'_>) -> Self {
        let number = |fields: &mut SqlRowReader<'_>| fields.number().unwrap_or_default();
        Self {
            schema: fields.text(),
            thread: fields.text(),
            event: fields.text(),
            end_event: fields.text(),
            digest: fields.text(),
            sql: fields.text(),
            end: number(fields),
            elapsed: number(fields),
            counts: std::array::from_fn(|_| number(fields)),
            error: number(fields),
            state: fields.text(),
            message: fields.next().map(str::to_owned),
            user: fields.text(),
            host: fields.text(),
            processor: number(fields),
            memory: std::array::from_fn(|_| number(fields)),
        }
    }

    fn text(&self, shows_texts: bool) -> String {
        let [examined, sent, affected, errors] = self.counts;
        let [controlled, total] = self.memory;
        // Error messages can contain literals, so they are redacted like the statement.
        let if_enabled = |text| Some(text).filter(|_| shows_texts);
        LogfmtBuilder::new()
            .pair("schema", &self.schema)
            .pair("user", &self.user)
            .pair("client_host", &self.host)
            .pair("thread_id", &self.thread)
            .pair("event_id", &self.event)
            .pair("end_event_id", &self.end_event)
            .pair("digest", &self.digest)
            .pair("rows_examined", examined)
            .pair("rows_sent", sent)
            .pair("rows_affected", affected)
            .pair("errors", errors)
            .pair("mysql_errno", self.error)
            .pair("returned_sqlstate", &self.state)
            .pair("max_controlled_memory", format!("{controlled}b"))
            .pair("max_total_memory", format!("{total}b"))
            .pair("cpu_time", format_milliseconds(self.processor))
            .pair("elapsed_time", format_milliseconds(self.elapsed))
            .pair("elapsed_time_ms", format_milliseconds(self.elapsed))
            .optional_pair("traceparent", find_traceparent(&self.sql))
            .optional_pair("sql_text", if_enabled(&self.sql))
            .optional_pair("message_text", self.message.as_ref().and_then(if_enabled))
            .finish()
    }
}

/// A wait event of a statement.
struct WaitEvent {
    event: String,
    end_event: String,
    name: String,
    object: String,
    object_type: String,
    elapsed: u64,
}

impl WaitEvent {
    fn read(fields: &mut SqlRowReader<'_>) -> Option<Self> {
        let event = fields.next();
        let [end_event, name, object, object_type] = std::array::from_fn(|_| fields.text());
        let elapsed = fields.number();
        Some(Self {
            event: event?.to_owned(),
            end_event,
            name,
            object,
            object_type,
            elapsed: elapsed?,
        })
    }

    fn text(&self, statement: &SampledStatement, is_sorted: bool) -> String {
        LogfmtBuilder::new()
            .pair("schema", &statement.schema)
            .pair("user", &statement.user)
            .pair("client_host", &statement.host)
            .pair("thread_id", &statement.thread)
            .pair("digest", &statement.digest)
            .pair("event_id", &statement.event)
            .pair("wait_event_id", &self.event)
            .pair("wait_end_event_id", &self.end_event)
            .pair("wait_event_name", &self.name)
            .optional_pair(
                "wait_event_type",
                is_sorted.then(|| classify_wait(&self.name)),
            )
            .pair("wait_object_name", &self.object)
            .pair("wait_object_type", &self.object_type)
            .pair("wait_time", format_milliseconds(self.elapsed))
            .finish()
    }
}

/// Name prefixes of replication locks.
const REPLICATION: [&str; 7] = [
    "Slave_",
    "Replica_",
    "Master_info",
    "Source_info",
    "Relay_log_info",
    "MYSQL_RELAY_LOG",
    "Mts_",
];

/// Classifies a wait event into the categories common to all databases.
fn classify_wait(event: &str) -> &'static str {
    let steps: Vec<&str> = event.splitn(5, '/').collect();
    match steps[..] {
        ["wait", "io", "file", "sql", name] if name.starts_with("relaylog") => "Replication Wait",
        ["wait", "synch", _, "sql", name]
            if REPLICATION.iter().any(|start| name.starts_with(start)) =>
        {
            "Replication Wait"
        }
        ["wait", "io", "file" | "table", ..] => "IO Wait",
        ["wait", "io", "socket", ..] => "Network Wait",
        ["wait", "io", "lock", ..] | ["wait", "lock", ..] => "Lock Wait",
        ["wait", "synch", ..] => "Engine Wait",
        _ => "Other Wait",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{mysql::DataSource, observability::mysql::ObservedServer, sql::ConnectionPool};

    #[test]
    fn handles_timer_wraparound_and_restart() {
        let clock = |uptime| ServerClock {
            now: 2_000_000_000,
            uptime,
        };
        assert_eq!(
            clock(20).since(clock(10)),
            "(s.timer_end > 10000000000000 AND s.timer_end <= 20000000000000)"
        );
        // The server restarted.
        assert_eq!(
            clock(5).since(clock(10)),
            "(s.timer_end > 0 AND s.timer_end <= 5000000000000)"
        );
        // The timer wrapped between the two collections.
        let since = clock(18_446_750).since(clock(18_446_740));
        assert!(since.contains(" OR "), "{since}");
        let end = clock(18_446_740).picoseconds();
        assert_eq!(clock(18_446_750).time(end), 1_999_999_990_000_000_000);
    }

    #[test]
    fn emits_statement_once_with_all_waits() {
        let options = QuerySampleOptions {
            interval: Duration::from_secs(10),
            shows_texts: false,
            statement_min: Duration::ZERO,
            wait_min: Duration::from_micros(1),
            sorts_waits: true,
            sets_up: None,
        };
        let seen = MetricState::default();
        let login = ObservedServer::login(DataSource::default());
        let server = ConnectionPool::new(login, 1);
        let history = QuerySampleCollector::new(&options, &server, "('mysql')", &seen);

        let statement = [
            "shop",
            "7",
            "41",
            "45",
            "abc",
            "SELECT 'secret'",
            "9000000000000",
            "2500000000",
            "3",
            "1",
            "0",
            "0",
            "0",
            "00000",
            "-",
            "linus",
            "localhost",
            "1000000000",
            "12",
            "34",
        ];
        let outer = ["42", "43", TABLE, "orders", "TABLE", "2000000000"];
        let inner = [
            "43",
            "43",
            "wait/io/file/innodb/innodb_data_file",
            "orders.ibd",
            "FILE",
            "1000000000",
        ];
        let nothing = ["-"; 6];
        let lock = [
            "44",
            "44",
            "wait/synch/mutex/sql/Slave_jobs_lock",
            "-",
            "-",
            "500000000000",
        ];
        let first = [&statement[..], &outer, &inner].concat();
        let second = [&statement[..], &lock, &nothing].concat();
        let rows = ResultSet::from_table(&[], &[&first, &second]);

        let clock = ServerClock {
            now: 100,
            uptime: 10,
        };
        let lines = history.send_lines(clock, &rows);
        assert_eq!(
            lines[0].text,
            "level=\"info\" schema=\"shop\" user=\"linus\" client_host=\"localhost\" thread_id=\"7\" event_id=\"41\" \
             end_event_id=\"45\" digest=\"abc\" rows_examined=\"3\" rows_sent=\"1\" rows_affected=\"0\" errors=\"0\" \
             mysql_errno=\"0\" returned_sqlstate=\"00000\" max_controlled_memory=\"12b\" max_total_memory=\"34b\" \
             cpu_time=\"1.000000ms\" elapsed_time=\"2.500000ms\" elapsed_time_ms=\"2.500000ms\""
        );
        assert_eq!(lines[0].time, Some(98_997_500_000));
        assert_eq!(
            lines[1].text,
            "level=\"info\" schema=\"shop\" user=\"linus\" client_host=\"localhost\" thread_id=\"7\" digest=\"abc\" \
             event_id=\"41\" wait_event_id=\"43\" wait_end_event_id=\"43\" \
             wait_event_name=\"wait/io/file/innodb/innodb_data_file\" wait_event_type=\"IO Wait\" \
             wait_object_name=\"orders.ibd\" wait_object_type=\"FILE\" wait_time=\"1.000000ms\""
        );
        assert!(
            lines[2]
                .text
                .contains("wait_event_type=\"Replication Wait\"")
        );
        assert_eq!(lines.len(), 3);

        let mut page = protos::prometheus::exposition::Exposition::new();
        seen.write(&mut crate::page::ExpositionWriter::new(&mut page));
        assert!(
            page.finish()
                .contains("{digest=\"abc\",schema=\"shop\"} 0.501")
        );
    }
}
