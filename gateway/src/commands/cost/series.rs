//! Lists the series and the metric types of a Prometheus-compatible backend.
//!
//! It evaluates no PromQL, which would appear in the query log and then need every metric.

use std::{
    collections::{BTreeMap, HashMap},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use protos::prometheus::NAME;
use query_needs::{MetricType, string_literal};
use serde::{Deserialize, de::DeserializeOwned};
use syntax::{is_identifier, pattern};

use crate::commands::{
    CommandError, progress,
    query_api::{QueryApi, QueryApiError, QueryFailure},
};

/// Series count if they have a sample this recent.
const ACTIVE_WINDOW: Duration = Duration::from_mins(5);

/// The metric names in one request.
const PAGE_NAMES: usize = 100;

/// A page with more series is divided into this many.
const PAGE_SERIES_MAX: usize = 50_000;
const PAGE_PARTS: usize = 16;

type SeriesLabels = BTreeMap<String, String>;

#[derive(Deserialize)]
struct ApiResponse<T> {
    /// Some backends return `null` for an empty list.
    data: Option<T>,
}

#[derive(Deserialize)]
struct MetricMetadata {
    #[serde(rename = "type")]
    metric_type: String,
}

/// The series whose `label` has one of `values`, among those of a larger page.
struct SeriesPage {
    /// The labels that are the same in all of its series.
    fixed: Vec<(String, String)>,
    label: String,
    values: Vec<String>,
    /// Its part of the progress, in metrics.
    weight: f64,
}

impl SeriesPage {
    fn selector(&self) -> String {
        // Older backends do not support quoted label names.
        let name = |label: &str| {
            if is_identifier(label) {
                label.to_owned()
            } else {
                string_literal(label)
            }
        };
        let fixed = (self.fixed.iter())
            .map(|(label, value)| format!("{}={},", name(label), string_literal(value)));
        let values = Vec::from_iter(self.values.iter().map(|value| pattern::quote(value)));
        let values = string_literal(&values.join("|"));
        format!(
            "{{{}{}=~{values}}}",
            String::from_iter(fixed),
            name(&self.label)
        )
    }

    fn divide(&self, values_max: usize) -> impl Iterator<Item = Self> {
        self.values.chunks(values_max).map(|values| Self {
            fixed: self.fixed.clone(),
            label: self.label.clone(),
            values: values.to_vec(),
            weight: self.weight * values.len() as f64 / self.values.len() as f64,
        })
    }
}

pub(super) struct SeriesReader {
    api: QueryApi,
    /// The start and the end of the window, in Unix seconds.
    window: [String; 2],
}

impl SeriesReader {
    pub(super) fn new(api: QueryApi) -> Self {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let now = now.unwrap_or_default();
        let window = [now.saturating_sub(ACTIVE_WINDOW), now];
        Self {
            api,
            window: window.map(|time| time.as_secs_f64().to_string()),
        }
    }

    /// The type of each metric family whose targets agree on it.
    pub(super) async fn read_types(&self) -> Result<HashMap<String, MetricType>, QueryApiError> {
        type Metadata = ApiResponse<HashMap<String, Vec<MetricMetadata>>>;

        let families = match self.api.call::<Metadata>("/api/v1/metadata", &[]).await {
            Err(error) if error.kind == QueryFailure::NotFound => None,
            response => response?.data,
        };
        let types = families.into_iter().flatten().filter_map(|(name, all)| {
            let first = &all.first()?.metric_type;
            let metric_type = match first.as_str() {
                _ if all.iter().any(|other| other.metric_type != *first) => return None,
                "counter" => MetricType::Counter,
                "gauge" => MetricType::Gauge,
                "histogram" => MetricType::Histogram,
                "summary" => MetricType::Summary,
                _ => return None,
            };
            Some((name, metric_type))
        });
        Ok(types.collect())
    }

    /// Calls `visit` once with each active series.
    pub(super) async fn read_series(
        &self,
        mut visit: impl FnMut(&SeriesLabels),
    ) -> Result<(), CommandError> {
        let names = self.list_values(NAME, &[]).await?;
        let bar = progress::bar("reading series", names.len() as u64);
        let all = SeriesPage {
            fixed: Vec::new(),
            label: NAME.to_owned(),
            weight: names.len() as f64,
            values: names,
        };

        let mut pages = Vec::from_iter(all.divide(PAGE_NAMES));
        let limit = (PAGE_SERIES_MAX + 1).to_string();
        let mut done = 0.0;
        while let Some(page) = pages.pop() {
            let selector = page.selector();
            let parameters = [("match[]", &*selector), ("limit", &*limit)];
            let failure = match self
                .list::<SeriesLabels>("/api/v1/series", &parameters)
                .await
            {
                // A backend that returns more than the limit has ignored it.
                Ok(series) if series.len() != PAGE_SERIES_MAX + 1 => {
                    series.iter().for_each(&mut visit);
                    done += page.weight;
                    bar.set_position(done as u64);
                    continue;
                }
                Ok(_) => self
                    .api
                    .error(QueryFailure::Other, "a page has too many series"),
                Err(error) if error.kind == QueryFailure::Rejected => error,
                Err(error) => return Err(error.into()),
            };
            let page = self.find_divisible(page).await?.ok_or(failure)?;
            pages.extend(page.divide(page.values.len().div_ceil(PAGE_PARTS)));
        }
        Ok(())
    }

    /// Returns a page with the same series and several values, if there is one.
    async fn find_divisible(&self, page: SeriesPage) -> Result<Option<SeriesPage>, QueryApiError> {
        let [value] = &page.values[..] else {
            return Ok(Some(page));
        };
        let selector = page.selector();
        let parameters = [("match[]", &*selector)];
        let mut fixed = page.fixed;
        fixed.push((page.label, value.clone()));

        for label in self.list::<String>("/api/v1/labels", &parameters).await? {
            if fixed.iter().any(|(name, _)| *name == label) {
                continue;
            }
            let mut values = self.list_values(&label, &parameters).await?;
            if values.len() > 1 {
                // For the series without that label.
                values.push(String::new());
                return Ok(Some(SeriesPage {
                    fixed,
                    label,
                    values,
                    weight: page.weight,
                }));
            }
        }
        Ok(None)
    }

    async fn list_values(
        &self,
        label: &str,
        parameters: &[(&str, &str)],
    ) -> Result<Vec<String>, QueryApiError> {
        let label = percent_encoding::utf8_percent_encode(label, PATH_SEGMENT);
        let path = format!("/api/v1/label/{label}/values");
        let mut values: Vec<String> = self.list(&path, parameters).await?;
        values.retain(|value| !value.is_empty());
        Ok(values)
    }

    async fn list<T: DeserializeOwned>(
        &self,
        path: &str,
        parameters: &[(&str, &str)],
    ) -> Result<Vec<T>, QueryApiError> {
        let [start, end] = &self.window;
        let parameters = [parameters, &[("start", start), ("end", end)]].concat();
        let response: ApiResponse<Vec<T>> = self.api.call(path, &parameters).await?;
        Ok(response.data.unwrap_or_default())
    }
}

const PATH_SEGMENT: &percent_encoding::AsciiSet = &percent_encoding::NON_ALPHANUMERIC.remove(b'_');
