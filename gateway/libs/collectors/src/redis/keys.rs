//! Size and value metrics of individual keys.

use std::collections::BTreeSet;

use percent_encoding::percent_decode_str;

use super::{
    client::RedisClient,
    metrics::RedisMetrics,
    resp::{Command, RespError, RespReply},
};

/// Maximum length of a value in a label. Backends reject longer ones, along with the whole request.
const LABEL_BYTES: f64 = 2048.0;

/// Maximum length of a value to fetch. This is the largest HyperLogLog, whose size is its
/// cardinality.
const VALUE_BYTES: f64 = 12_304.0;

/// Maximum number of keys per pattern. Each key has three series.
const KEYS_MAX: usize = 100_000;

/// Number of keys per pipeline.
const BATCH: usize = 500;

/// HELP text of `key_size`.
const SIZE: &str = "Length or number of elements of the key's value.";

/// A list of keys is invalid. The message follows the name of the argument.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyListError {
    #[error("contains {0:?} with more than one =: write = in a key as %3D")]
    SeveralEquals(String),
    #[error(
        "contains {0:?} with an invalid database: expected a form such as \
                     db0=key"
    )]
    Database(String),
}

/// A key or key pattern in a database.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyPattern {
    pub(super) database: i64,
    pub(super) name: String,
}

impl KeyPattern {
    /// Parses a comma-separated list such as `db3=sessions:*` or `sessions:*`. Special characters
    /// are URL-encoded, such as `%2C` for a comma. Entries without a key are skipped.
    ///
    /// # Errors
    /// Fails on an invalid database or an unencoded `=`.
    pub fn parse(text: &str) -> Result<Vec<Self>, KeyListError> {
        let mut keys = Vec::new();
        for part in text.split(',').filter(|part| !part.is_empty()) {
            let (database, name) = match part.split('=').collect::<Vec<_>>()[..] {
                [name] => ("0".to_owned(), name),
                [database, name] => (database.trim().replace("db", ""), name),
                _ => {
                    return Err(KeyListError::SeveralEquals(part.to_owned()));
                }
            };
            let name = name.trim().replace('+', " ");
            let name = percent_decode_str(&name).decode_utf8_lossy().into_owned();
            if database.is_empty() || name.is_empty() {
                continue;
            }
            let database = database.parse().ok().filter(|database| *database >= 0);
            let Some(database) = database else {
                return Err(KeyListError::Database(part.to_owned()));
            };
            keys.push(Self { database, name });
        }
        Ok(keys)
    }

    fn is_pattern(&self) -> bool {
        self.name.contains(['?', '*', '[', ']', '^'])
    }

    /// Value of the `db` label.
    pub(super) fn label(&self) -> String {
        format!("db{}", self.database)
    }
}

