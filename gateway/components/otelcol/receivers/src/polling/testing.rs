//! Runs scrapers in tests, and prints their metrics as `{resource} name{attributes} value`.

use std::time::Duration;

use protos::otlp::{
    common::v1::{KeyValue, any_value},
    metrics::v1::{metric::Data, number_data_point::Value},
};

use crate::polling::{scrape::Scrape, scraper::MetricsScraper};

/// Builds a scraper and an empty scrape from the body of its block.
pub(crate) fn build_scraper<S: MetricsScraper>(body: &str) -> Result<(S, Scrape), String> {
    let all: S::Arguments = support::testing::decode(&format!("{body}\noutput {{ }}"))?;
    let arguments = S::scrape_arguments(&all).clone();
    let scraper = S::new(all).map_err(|error| error.to_string())?;
    let catalog = arguments
        .catalog(&scraper)
        .map_err(|error| error.to_string())?;
    Ok((scraper, Scrape::new(catalog, Duration::from_secs(60))))
}

pub(crate) async fn scrape_once<S: MetricsScraper>(body: &str) -> Result<String, String> {
    let (scraper, mut scrape) = build_scraper::<S>(body)?;
    let result = scraper.scrape(&mut S::State::default(), &mut scrape).await;
    result.map_err(|error| error.to_string())?;
    Ok(format_scrape(scrape))
}

pub(crate) fn format_scrape(scrape: Scrape) -> String {
    let mut lines: Vec<_> = scrape
        .errors
        .iter()
        .map(|error| format!("error: {error}"))
        .collect();
    for mut resource in scrape.resources {
        resource.aggregate();
        let mut resource = resource.into_otlp("", 0, 0);
        let prefix = print_attributes(resource.resource.unwrap().attributes);
        for metric in resource.scope_metrics.remove(0).metrics {
            let points = match metric.data.unwrap() {
                Data::Gauge(gauge) => gauge.data_points,
                Data::Sum(sum) => sum.data_points,
                other => panic!("{other:?}"),
            };
            for point in points {
                let value = match point.value.unwrap() {
                    Value::AsInt(value) => value.to_string(),
                    Value::AsDouble(value) => format!("{value:?}"),
                };
                lines.push(format!(
                    "{prefix} {}{} {value}",
                    metric.name,
                    print_attributes(point.attributes)
                ));
            }
        }
    }
    lines.join("\n")
}

fn print_attributes(attributes: Vec<KeyValue>) -> String {
    let pairs = attributes
        .into_iter()
        .map(|pair| match pair.value.unwrap().value.unwrap() {
            any_value::Value::StringValue(text) => format!("{}={text}", pair.key),
            other => format!("{}={other:?}", pair.key),
        });
    format!("{{{}}}", pairs.collect::<Vec<_>>().join(","))
}

/// Asserts that each of `endings` ends a line.
#[track_caller]
pub(crate) fn assert_lines(printed: &str, endings: &[&str]) {
    for ending in endings {
        assert!(
            printed.lines().any(|line| line.ends_with(ending)),
            "no {ending} in\n{printed}"
        );
    }
}
