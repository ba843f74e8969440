//! Counts keys in groups defined by name patterns, with a server-side script.

use std::collections::BTreeMap;

use tokio::time::Instant;

use super::{client::RedisClient, metrics::RedisMetrics, resp::RespError};

/// Processes one `SCAN` page. Its arguments are the cursor, the count and the patterns.
const SCRIPT: &str = "
local page = redis.call('SCAN', ARGV[1], 'COUNT', ARGV[2])
local sums = {}
for _, key in ipairs(page[2]) do
  local group = 'unclassified'
  for i = 3, #ARGV do
    local found = {string.find(key, ARGV[i])}
    if found[1] then
      group = table.concat(found, '', 3)
      break
    end
  end
  local bytes = redis.pcall('MEMORY', 'USAGE', key)
  if type(bytes) ~= 'number' then
    bytes = 0
  end
  local sum = sums[group] or {0, 0}
  sums[group] = {sum[1] + 1, sum[2] + bytes}
end
local rows = {}
for group, sum in pairs(sums) do
  rows[#rows + 1] = {group, sum[1], sum[2]}
end
return {page[1], rows}
";

/// Key count and memory usage of each group.
type Groups = BTreeMap<String, (f64, f64)>;

/// Splits comma-separated patterns. A pattern that contains commas must be quoted.
pub(super) fn split_patterns(list: &[String]) -> Vec<String> {
    let text = list.join(",");
    let mut patterns = vec![String::new()];
    let mut is_quoted = false;
    let mut characters = text.chars().peekable();
    while let Some(character) = characters.next() {
        let last = patterns.len() - 1;
        match character {
            '"' if is_quoted && characters.next_if_eq(&'"').is_some() => patterns[last].push('"'),
            '"' if is_quoted || patterns[last].trim().is_empty() => is_quoted = !is_quoted,
            ',' if !is_quoted => patterns.push(String::new()),
            character => patterns[last].push(character),
        }
    }
    let patterns = patterns
        .into_iter()
        .map(|pattern| pattern.trim().to_owned());
    patterns.filter(|pattern| !pattern.is_empty()).collect()
}

/// Counts the keys of all databases by Lua `patterns`. `page` is the batch size; the server is
/// blocked during each batch.
pub(super) async fn collect_groups(
    client: &mut RedisClient,
    patterns: &[String],
    databases: i64,
    page: i64,
    max: usize,
    metrics: &mut RedisMetrics<'_>,
) -> Result<(), RespError> {
    let started_at = Instant::now();
    let databases = if patterns.is_empty() { 0 } else { databases };

    for database in 0..databases {
        match client.select(database).await {
            // There are no more databases.
            Err(RespError::Refused(_)) => break,
            selected => selected?,
        }
        let groups = collect_from(client, patterns, page).await?;
        let database = format!("db{database}");
        let help = "Number of distinct key groups.";
        let count = groups.len() as f64;
        metrics.gauge(
            "number_of_distinct_key_groups",
            help,
            &[("db", &database)],
            count,
        );
        for (group, (keys, bytes)) in keep_largest(groups, max) {
            let labels = [("db", &*database), ("key_group", &*group)];
            metrics.gauge(
                "key_group_count",
                "Number of keys in the group.",
                &labels,
                keys,
            );
            let help = "Memory used by the group's keys, in bytes.";
            metrics.gauge("key_group_memory_usage_bytes", help, &labels, bytes);
        }
    }

    let help = "Time spent collecting key groups, in milliseconds.";
    let milliseconds = started_at.elapsed().as_millis() as f64;
    metrics.gauge(
        "last_key_groups_scrape_duration_milliseconds",
        help,
        &[],
        milliseconds,
    );
    Ok(())
}

async fn collect_from(
    client: &mut RedisClient,
    patterns: &[String],
    page: i64,
) -> Result<Groups, RespError> {
    let page = page.to_string();
    let mut groups = Groups::new();
    for holder in client.key_nodes().await? {
        let mut cursor = "0".to_owned();
        loop {
            let script = SCRIPT.as_bytes();
            let cursor_bytes = cursor.as_bytes();
            let words: [&[u8]; 5] = [b"EVAL", script, b"0", cursor_bytes, page.as_bytes()];
            let words = words
                .into_iter()
                .chain(patterns.iter().map(String::as_bytes));
            let words: Vec<&[u8]> = words.collect();

            let reply = client.execute_on_node(&holder, &words).await?;
            let [next, rows] = reply.list() else {
                return Err(RespError::Refused(
                    "unexpected reply from the key group script".to_owned(),
                ));
            };
            for row in rows.list() {
                let [name, keys, bytes] = row.list() else {
                    continue;
                };
                let sum = groups.entry(name.text().unwrap_or_default()).or_default();
                sum.0 += keys.number().unwrap_or_default();
                sum.1 += bytes.number().unwrap_or_default();
            }

            cursor = next.text().unwrap_or_default();
            if cursor == "0" || cursor.is_empty() {
                break;
            }
        }
    }
    Ok(groups)
}

/// Keeps the groups with the most memory, and merges the rest into `overflow`.
fn keep_largest(groups: Groups, max: usize) -> Vec<(String, (f64, f64))> {
    let mut groups: Vec<_> = groups.into_iter().collect();
    if groups.len() <= max {
        return groups;
    }
    groups.sort_by(|(_, a), (_, b)| b.1.total_cmp(&a.1).then(a.0.total_cmp(&b.0)));
    let others = groups.split_off(max).into_iter().map(|(_, sum)| sum);
    let others = others.fold((0.0, 0.0), |all, sum| (all.0 + sum.0, all.1 + sum.1));
    groups.push(("overflow".to_owned(), others));
    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_are_separated_by_commas() {
        let read = |list: &[&str]| {
            split_patterns(&list.iter().map(ToString::to_string).collect::<Vec<_>>())
        };
        assert!(read(&[]).is_empty());
        assert_eq!(read(&["^(.*)_", " a, b,"]), ["^(.*)_", "a", "b"]);
        assert_eq!(read(&["\"a,\"\"b\"", "c\"d"]), ["a,\"b", "c\"d"]);
    }

    #[test]
    fn small_groups_are_merged_into_overflow() {
        let groups = [
            ("a", (1.0, 9.0)),
            ("b", (2.0, 50.0)),
            ("c", (3.0, 9.0)),
            ("d", (4.0, 1.0)),
        ];
        let groups: Groups = groups.map(|(name, sum)| (name.to_owned(), sum)).into();
        assert_eq!(keep_largest(groups.clone(), 4).len(), 4);
        let expected = [
            ("b", (2.0, 50.0)),
            ("a", (1.0, 9.0)),
            ("overflow", (7.0, 10.0)),
        ];
        assert_eq!(
            keep_largest(groups, 2),
            expected.map(|(name, sum)| (name.to_owned(), sum))
        );
    }
}
