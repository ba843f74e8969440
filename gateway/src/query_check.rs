//! Checks the rules of a configuration against the queries of rule files and dashboards.

mod aggregation;
mod files;
mod relabelling;

use query_needs::{ConflictSeverity, QueryConflict, QuerySet, SeriesChange};
use syntax::{
    Diagnostic, Diagnostics,
    ast::{Block, Body},
};

pub(crate) use self::files::{NodeQueries, QueryFiles};
use crate::graph::InspectedComponent;

/// The most queries that a diagnostic names.
const NOTES_MAX: usize = 20;

/// The blocks with relabelling rules for series, in any component.
const SERIES_RULE_BLOCKS: [&str; 3] = [
    "metric_relabel_config",
    "metric_relabel_rule",
    "write_relabel_config",
];

/// What the rules of a component do, as far as that can be known.
enum RuleEffect {
    Change(Box<SeriesChange>),
    /// The reason why it cannot be judged.
    Unknown(String),
}

/// A rule of a component.
struct LocatedRule<'a> {
    component: &'a InspectedComponent<'a>,
    block: &'a Block,
    /// Its position among the blocks of its name in the same body, from 1.
    number: usize,
}

/// Adds the diagnostics for the rules of a component. Without `queries`, those are only the warnings
/// about rules that can never match.
pub(crate) fn check_rules(
    component: &InspectedComponent<'_>,
    queries: Option<&QuerySet>,
    diagnostics: &mut Diagnostics,
) {
    let body = &component.block.body;
    if component.name == "prometheus.aggregate" {
        let rules = Vec::from_iter(locate_rules(component, body, &["rule"]));
        return aggregation::check(component, &rules, queries, diagnostics);
    }
    let Some(queries) = queries else {
        return;
    };

    let names: &[&str] = match component.name {
        "prometheus.relabel" => &["rule"],
        "otelcol.processor.filter" => &["metric_conditions", "metrics"],
        "otelcol.processor.transform" => &["metric_statements"],
        _ => &SERIES_RULE_BLOCKS,
    };
    let nested = body.blocks().map(|block| &block.body);
    for body in [body].into_iter().chain(nested) {
        for rule in locate_rules(component, body, names) {
            match component.name {
                "otelcol.processor.filter" | "otelcol.processor.transform" => {
                    let reason = "backends translate the names of OTLP metrics".to_owned();
                    rule.report(&RuleEffect::Unknown(reason), queries, diagnostics);
                }
                _ => relabelling::check(&rule, queries, diagnostics),
            }
        }
    }
}

fn locate_rules<'a>(
    component: &'a InspectedComponent<'a>,
    body: &'a Body,
    names: &'a [&'a str],
) -> impl Iterator<Item = LocatedRule<'a>> {
    let blocks = body.blocks();
    let blocks = blocks.filter(|block| names.contains(&block.name.dotted().as_str()));
    blocks.zip(1..).map(move |(block, number)| LocatedRule {
        component,
        block,
        number,
    })
}

impl RuleEffect {
    fn of_unknown_value() -> Self {
        Self::Unknown("it depends on a value that is only known at run time".to_owned())
    }
}

impl LocatedRule<'_> {
    fn name(&self) -> String {
        let kind = self.block.name.dotted();
        format!("{kind} {} of {}", self.number, self.component.id)
    }

    fn warning(&self, message: String) -> Diagnostic {
        Diagnostic::warning(self.component.source, self.block.header(), message)
    }

    /// Returns whether the rule has no error.
    fn report(&self, effect: &RuleEffect, queries: &QuerySet, found: &mut Diagnostics) -> bool {
        let name = self.name();
        let change = match effect {
            RuleEffect::Change(change) => change,
            RuleEffect::Unknown(reason) => {
                found.push(self.warning(format!("cannot judge {name}, because {reason}")));
                return true;
            }
        };

        let conflicts = queries.find_conflicts(change);
        for group in conflicts.chunk_by(|one, other| one.severity == other.severity) {
            let count = count_queries(group);
            let diagnostic = match group[0].severity {
                ConflictSeverity::Error => {
                    let message = format!("{name} can change the result of {count}");
                    Diagnostic::error(self.component.source, self.block.header(), message)
                }
                ConflictSeverity::Unjudged => self.warning(format!(
                    "cannot judge {name} for {count}, because that depends on the series"
                )),
                ConflictSeverity::Warning => self.warning(format!(
                    "{name} can change the result of {count} unless you adjust a setting"
                )),
            };
            found.push(with_queries(diagnostic, group));
        }
        (conflicts.first()).is_none_or(|it| it.severity != ConflictSeverity::Error)
    }
}

fn count_queries(conflicts: &[QueryConflict<'_>]) -> String {
    match conflicts.len() {
        1 => "1 query".to_owned(),
        count => format!("{count} queries"),
    }
}

fn with_queries(mut diagnostic: Diagnostic, conflicts: &[QueryConflict<'_>]) -> Diagnostic {
    for conflict in conflicts.iter().take(NOTES_MAX) {
        diagnostic = diagnostic.with_note(format!("note: {conflict}"));
    }
    match conflicts.len().saturating_sub(NOTES_MAX) {
        0 => diagnostic,
        more => diagnostic.with_note(format!("note: and {more} more")),
    }
}
