//! Exposes Corten's metrics under the names of Alloy and the Collector, so that their dashboards and
//! alerts keep working.

mod alias_table;
mod collector;
#[cfg(test)]
mod tests;

pub use self::collector::{CollectorNames, CollectorSample};
pub(super) use self::collector::{add_collector_families, collector_samples};
use self::{alias_table::ALIASES, collector::CollectorMetric};
use super::families::EncodedFamilies;

/// Another name for a metric family.
enum MetricAlias {
    /// The same series under Alloy's name.
    Alloy(&'static str),
    /// A counter whose name in Alloy does not end in `_total`.
    AlloyWithoutTotal(&'static str),
    /// A metric of the Collector, which sums the series of each component.
    Collector(CollectorMetric),
}

/// Adds the aliases that are copies of a family.
pub(super) fn add_copies(families: &mut EncodedFamilies) {
    for &(source, ref alias) in ALIASES {
        match *alias {
            MetricAlias::Alloy(name) => copy_family(families, source, name),
            MetricAlias::AlloyWithoutTotal(name) => copy_without_total(families, source, name),
            MetricAlias::Collector(_) => {}
        }
    }
}

fn copy_family(families: &mut EncodedFamilies, source: &str, name: &str) {
    let Some(family) = families.0.get(source) else {
        return;
    };
    let lines = rename_samples(&family.lines, source, name);
    let (help, kind) = (family.help.clone(), family.kind.clone());
    families.declare(name, &help, &kind).lines.push_str(&lines);
}

/// OpenMetrics requires `_total` for counters, so the copy is untyped.
fn copy_without_total(families: &mut EncodedFamilies, source: &str, name: &str) {
    let Some(family) = families.0.get_mut(source) else {
        return;
    };
    let with_total = format!("{source}_total");
    let lines = rename_samples(&family.lines, &with_total, name);
    let help = family.help.clone();
    if name == source {
        // Two families cannot have the same name, so the original is named after its series.
        family.kind = "unknown".to_owned();
        let original = std::mem::take(&mut family.lines);
        families
            .declare(&with_total, &help, "unknown")
            .lines
            .push_str(&original);
    }
    families
        .declare(name, &help, "unknown")
        .lines
        .push_str(&lines);
}

fn rename_samples(lines: &str, prefix: &str, replacement: &str) -> String {
    lines
        .split_inclusive('\n')
        .filter_map(|line| line.strip_prefix(prefix))
        .flat_map(|rest| [replacement, rest])
        .collect()
}
