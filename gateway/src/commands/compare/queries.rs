//! `corten compare queries`: evaluates the queries of rules and dashboards on both sides.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    time::Duration,
};

use futures::{StreamExt, TryStreamExt, stream};
use query_needs::Query;
use serde_json::Value;

use super::{ComparisonSide, format_selector};
use crate::{
    cli::CompareOptions,
    commands::{
        CommandError,
        admin::escape_control,
        progress,
        query_api::{QueryApiError, QueryFailure},
        read_queries,
    },
};

/// The queries that each side evaluates at the same time.
const CONCURRENT_QUERIES: usize = 4;

/// The most series that are printed for a query.
const SERIES_MAX: usize = 5;

/// The values of each series, or the reason why the backend rejected the query.
type QueryResult = Result<BTreeMap<String, Vec<f64>>, String>;

/// Returns the report, and whether all results agree. `time` is since the Unix epoch.
pub(super) async fn compare_queries(
    options: &CompareOptions,
    sides: &[ComparisonSide; 2],
    time: Duration,
) -> Result<(String, bool), CommandError> {
    let files = read_queries(&options.queries)?;
    let mut text = String::new();
    let mut distinct: BTreeMap<&str, &Query> = BTreeMap::new();
    let mut skipped = 0;
    for query in files.queries.queries() {
        if query.runnable.is_empty() && query.has_unknown_variable {
            skipped += 1;
            let (origin, query) = (&query.origin, query.summary());
            let _ = writeln!(
                text,
                "not compared: {origin}: a variable is unknown: {query}"
            );
        }
        for runnable in &query.runnable {
            distinct.entry(runnable).or_insert(query);
        }
    }

    let time = time.as_secs().to_string();
    let bar = progress::bar("comparing", distinct.len() as u64);
    let evaluations = distinct.iter().map(|(runnable, query)| async {
        let [one, other] = sides.each_ref().map(|side| evaluate(side, runnable, &time));
        let results = futures::try_join!(one, other)?;
        bar.inc(1);
        Ok::<_, QueryApiError>((*runnable, *query, results))
    });
    let mut evaluations = stream::iter(evaluations).buffered(CONCURRENT_QUERIES);

    let (mut agreeing, mut differing, mut empty) = (0, 0, 0);
    while let Some((runnable, query, results)) = evaluations.try_next().await? {
        let origin = &query.origin;
        let runnable = Vec::from_iter(runnable.split_whitespace()).join(" ");
        match results {
            (Err(cause), Err(_)) => {
                skipped += 1;
                let _ = writeln!(text, "not compared: {origin}: {cause}");
            }
            (Ok(one), Ok(other)) if one.is_empty() && other.is_empty() => empty += 1,
            (one, other) => match describe_differences(sides, [one, other], options.tolerance) {
                Some(differences) => {
                    differing += 1;
                    let _ = writeln!(text, "differs: {origin}\n  {runnable}\n{differences}");
                }
                None => agreeing += 1,
            },
        }
    }

    if agreeing + differing == 0 {
        return Err(format!(
            "{}no query has data on either side; check the URLs, --tenants and --delay",
            escape_control(&text)
        )
        .into());
    }
    let _ = writeln!(
        text,
        "{differing} of {} queries with data differ by more than {} %; {empty} have no data, and \
         {skipped} were not compared",
        agreeing + differing,
        options.tolerance
    );
    Ok((escape_control(&text), differing == 0))
}

async fn evaluate(
    side: &ComparisonSide,
    query: &str,
    time: &str,
) -> Result<QueryResult, QueryApiError> {
    let parameters = [("query", query), ("time", time)];
    match side.api.call::<Value>("/api/v1/query", &parameters).await {
        Ok(response) => parse_result(&response["data"])
            .map(Ok)
            .ok_or_else(|| (side.api).error(QueryFailure::Other, "the response has no result")),
        Err(error) if error.kind == QueryFailure::Rejected => Ok(Err(error.cause)),
        Err(error) => Err(error),
    }
}