/// Where to accumulate the results of a scan.
enum KeyScan<'a> {
    Names(&'a mut BTreeSet<Vec<u8>>),
    Count(&'a mut f64),
}

/// Scans the keys that match a pattern.
async fn scan_keys(
    client: &mut RedisClient,
    key: &KeyPattern,
    page: i64,
    into: &mut KeyScan<'_>,
) -> Result<(), RespError> {
    let page = page.to_string();
    client.select(key.database).await?;

    for holder in client.key_nodes().await? {
        let mut cursor = "0".to_owned();
        loop {
            let words: [&[u8]; 6] = [
                b"SCAN",
                cursor.as_bytes(),
                b"MATCH",
                key.name.as_bytes(),
                b"COUNT",
                page.as_bytes(),
            ];
            let reply = client.execute_on_node(&holder, &words).await?;
            let [next, found] = reply.list() else {
                return Err(RespError::Refused("unexpected reply to SCAN".to_owned()));
            };
            match into {
                KeyScan::Count(count) => **count += found.list().len() as f64,
                KeyScan::Names(names) => {
                    let found = found.list().iter().filter_map(|name| match name {
                        RespReply::Text(name) => Some(name.clone()),
                        _ => None,
                    });
                    names.extend(found);
                    if names.len() > KEYS_MAX {
                        let message = format!("{:?} matches more than {KEYS_MAX} keys", key.name);
                        return Err(RespError::Refused(message));
                    }
                }
            }
            cursor = next.text().unwrap_or_default();
            if cursor == "0" || cursor.is_empty() {
                break;
            }
        }
    }
    Ok(())
}

/// Expands patterns, and returns the distinct keys with their databases.
pub(super) async fn expand_patterns(
    client: &mut RedisClient,
    patterns: &[KeyPattern],
    single: &[KeyPattern],
    page: i64,
) -> Result<BTreeSet<(i64, Vec<u8>)>, RespError> {
    let (patterns, plain): (Vec<&KeyPattern>, Vec<&KeyPattern>) =
        patterns.iter().partition(|key| key.is_pattern());
    let plain = plain.into_iter().chain(single);
    let named = plain.map(|key| (key.database, key.name.clone().into_bytes()));
    let mut all: BTreeSet<_> = named.collect();
    for key in patterns {
        let mut names = BTreeSet::new();
        scan_keys(client, key, page, &mut KeyScan::Names(&mut names)).await?;
        all.extend(names.into_iter().map(|name| (key.database, name)));
    }
    Ok(all)
}

/// Counts the keys that match each pattern.
pub(super) async fn count_keys(
    client: &mut RedisClient,
    patterns: &[KeyPattern],
    page: i64,
    metrics: &mut RedisMetrics<'_>,
) -> Result<(), RespError> {
    for key in patterns {
        let mut count = 0.0;
        scan_keys(client, key, page, &mut KeyScan::Count(&mut count)).await?;
        let labels = [("db", &*key.label()), ("key", &*key.name)];
        metrics.gauge(
            "keys_count",
            "Number of keys that match the pattern.",
            &labels,
            count,
        );
    }
    Ok(())
}

/// Collects the metrics of `keys`.
pub(super) async fn collect_keys(
    client: &mut RedisClient,
    keys: &BTreeSet<(i64, Vec<u8>)>,
    with_values: bool,
    metrics: &mut RedisMetrics<'_>,
) -> Result<(), RespError> {
    let keys: Vec<_> = keys.iter().collect();
    for of_database in keys.chunk_by(|a, b| a.0 == b.0) {
        let database = of_database.first().map_or(0, |(database, _)| *database);
        client.select(database).await?;
        for batch in of_database.chunks(BATCH) {
            let names: Vec<&[u8]> = batch.iter().map(|(_, name)| &**name).collect();
            collect_from(client, database, &names, with_values, metrics).await?;
        }
    }
    Ok(())
}

/// Builds a command for a key.
fn build_command(words: &[&str], key: &[u8]) -> Command {
    let words = words.iter().map(|word| word.as_bytes().to_vec());
    words.chain([key.to_vec()]).collect()
}

async fn collect_from(
    client: &mut RedisClient,
    database: i64,
    names: &[&[u8]],
    with_values: bool,
    metrics: &mut RedisMetrics<'_>,
) -> Result<(), RespError> {
    let database = format!("db{database}");
    let scrape: Vec<_> = names
        .iter()
        .map(|name| String::from_utf8_lossy(name))
        .collect();
    let labels = |index: usize| [("db", &*database), ("key", &*scrape[index])];

    let commands: Vec<Command> = names
        .iter()
        .flat_map(|name| {
            [
                build_command(&["TYPE"], name),
                build_command(&["MEMORY", "USAGE"], name),
            ]
        })
        .collect();
    let replies = client.execute_for_keys(&commands).await?;
    // Existing keys, with the command that returns their size.
    let mut sized = Vec::new();
    let mut texts = Vec::new();
    for (index, pair) in replies.chunks_exact(2).enumerate() {
        if let RespReply::Number(bytes) = pair[1] {
            let help = "Memory used by the key, in bytes.";
            metrics.gauge("key_memory_usage_bytes", help, &labels(index), bytes as f64);
        }
        let command = match pair[0].text().as_deref() {
            Some("string") => "STRLEN",
            Some("list") => "LLEN",
            Some("set") => "SCARD",
            Some("zset") => "ZCARD",
            Some("hash") => "HLEN",
            Some("stream") => "XLEN",
            Some("array") => "ARCOUNT",
            // Redis deletes empty collections, so a missing key has size 0.
            Some("none") => {
                metrics.gauge("key_size", SIZE, &labels(index), 0.0);
                continue;
            }
            // A module type, whose size is unknown.
            _ => continue,
        };
        sized.push((index, command));
    }

    let commands: Vec<Command> = sized
        .iter()
        .map(|(index, command)| build_command(&[command], names[*index]))
        .collect();
    let replies = client.execute_for_keys(&commands).await?;
    for ((index, command), reply) in sized.into_iter().zip(&replies) {
        match reply {
            RespReply::Number(bytes) if command == "STRLEN" && *bytes as f64 <= VALUE_BYTES => {
                texts.push((index, *bytes as f64));
            }
            RespReply::Number(length) => {
                metrics.gauge("key_size", SIZE, &labels(index), *length as f64);
            }
            _ => {}
        }
    }

    let commands: Vec<Command> = texts
        .iter()
        .map(|(index, _)| build_command(&["GET"], names[*index]))
        .collect();
    let replies = client.execute_for_keys(&commands).await?;
    for ((index, bytes), reply) in texts.into_iter().zip(&replies) {
        // `PFCOUNT` on any other string would increase the server's error counters.
        if matches!(reply, RespReply::Text(value) if value.starts_with(b"HYLL")) {
            let counted = client
                .execute_for_keys(&[build_command(&["PFCOUNT"], names[index])])
                .await?;
            if let Some(RespReply::Number(count)) = counted.first() {
                metrics.gauge("key_size", SIZE, &labels(index), *count as f64);
                continue;
            }
        }
        metrics.gauge("key_size", SIZE, &labels(index), bytes);
        let Some(value) = reply
            .text()
            .filter(|value| with_values && !value.is_empty())
        else {
            continue;
        };
        if let Ok(number) = value.parse() {
            metrics.gauge(
                "key_value",
                "Numeric value of the key.",
                &labels(index),
                number,
            );
        } else if bytes <= LABEL_BYTES {
            let [database, key] = labels(index);
            let labels = [database, key, ("val", &*value)];
            metrics.gauge(
                "key_value_as_string",
                "String value of the key.",
                &labels,
                1.0,
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_keys_with_databases() {
        let key = |database, name: &str| KeyPattern {
            database,
            name: name.to_owned(),
        };
        for (text, keys) in [
            ("", vec![]),
            ("db0=,=a", vec![]),
            ("a", vec![key(0, "a")]),
            (
                "db3=a:*, 4 = b%2Cc+d ,",
                vec![key(3, "a:*"), key(4, "b,c d")],
            ),
        ] {
            assert_eq!(KeyPattern::parse(text), Ok(keys), "{text}");
        }
        for (text, reason) in [
            ("db0=a=b", "%3D"),
            ("x=a", "invalid database"),
            ("db-1=a", "invalid database"),
        ] {
            let error = KeyPattern::parse(text).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }
}
