//! `corten compare`: compares the data that two agents delivered by querying their backends for
//! counts.

mod queries;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    process::ExitCode,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use serde_json::Value;

use super::{
    CommandError,
    admin::{block_on, escape_control},
    fail,
    query_api::{QueryApi, QueryApiError, QueryFailure},
    write_out,
};
use crate::cli::{CompareOptions, ComparedSignal};

/// Maximum number of groups to print per query.
const GROUPS_MAX: usize = 50;

/// Runs the comparison and prints the differences.
pub fn compare(options: &CompareOptions) -> ExitCode {
    match block_on(run_queries(options)).and_then(|(text, is_same)| {
        write_out(&text)?;
        Ok(is_same)
    }) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(reason) => fail(reason),
    }
}

/// A backend query and the name of what it counts.
struct CountQuery {
    what: &'static str,
    query: String,
}

/// A count for each group.
type Counts = BTreeMap<String, f64>;

/// One side of the comparison.
struct ComparisonSide {
    name: String,
    api: QueryApi,
}

async fn run_queries(options: &CompareOptions) -> Result<(String, bool), CommandError> {
    let has_one_side =
        options.other.is_none() && options.tenants.is_none() && options.other_selector.is_none();
    if has_one_side {
        return Err(
            "nothing to compare with: give a second URL, two tenants with --tenants=ONE,OTHER, \
             or a second selector with --other-selector"
                .into(),
        );
    }

    let sides = build_sides(options)?;
    let until = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .saturating_sub(options.delay);
    if options.signal == ComparedSignal::Queries {
        return queries::compare_queries(options, &sides, until).await;
    }
    if !options.queries.is_empty() {
        return Err("--queries needs `corten compare queries`".into());
    }
    let mut text = String::new();
    let mut is_same = true;
    let mut groups = 0;

    let selector = options.selector.as_deref();
    let other_selector = options.other_selector.as_deref().or(selector);
    let query_pairs = count_queries(options, selector)
        .into_iter()
        .zip(count_queries(options, other_selector));
    for (count_query, other_query) in query_pairs {
        let [one, other] = &sides;
        let counts = (
            one.count(options, &count_query.query, until).await?,
            other.count(options, &other_query.query, until).await?,
        );
        groups += counts.0.len() + counts.1.len();
        let names = [&*one.name, &*other.name];
        is_same &= report_differences(
            count_query.what,
            names,
            &counts,
            options.tolerance,
            &mut text,
        );
    }

    if groups == 0 {
        return Err(
            "neither side has data in this time range; check --range and --selector".into(),
        );
    }
    Ok((text, is_same))
}

fn build_sides(options: &CompareOptions) -> Result<[ComparisonSide; 2], CommandError> {
    let side = |url: &str, tenant: Option<&String>, selector: Option<&String>| {
        let api = QueryApi::new(url, tenant.map(String::as_str), &options.connection)?;
        Ok::<_, CommandError>(ComparisonSide {
            name: match (tenant, &options.other, selector) {
                (Some(tenant), ..) => tenant.clone(),
                (None, None, Some(selector)) => selector.clone(),
                _ => api.printable_url(),
            },
            api,
        })
    };

    let other = options.other.as_ref().unwrap_or(&options.url);
    let [first, second] = match &options.tenants {
        Some(tenants) => tenants.each_ref().map(Some),
        None => [None, None],
    };
    let selectors = [&options.selector, &options.other_selector].map(Option::as_ref);
    Ok([
        side(&options.url, first, selectors[0])?,
        side(other, second, selectors[1])?,
    ])
}

fn count_queries(options: &CompareOptions, selector: Option<&str>) -> Vec<CountQuery> {
    let range = format!("{}s", options.range.as_secs().max(1));
    let selector = |default: &str| selector.unwrap_or(default).to_owned();
    let by = |default: &str| options.by.clone().unwrap_or_else(|| default.to_owned());
    let count_query = |what, query| CountQuery { what, query };

    match options.signal {
        ComparedSignal::Metrics => {
            let selector = selector("{__name__=~\".+\"}");
            let by = by("job");
            let present = format!("count by (__name__, {by}) ({selector})");
            // Range functions drop the metric name, and fail if two series differ only by name.
            let named =
                format!("label_replace({present}, \"metric\", \"$1\", \"__name__\", \"(.+)\")");
            let counted = format!("sum by (metric, {by}) (sum_over_time({named}[{range}:1m]))");
            vec![count_query("series per minute", counted)]
        }
        ComparedSignal::Logs => {
            let selector = selector("{job=~\".+\"}");
            let by = by("job");
            let count = |function: &str| format!("sum by ({by}) ({function}({selector}[{range}]))");
            vec![
                count_query("lines", count("count_over_time")),
                count_query("bytes", count("bytes_over_time")),
            ]
        }
        ComparedSignal::Traces => {
            let selector = selector("{ }");
            let by = by("resource.service.name");
            let spans = format!("{selector} | count_over_time() by ({by})");
            vec![count_query("spans", spans)]
        }
        ComparedSignal::Queries => Vec::new(),
    }
}