/// A native histogram is represented by its count and its sum, and a range by its last sample.
fn parse_result(data: &Value) -> Option<BTreeMap<String, Vec<f64>>> {
    let number = |text: &Value| text.as_str()?.parse::<f64>().ok();
    let result = data["result"].as_array()?;
    match data["resultType"].as_str()? {
        "string" => return Some(BTreeMap::new()),
        "scalar" => return Some([("{}".to_owned(), vec![number(result.get(1)?)?])].into()),
        _ => {}
    }

    let series = result.iter().map(|series| {
        let labels = series["metric"].as_object()?.iter();
        let labels = format_selector(labels.map(|(name, value)| (&**name, value)));
        let last = |field: &str| series[field].as_array()?.last();
        let instant = series.get("value").or(series.get("histogram"));
        let value = &instant.or(last("values")).or(last("histograms"))?[1];
        Some(match number(value) {
            Some(value) => (labels, vec![value]),
            None => (
                labels,
                vec![number(&value["count"])?, number(&value["sum"])?],
            ),
        })
    });
    series.collect()
}

fn is_close(one: f64, other: f64, tolerance: f64) -> bool {
    if !(one.is_finite() && other.is_finite()) {
        return one == other || one.is_nan() && other.is_nan();
    }
    (one - other).abs() * 100.0 <= tolerance * one.abs().max(other.abs())
}

/// Returns `None` if the results agree.
fn describe_differences(
    sides: &[ComparisonSide; 2],
    results: [QueryResult; 2],
    tolerance: f64,
) -> Option<String> {
    let [one, other] = match results {
        [Ok(one), Ok(other)] => [one, other],
        [Err(cause), _] => return Some(format!("  only {} fails: {cause}\n", sides[0].name)),
        [_, Err(cause)] => return Some(format!("  only {} fails: {cause}\n", sides[1].name)),
    };

    let all = BTreeSet::from_iter(one.keys().chain(other.keys()));
    let differing = Vec::from_iter(all.iter().filter(|series| {
        let pair = one.get(**series).zip(other.get(**series));
        pair.is_none_or(|(one, other)| {
            let mut values = one.iter().zip(other);
            one.len() != other.len() || !values.all(|(a, b)| is_close(*a, *b, tolerance))
        })
    }));
    if differing.is_empty() {
        return None;
    }

    let mut text = format!("  {} of {} series differ\n", differing.len(), all.len());
    for series in differing.into_iter().take(SERIES_MAX) {
        let [one, other] = [&one, &other].map(|result| match result.get(*series) {
            Some(values) => Vec::from_iter(values.iter().map(f64::to_string)).join(" and "),
            None => "missing".to_owned(),
        });
        let [one_name, other_name] = [&sides[0].name, &sides[1].name];
        let _ = writeln!(
            text,
            "  {series}: {one} in {one_name}, {other} in {other_name}"
        );
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn values_agree_within_the_tolerance() {
        let (nan, infinity) = (f64::NAN, f64::INFINITY);
        for (one, other) in [(100.0, 90.0), (-100.0, -91.0), (0.0, 0.0), (nan, nan)] {
            assert!(is_close(one, other, 10.0), "{one} {other}");
        }
        for (one, other) in [
            (100.0, 89.0),
            (1.0, -1.0),
            (0.0, 1e-9),
            (nan, 0.0),
            (infinity, 1.0),
        ] {
            assert!(!is_close(one, other, 10.0), "{one} {other}");
        }
    }

    #[test]
    fn every_type_of_result_is_parsed() {
        let histogram = json!({"metric": {}, "histogram": [1, {"count": "2", "sum": "3"}]});
        for (kind, result, expected) in [
            ("scalar", json!([1, "+Inf"]), vec![f64::INFINITY]),
            (
                "vector",
                json!([{"metric": {}, "value": [1, "2"]}]),
                vec![2.0],
            ),
            ("vector", json!([histogram]), vec![2.0, 3.0]),
            (
                "matrix",
                json!([{"metric": {}, "values": [[1, "2"], [2, "3"]]}]),
                vec![3.0],
            ),
        ] {
            let parsed = parse_result(&json!({"resultType": kind, "result": result}));
            assert_eq!(parsed, Some([("{}".to_owned(), expected)].into()));
        }
    }
}
