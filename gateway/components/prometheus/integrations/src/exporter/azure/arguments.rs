//! The arguments of `prometheus.exporter.azure`, and their overrides in a scrape's URL.

use cloud::azure::AzureEnvironment;
use engine::telemetry::ScrapeQuery;
use jiff::{SignedDuration, Span, civil::date};
use support::ArgumentError;

use super::{samples::AGGREGATIONS, tags::TagSelector};

/// Arguments of `prometheus.exporter.azure`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// Names of the metrics to collect.
    #[attr]
    pub(super) metrics: Vec<String>,
    /// Type of the resources, such as `Microsoft.Storage/storageAccounts`.
    #[attr]
    pub(super) resource_type: String,
    /// IDs of the subscriptions to collect metrics from.
    #[attr]
    pub(super) subscriptions: Vec<String>,
    /// The Azure cloud: `azurecloud`, `azurechinacloud` or `azuregovernmentcloud`.
    #[attr(default = "azurecloud")]
    pub(super) azure_cloud_environment: String,
    /// Dimensions to split the metrics by. A series with one dimension has the label `dimension`,
    /// and a series with several has labels such as `dimensionApiname`.
    #[attr(default)]
    pub(super) included_dimensions: Vec<String>,
    /// Resource tags to add as `tag_NAME` labels. A name can have options, as in
    /// `owner?inherit&name=team`: `name`, `inherit`, `toLower`, `toUpper`, and `source` with the
    /// value `resource`, `resourceGroup` or `subscription`.
    #[attr(default = ["owner"])]
    included_resource_tags: Vec<String>,
    /// The period that each value is aggregated over, as an ISO 8601 duration.
    #[attr(default = "PT1M")]
    pub(super) interval: String,
    /// Aggregations to collect: `minimum`, `maximum`, `average`, `total` or `count`. The default is
    /// each metric's primary aggregation.
    #[attr(default)]
    pub(super) metric_aggregations: Vec<String>,
    /// Template for help texts, with the placeholders of `metric_name_template`.
    #[attr(default = "Azure metric {metric} for {type} with aggregation {aggregation} as {unit}")]
    pub(super) metric_help_template: String,
    /// Template for metric names. A placeholder is `{type}`, or the name of a label, which is then
    /// removed from the series.
    #[attr(default = "azure_{type}_{metric}_{aggregation}_{unit}")]
    pub(super) metric_name_template: String,
    /// Namespace of the metrics if the resource type has several, such as
    /// `Microsoft.Storage/storageAccounts/blobServices`.
    #[attr(default)]
    pub(super) metric_namespace: String,
    /// Regions in which to collect the metrics of all resources of the type.
    #[attr(default)]
    pub(super) regions: Vec<String>,
    /// Kusto operators that select resources, such as `where location == "westeurope"`.
    #[attr(default)]
    pub(super) resource_graph_query_filter: String,
    /// Length of the queried time range, as an ISO 8601 duration.
    #[attr(default = "PT5M")]
    pub(super) timespan: String,
    /// Whether a request fails if a metric lacks one of `included_dimensions`.
    #[attr(default = false)]
    pub(super) validate_dimensions: bool,
}

impl Arguments {
    fn check(&self) -> Result<(), ArgumentError> {
        for (name, is_empty) in [
            ("subscriptions", self.subscriptions.is_empty()),
            ("resource_type", self.resource_type.is_empty()),
            ("metrics", self.metrics.is_empty()),
            ("metric_name_template", self.metric_name_template.is_empty()),
        ] {
            if is_empty {
                return Err(ArgumentError::new(name, "must not be empty"));
            }
        }

        // An ID becomes part of a URL path.
        if let Some(id) = self.subscriptions.iter().find(|id| id.contains('/')) {
            let why = format!("contains {id:?}, expected a subscription ID without slashes");
            return Err(ArgumentError::new("subscriptions", why));
        }
        if !self.regions.is_empty() && !self.resource_graph_query_filter.is_empty() {
            let why = "and resource_graph_query_filter are mutually exclusive; set only one";
            return Err(ArgumentError::new("regions", why));
        }

        for name in &self.metric_aggregations {
            if !AGGREGATIONS.contains(&name.to_ascii_lowercase().as_str()) {
                let why = format!("contains {name:?}, expected one of {AGGREGATIONS:?}");
                return Err(ArgumentError::new("metric_aggregations", why));
            }
        }

        AzureEnvironment::named(&self.azure_cloud_environment)
            .map_err(|why| ArgumentError::new("azure_cloud_environment", why))?;
        if iso_duration("timespan", &self.timespan)? < iso_duration("interval", &self.interval)? {
            return Err(ArgumentError::new(
                "timespan",
                "must not be shorter than interval",
            ));
        }
        self.tag_selectors().map(drop)
    }

