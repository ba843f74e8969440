//! The metadata of the series that the scraper adds, which no target declares.

use std::sync::LazyLock;

use crate::prometheus::{Family, MetricKind};

static FAMILIES: LazyLock<[(&str, Family); 5]> = LazyLock::new(|| {
    let gauge = |unit: &str, help: &str| Family {
        kind: MetricKind::Gauge,
        help: help.into(),
        unit: unit.into(),
    };
    [
        ("up", gauge("", "1 if the scrape succeeded.")),
        (
            "scrape_duration_seconds",
            gauge("seconds", "Time that the scrape took."),
        ),
        (
            "scrape_samples_scraped",
            gauge("", "Samples in the response."),
        ),
        (
            "scrape_samples_post_metric_relabeling",
            gauge("", "Samples that relabeling kept."),
        ),
        (
            "scrape_series_added",
            gauge("", "Series that the previous scrape lacked."),
        ),
    ]
});

pub(super) fn find_family(name: &str) -> Option<&'static Family> {
    let (_, family) = FAMILIES.iter().find(|(known, _)| *known == name)?;
    Some(family)
}
