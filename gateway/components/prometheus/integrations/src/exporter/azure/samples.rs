//! Converts Azure Monitor responses to Prometheus samples.

use std::collections::BTreeMap;

use engine::graph::ComponentError;
use protos::prometheus::{MetricKind, exposition::Exposition};
use serde_json::Value;

use super::{Arguments, RESOURCE_DIMENSION, inventory::ResourceInventory};

/// The fields of a data point that hold values.
pub(super) const AGGREGATIONS: [&str; 5] = ["total", "minimum", "maximum", "average", "count"];

type SeriesLabels = BTreeMap<String, String>;

/// The samples of a scrape, by metric name. A repeated series keeps its last value.
#[derive(Debug, Default)]
pub(super) struct SampleSet(BTreeMap<String, GaugeFamily>);

#[derive(Debug, Default)]
struct GaugeFamily {
    help: String,
    samples: BTreeMap<SeriesLabels, f64>,
}

impl SampleSet {
    /// Adds the response for the resource or subscription `id`. Fails if it reports an error for a
    /// metric, but still adds the other metrics.
    pub(super) fn add_response(
        &mut self,
        arguments: &Arguments,
        inventory: &ResourceInventory,
        id: &str,
        response: &Value,
    ) -> Result<(), ComponentError> {
        let mut result = Ok(());
        for metric in as_list(&response["value"]) {
            let name = as_text(&metric["name"]["value"]);
            let code = as_text(&metric["errorCode"]);
            if !matches!(code, "" | "Success") {
                let message = as_text(&metric["errorMessage"]);
                result = Err(format!("metric {name} of {id}: {code}: {message}").into());
            }

            for series in as_list(&metric["timeseries"]) {
                let mut labels = series_labels(inventory, id, series);
                labels.insert("metric".to_owned(), name.to_owned());
                labels.insert("unit".to_owned(), as_text(&metric["unit"]).to_owned());
                labels.insert("interval".to_owned(), arguments.interval.clone());
                labels.insert("timespan".to_owned(), arguments.timespan.clone());

                for aggregation in AGGREGATIONS {
                    // The latest points often have no value yet.
                    let mut points = as_list(&series["data"]).iter().rev();
                    if let Some(value) = points.find_map(|point| point[aggregation].as_f64()) {
                        labels.insert("aggregation".to_owned(), aggregation.to_owned());
                        self.add_sample(arguments, labels.clone(), value);
                    }
                }
            }
        }
        result
    }

    fn add_sample(&mut self, arguments: &Arguments, mut labels: SeriesLabels, value: f64) {
        let metric_type = arguments.metric_type();
        let help = expand_template(&arguments.metric_help_template, metric_type, |name| {
            labels.get(name).cloned()
        });
        let name = expand_template(&arguments.metric_name_template, metric_type, |name| {
            labels.remove(name)
        });
        let mut name = name.replace(['-', ' ', '/', '.'], "_").to_lowercase();
        name.retain(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | ':'));
        let family = self.0.entry(name).or_default();
        family.help = help;
        family.samples.insert(labels, value);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn expose(&self, page: &mut Exposition) {
        for (name, family) in &self.0 {
            let mut writer = page.family(name, &family.help, MetricKind::Gauge);
            for (labels, value) in &family.samples {
                let labels: Vec<_> = labels
                    .iter()
                    .map(|(name, value)| (name.as_str(), value.as_str()))
                    .collect();
                writer.sample("", &labels, *value);
            }
        }
    }
}

/// Returns the labels for a series' resource and dimensions.
fn series_labels(inventory: &ResourceInventory, id: &str, series: &Value) -> SeriesLabels {
    let (resources, dimensions): (Vec<_>, Vec<_>) = as_list(&series["metadatavalues"])
        .iter()
        .map(|dimension| {
            (
                as_text(&dimension["name"]["value"]),
                as_text(&dimension["value"]),
            )
        })
        .partition(|(name, _)| name.eq_ignore_ascii_case(RESOURCE_DIMENSION));
    let mut labels = inventory.labels(resources.first().map_or(id, |resource| resource.1));
    for &(name, value) in &dimensions {
        let mut label = "dimension".to_owned();
        if dimensions.len() > 1 {
            let mut characters = name.chars();
            label.extend(characters.next().map(|first| first.to_ascii_uppercase()));
            label.extend(characters);
            label.retain(|c| c.is_ascii_alphanumeric() || c == '_');
        }
        labels.insert(label, value.to_owned());
    }
    labels
}

/// Replaces `{type}` and `{LABEL}` in a template.
fn expand_template(
    mut template: &str,
    metric_type: &str,
    mut label: impl FnMut(&str) -> Option<String>,
) -> String {
    let mut expanded = String::new();
    while let Some((literal, rest)) = template.split_once('{')
        && let Some((name, rest)) = rest.split_once('}')
    {
        expanded.push_str(literal);
        match name {
            "type" => expanded.push_str(metric_type),
            name => expanded.extend(label(name)),
        }
        template = rest;
    }
    expanded + template
}

fn as_list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn as_text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use support::testing::decode;

    use super::*;

    #[test]
    fn exposes_the_latest_value_despite_a_failed_metric() {
        let text = "subscriptions = [\"s\"]\nresource_type = \"N.S/vms\"\nmetrics = [\"m\"]";
        let arguments = decode::<Arguments>(text).unwrap();
        let series = json!({
            "metadatavalues": [{"name": {"value": "lun"}, "value": "A"}],
            "data": [{"average": 1}, {"average": 2}, {}],
        });
        let response = json!({"value": [
            {"name": {"value": "CPU"}, "errorCode": "Throttled"},
            {"name": {"value": "Reads/Sec (Disk)"}, "unit": "Count", "timeseries": [series]},
        ]});
        let id = "/subscriptions/S/resourceGroups/G/providers/N.S/vms/V";
        let mut samples = SampleSet::default();
        let mut page = Exposition::new();
        let added = samples.add_response(&arguments, &ResourceInventory::default(), id, &response);
        assert!(added.unwrap_err().to_string().contains("Throttled"));
        samples.expose(&mut page);
        let expected = format!(
            "azure_n_s_vms_reads_sec_disk_average_count{{dimension=\"A\",interval=\"PT1M\",\
             resourceGroup=\"g\",resourceID={:?},resourceName=\"v\",subscriptionID=\"s\",\
             subscriptionName=\"\",timespan=\"PT5M\"}} 2",
            id.to_lowercase()
        );
        assert_eq!(page.finish().lines().last(), Some(expected.as_str()));
    }
}