    pub(super) fn tag_selectors(&self) -> Result<Vec<TagSelector>, ArgumentError> {
        self.included_resource_tags
            .iter()
            .map(|tag| TagSelector::parse(tag))
            .collect()
    }

    /// The metric namespace, or else the resource type.
    pub(super) fn metric_type(&self) -> &str {
        match self.metric_namespace.as_str() {
            "" => &self.resource_type,
            namespace => namespace,
        }
    }

    /// Applies a scrape's query parameters, and validates the result.
    pub(super) fn with_overrides(&self, query: &ScrapeQuery) -> Result<Self, ArgumentError> {
        let mut merged = self.clone();
        for (name, values) in [
            ("included_dimensions", &mut merged.included_dimensions),
            ("included_resource_tags", &mut merged.included_resource_tags),
            ("metric_aggregations", &mut merged.metric_aggregations),
            ("metrics", &mut merged.metrics),
            ("regions", &mut merged.regions),
            ("subscriptions", &mut merged.subscriptions),
        ] {
            if query.get(name).is_some() {
                *values = query
                    .all(name)
                    .filter(|value| !value.is_empty())
                    .map(str::to_owned)
                    .collect();
            }
        }

        for (name, value) in [
            ("interval", &mut merged.interval),
            ("metric_help_template", &mut merged.metric_help_template),
            ("metric_name_template", &mut merged.metric_name_template),
            ("metric_namespace", &mut merged.metric_namespace),
            (
                "resource_graph_query_filter",
                &mut merged.resource_graph_query_filter,
            ),
            ("resource_type", &mut merged.resource_type),
            ("timespan", &mut merged.timespan),
        ] {
            if let Some(given) = query.get(name).filter(|given| !given.is_empty()) {
                given.clone_into(value);
            }
        }

        let validates = query.get("validate_dimensions").unwrap_or_default();
        merged.validate_dimensions = match validates.to_ascii_lowercase().as_str() {
            "" => self.validate_dimensions,
            "1" | "t" | "true" => true,
            "0" | "f" | "false" => false,
            _ => {
                let why = format!("is {validates:?}, expected true or false");
                return Err(ArgumentError::new("validate_dimensions", why));
            }
        };

        merged.check()?;
        Ok(merged)
    }
}

fn iso_duration(argument: &'static str, text: &str) -> Result<SignedDuration, ArgumentError> {
    // jiff also parses "5m", which Azure rejects.
    let span = text.parse::<Span>().ok().filter(|_| text.starts_with('P'));
    let duration = span.and_then(|span| span.to_duration(date(2000, 1, 1)).ok());
    duration.ok_or_else(|| {
        let why = format!("is {text:?}, expected an ISO 8601 duration such as \"PT5M\"");
        ArgumentError::new(argument, why)
    })
}

#[cfg(test)]
mod tests {
    use support::testing::decode;

    use super::*;

    #[test]
    fn overrides_are_applied_and_validated() {
        let text = "subscriptions = [\"s\"]\nresource_type = \"t\"\nmetrics = [\"m\"]";
        let arguments = decode::<Arguments>(text).unwrap();
        let merge = |query: &str| {
            let url = format!("/?{query}").parse().unwrap();
            arguments.with_overrides(&ScrapeQuery::from_request(&url, &http::HeaderMap::new()))
        };
        let merged = merge("metrics=a&metrics=b&timespan=P1D").unwrap();
        assert_eq!(merged.metrics, ["a", "b"]);
        assert_eq!(merged.timespan, "P1D");
        for query in [
            "metrics=",
            "interval=1m",
            "timespan=PT30S",
            "subscriptions=a/b",
            "metric_aggregations=sum",
            "validate_dimensions=maybe",
            "included_resource_tags=a%3Fsource%3Dtenant",
            "regions=a&resource_graph_query_filter=b",
        ] {
            assert!(
                query.starts_with(merge(query).unwrap_err().argument),
                "{query}"
            );
        }
    }
}
