//! A MySQL connection with query deadlines.

use mysql_async::{Conn, DriverError, Error, Row, ServerError, Value, prelude::Queryable};
use tokio::time::{Instant, timeout_at};

use super::source::{DataSource, EncryptionMode};
use crate::sql::{self, ConnectError, QueryError, ResultSet, SqlQuery, Version};

/// Added to MariaDB's major version, because its versions are unrelated to MySQL's.
pub(crate) const MARIADB: u32 = 100;

/// Error codes for a missing table, variable or binary log.
const ABSENT: [u16; 3] = [1109, 1193, 1381];

/// Settings applied to every connection.
#[derive(Clone, Debug)]
pub(crate) struct LoginSettings {
    pub source: DataSource,
    /// Timeout for metadata locks, in seconds.
    pub lock_wait_timeout: Option<i64>,
    /// Whether to keep the exporter's queries out of the slow query log.
    pub is_not_logged: bool,
    /// Server-side statement timeout, in seconds.
    pub statement_seconds: u32,
}

pub(crate) struct MysqlConnection {
    connection: Conn,
    pub version: Version,
}

impl sql::SqlConnection for MysqlConnection {
    type Source = LoginSettings;

    async fn open(login: &LoginSettings, deadline: Instant) -> Result<Self, ConnectError> {
        let opened = timeout_at(deadline, Self::log_in(login)).await;
        opened
            .map_err(|_| ConnectError::Timeout)?
            .map_err(ConnectError::failed)
    }

    async fn query(
        &mut self,
        query: &SqlQuery,
        deadline: Instant,
    ) -> Result<ResultSet, QueryError> {
        let Ok(result) = timeout_at(deadline, fetch_rows(&mut self.connection, &query.sql)).await
        else {
            return Err(QueryError::Timeout);
        };
        result.map_err(|error| match error {
            Error::Server(error) if ABSENT.contains(&error.code) => QueryError::Unsupported,
            Error::Server(ServerError { message, .. }) => QueryError::Rejected(message),
            error => QueryError::Connection(error.to_string()),
        })
    }
}

impl MysqlConnection {
    async fn log_in(login: &LoginSettings) -> Result<Self, LoginError> {
        let encryption = login.source.encryption;
        let mut connection =
            Conn::new(login.source.options(encryption != EncryptionMode::Never)).await;
        if let Err(Error::Driver(DriverError::NoClientSslFlagFromServer)) = connection
            && encryption == EncryptionMode::Preferred
        {
            connection = Conn::new(login.source.options(false)).await;
        }
        let mut connection = connection.map_err(LoginError)?;

        let banner = fetch_rows(&mut connection, "SELECT @@version").await;
        let banner = banner.map_err(LoginError)?;
        let version = parse_version(
            banner
                .rows
                .iter()
                .flatten()
                .flatten()
                .next()
                .map_or("", |text| text),
        );

        for setting in build_session_settings(login, version) {
            // A proxy or an old server may not support a setting, so continue without it.
            if let Err(error) = connection
                .query_drop(format!("SET SESSION {setting}"))
                .await
            {
                tracing::debug!(
                    "{:?} rejected {setting}: {}",
                    login.source,
                    describe_error(&error)
                );
            }
        }
        Ok(Self {
            connection,
            version,
        })
    }
}

fn build_session_settings(login: &LoginSettings, version: Version) -> Vec<String> {
    let mut settings = vec![if version[0] >= MARIADB {
        format!("max_statement_time = {}", login.statement_seconds)
    } else {
        format!("max_execution_time = {}", login.statement_seconds * 1000)
    }];
    settings.extend(
        login
            .lock_wait_timeout
            .map(|seconds| format!("lock_wait_timeout = {seconds}")),
    );
    if login.is_not_logged {
        settings.push("log_slow_filter = 'tmp_table_on_disk,filesort_on_disk'".to_owned());
    }
    settings
}

async fn fetch_rows(connection: &mut Conn, sql: &str) -> Result<ResultSet, Error> {
    let mut result = connection.query_iter(sql).await?;
    let columns = result.columns().unwrap_or_default();
    let columns = columns
        .iter()
        .map(|column| column.name_str().into_owned())
        .collect();
    let rows: Vec<Row> = result.collect().await?;
    result.drop_result().await?;
    let text = |value| match value {
        Value::NULL => None,
        Value::Bytes(bytes) => Some(String::from_utf8_lossy(&bytes).into_owned()),
        other => Some(other.as_sql(true).trim_matches('\'').to_owned()),
    };
    Ok(ResultSet {
        columns,
        rows: rows
            .into_iter()
            .map(|row| row.unwrap().into_iter().map(text).collect())
            .collect(),
    })
}

/// The driver failed to log in.
#[derive(Debug, thiserror::Error)]
#[error("{}", describe_error(.0))]
struct LoginError(#[source] Error);

fn describe_error(error: &Error) -> String {
    match error {
        Error::Server(error) => error.message.clone(),
        error => error.to_string(),
    }
}

/// Parses a version such as `8.0.36-28.1` or `10.11.6-MariaDB-0+deb12u1`.
fn parse_version(banner: &str) -> Version {
    // MariaDB adds the prefix 5.5.5 for old clients.
    let number = banner.strip_prefix("5.5.5-").unwrap_or(banner);
    let mut parts = number.split(['.', '-']).map(|part| {
        part.chars()
            .take_while(char::is_ascii_digit)
            .collect::<String>()
    });
    let mut version: Version =
        std::array::from_fn(|_| parts.next().and_then(|part| part.parse().ok()).unwrap_or(0));
    if banner.to_lowercase().contains("mariadb") {
        version[0] += MARIADB;
    }
    version
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_mysql_and_mariadb_versions() {
        for (banner, expected) in [
            ("8.0.36-28.1", [8, 0, 36]),
            ("8.4.2", [8, 4, 2]),
            ("10.11.19-MariaDB-0+deb12u1-log", [110, 11, 19]),
            ("5.5.5-10.5.17-MariaDB", [110, 5, 17]),
        ] {
            assert_eq!(parse_version(banner), expected, "{banner}");
        }
    }
}
