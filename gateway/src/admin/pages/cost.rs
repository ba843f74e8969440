//! The cost page: the largest sources of data, estimated by sampling what destinations accept.

use std::collections::HashMap;

use axum::response::Response;
use ui::{CostEntry, CostPage, CostTable};

use super::PageRequest;
use crate::{
    admin::redact,
    usage::{GroupTotals, UsageDimension, UsageKey, rule},
};

/// Maximum number of rows per table.
const SHOWN: usize = 20;

pub(super) async fn page(visit: PageRequest) -> Response {
    let totals = visit.app.usage().totals();
    let cost = CostPage {
        lasted: totals.lasted,
        parts: parts(&totals.sums),
    };
    visit.answer(cost.render(&visit.frame))
}

fn parts(sums: &HashMap<UsageKey, GroupTotals>) -> Vec<CostTable> {
    let of_tenants = sums
        .iter()
        .filter(|(key, _)| key.kind == UsageDimension::Tenant);
    let (tenants, whole) = of_tenants.fold((0, 0.0), |(tenants, bytes), (_, sum)| {
        (tenants + 1, bytes + sum.bytes)
    });
    let part = |title: &str, count_heading: &str, is_meant: &dyn Fn(UsageDimension) -> bool| {
        let meant = sums
            .iter()
            .filter(|(key, _)| is_meant(key.kind) && &*key.name != protos::prometheus::NAME);
        let mut meant: Vec<(&UsageKey, &GroupTotals)> = meant.collect();
        // Metrics are billed by series, so cardinality ranks above size.
        meant.sort_by(|(one, a), (other, b)| {
            let by_count = b.values.estimate().cmp(&a.values.estimate());
            by_count
                .then(b.bytes.total_cmp(&a.bytes))
                .then(one.cmp(other))
        });
        CostTable {
            title: title.to_owned(),
            count_heading: count_heading.to_owned(),
            more: meant.len().saturating_sub(SHOWN),
            spenders: meant
                .into_iter()
                .take(SHOWN)
                .map(|(key, sum)| spender(key, sum, whole))
                .collect(),
        }
    };
    let mut parts = vec![
        part("Services", "", &|kind| {
            matches!(kind, UsageDimension::Service(_))
        }),
        part("Metrics", "Series", &|kind| kind == UsageDimension::Metric),
        part("Labels", "Values", &is_label),
    ];
    if tenants > 1 {
        parts.push(part("Tenants", "", &|kind| kind == UsageDimension::Tenant));
    }
    parts.retain(|part| !part.spenders.is_empty());
    parts
}

fn is_label(kind: UsageDimension) -> bool {
    matches!(kind, UsageDimension::Label | UsageDimension::Resource)
}

fn spender(key: &UsageKey, sum: &GroupTotals, whole: f64) -> CostEntry {
    let rule = rule(key);
    CostEntry {
        name: redact::text(&key.name).into_owned(),
        signal: key.signal.to_string(),
        items: sum.items as u64,
        bytes: sum.bytes as u64,
        share: if whole > 0.0 { sum.bytes / whole } else { 0.0 },
        values: Some(sum.values.estimate()),
        component: rule.as_ref().map(|rule| rule.component.to_owned()),
        rule: rule.map(|rule| redact::text(&rule.text).into_owned()),
    }
}