impl ComparisonSide {
    async fn count(
        &self,
        options: &CompareOptions,
        query: &str,
        until: Duration,
    ) -> Result<Counts, QueryApiError> {
        let (path, name) = match options.signal {
            ComparedSignal::Metrics | ComparedSignal::Queries => ("/api/v1/query", "query"),
            ComparedSignal::Logs => ("/loki/api/v1/query", "query"),
            ComparedSignal::Traces => ("/api/metrics/query", "q"),
        };
        let [start, end] =
            [until.saturating_sub(options.range), until].map(|time| time.as_secs().to_string());
        let parameters = [
            (name, query),
            ("time", &end),
            ("start", &start),
            ("end", &end),
        ];
        let response = self.api.call(path, &parameters).await?;
        parse_counts(&response)
            .ok_or_else(|| (self.api).error(QueryFailure::Other, "the response contains no counts"))
    }
}

/// Extracts the counts from a Prometheus, Loki or Tempo response.
fn parse_counts(response: &Value) -> Option<Counts> {
    if let Some(result) = response["data"]["result"].as_array() {
        let counts = result.iter().map(|row| {
            let labels = row["metric"].as_object()?.iter();
            let labels = labels.map(|(name, value)| (&**name, value));
            Some((
                format_selector(labels),
                row["value"][1].as_str()?.parse().ok()?,
            ))
        });
        return counts.collect();
    }
    // Tempo omits empty fields.
    let series = match response.get("series") {
        Some(series) => series.as_array()?,
        None => return response.get("metrics").map(|_| Counts::new()),
    };
    let counts = series.iter().map(|row| {
        let labels = row["labels"].as_array().into_iter().flatten();
        let labels = labels.filter_map(|label| {
            let value = label["value"].as_object()?.values().next()?;
            Some((label["key"].as_str()?, value))
        });
        Some((
            format_selector(labels),
            row["value"].as_f64().unwrap_or_default(),
        ))
    });
    counts.collect()
}

/// Formats labels as a selector.
fn format_selector<'a>(labels: impl Iterator<Item = (&'a str, &'a Value)>) -> String {
    let labels: BTreeMap<&str, &Value> = labels.collect();
    let labels: Vec<String> = labels
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    format!("{{{}}}", labels.join(", "))
}

/// Writes the groups in which the two sides differ. Returns `true` if there are none.
fn report_differences(
    measure: &str,
    names: [&str; 2],
    (one, other): &(Counts, Counts),
    tolerance: f64,
    text: &mut String,
) -> bool {
    let groups: BTreeSet<&String> = one.keys().chain(other.keys()).collect();
    let count_in = |counts: &Counts, group: &String| counts.get(group).copied().unwrap_or_default();
    let rows = groups
        .iter()
        .map(|group| (*group, count_in(one, group), count_in(other, group)));
    let differs =
        |(_, one, other): &(_, f64, f64)| (one - other).abs() * 100.0 > tolerance * one.max(*other);
    let mut different: Vec<(&String, f64, f64)> = rows.filter(differs).collect();
    different.sort_by(|(_, a, b), (_, c, d)| (c - d).abs().total_cmp(&(a - b).abs()));

    // An empty float sum is -0.
    let total = |counts: &Counts| counts.values().sum::<f64>() + 0.0;
    let _ = writeln!(
        text,
        "{measure}: {} and {} in total; {} of {} groups differ",
        total(one),
        total(other),
        different.len(),
        groups.len()
    );

    if !different.is_empty() {
        let _ = writeln!(
            text,
            "  {:>14} {:>14}",
            escape_control(names[0]),
            escape_control(names[1])
        );
    }
    for (group, one, other) in different.iter().take(GROUPS_MAX) {
        let _ = writeln!(text, "  {one:>14} {other:>14}  {}", escape_control(group));
    }
    if let Some(more) = different
        .len()
        .checked_sub(GROUPS_MAX)
        .filter(|more| *more > 0)
    {
        let _ = writeln!(text, "  and {more} more");
    }
    different.is_empty()
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use serde_json::json;

    use super::*;
    use crate::cli::{Cli, Command};

    fn parse_options(arguments: &[&str]) -> CompareOptions {
        let arguments = ["corten", "compare"].iter().chain(arguments);
        match Cli::parse_from(arguments).command {
            Command::Compare(options) => options,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn reports_differences_above_tolerance() {
        let response = |rows: &[(&str, &str)]| {
            let rows = rows
                .iter()
                .map(|(job, count)| json!({"metric": {"job": job}, "value": [1, count]}));
            parse_counts(&json!({"data": {"result": rows.collect::<Vec<_>>()}})).unwrap()
        };
        let one = response(&[("a", "1000"), ("b", "50"), ("c\u{1b}", "7")]);
        let other = response(&[("a", "1009"), ("b", "60")]);
        let mut text = String::new();
        let counted = (one, other);
        assert!(!report_differences(
            "lines",
            ["old", "new"],
            &counted,
            1.0,
            &mut text
        ));
        let expected = "lines: 1057 and 1069 in total; 2 of 3 groups differ\n             old            new\n              \
                        50             60  {job=\"b\"}\n               7              0  {job=\"c\\u001b\"}\n";
        assert_eq!(text, expected);
        assert!(report_differences(
            "lines",
            ["old", "new"],
            &counted,
            100.0,
            &mut text
        ));
        assert!(!report_differences(
            "lines",
            ["old", "new"],
            &counted,
            0.0,
            &mut text
        ));

        text.clear();
        let nothing = (Counts::new(), counted.1);
        assert!(!report_differences(
            "lines",
            ["old", "new"],
            &nothing,
            1.0,
            &mut text
        ));
        assert!(text.starts_with("lines: 0 and 1069 in total"), "{text}");
    }

    #[test]
    fn parses_tempo_responses() {
        let response = json!({"series": [
            {"labels": [{"key": "resource.service.name", "value": {"stringValue": "shop"}}], "value": 3.0},
            {"labels": []},
        ]});
        let found = parse_counts(&response).unwrap();
        let expected = [("{resource.service.name=\"shop\"}", 3.0), ("{}", 0.0)];
        assert_eq!(
            found,
            expected
                .map(|(group, count)| (group.to_owned(), count))
                .into()
        );
        assert_eq!(parse_counts(&json!({"metrics": {}})), Some(Counts::new()));
        assert_eq!(parse_counts(&json!({"status": "error"})), None);
    }

    #[test]
    fn builds_backend_queries() {
        let options = parse_options(&[
            "metrics",
            "http://h/prometheus",
            "--tenants=a,b",
            "--by=job, app",
        ]);
        let queries: Vec<String> = count_queries(&options, None)
            .into_iter()
            .map(|count_query| count_query.query)
            .collect();
        let expected = "sum by (metric, job, app) (sum_over_time(label_replace(\
                        count by (__name__, job, app) ({__name__=~\".+\"}), \
                        \"metric\", \"$1\", \"__name__\", \"(.+)\")[3600s:1m]))";
        assert_eq!(queries, [expected]);
    }

    #[tokio::test]
    async fn sides_are_queried_with_their_tenant_and_the_range() {
        let response = async |headers: http::HeaderMap, query: axum::extract::RawQuery| {
            let request = format!("{:?} {}", headers["x-scope-orgid"], query.0.unwrap());
            axum::Json(json!({"data": {"result": [{"metric": {"r": request}, "value": [1, "1"]}]}}))
        };
        let router = axum::Router::new().route("/p/api/v1/query", axum::routing::get(response));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/p", listener.local_addr().unwrap());
        tokio::spawn(async move { axum::serve(listener, router).await });

        let options = parse_options(&["metrics", &url, "--tenants=a,b"]);
        let [one, other] = build_sides(&options).unwrap();
        assert_eq!((&*one.name, &*other.name), ("a", "b"));
        let counts = other
            .count(&options, "a b", Duration::from_secs(7200))
            .await;
        let expected = r#"{r="\"b\" query=a+b&time=7200&start=3600&end=7200"}"#;
        assert_eq!(Vec::from_iter(counts.unwrap().into_keys()), [expected]);
    }

    #[tokio::test]
    async fn sides_can_be_selected_by_label() {
        let response = async |query: axum::extract::RawQuery| {
            let query = query.0.unwrap_or_default();
            let count = if query.contains("corten") { "4" } else { "5" };
            let row = json!({"metric": {"job": "a"}, "value": [1, count]});
            axum::Json(json!({"data": {"result": [row]}}))
        };
        let router = axum::Router::new().route("/api/v1/query", axum::routing::get(response));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move { axum::serve(listener, router).await });
        let selectors = [
            r#"--selector={via=""}"#,
            r#"--other-selector={via="corten"}"#,
        ];
        let mut arguments = vec!["metrics", &*url];
        assert!(run_queries(&parse_options(&arguments)).await.is_err());
        arguments.extend(selectors);
        let (text, is_same) = run_queries(&parse_options(&arguments)).await.unwrap();
        assert!(!is_same && text.contains("5 and 4 in total"), "{text}");
        assert!(text.contains(r#"{via="corten"}"#), "{text}");
    }
}
