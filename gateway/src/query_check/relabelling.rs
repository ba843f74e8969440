//! Checks relabelling rules for series.

use protos::prometheus::NAME;
use query_needs::{QuerySet, SeriesChange, ValueSet};
use support::blocks::rule::RuleBlock;
use syntax::Diagnostics;

use super::{LocatedRule, RuleEffect};
use crate::relabel::RelabelAction;

pub(super) fn check(located: &LocatedRule<'_>, queries: &QuerySet, diagnostics: &mut Diagnostics) {
    let rule = located.component.decode::<RuleBlock>(located.block);
    let Some(effect) = rule.map_or(Some(RuleEffect::of_unknown_value()), |it| find_effect(&it))
    else {
        return;
    };

    let is_removal = matches!(&effect, RuleEffect::Change(change)
        if matches!(**change, SeriesChange::RemoveLabels { .. }));
    if located.report(&effect, queries, diagnostics) && is_removal {
        let reason = "series collide unless they differ in another label; no query needs the \
                      labels themselves";
        located.report(
            &RuleEffect::Unknown(reason.to_owned()),
            queries,
            diagnostics,
        );
    }
}

/// Returns `None` if the rule affects only temporary labels, which no backend stores.
fn find_effect(rule: &RuleBlock) -> Option<RuleEffect> {
    let is_temporary = |label: &str| label.starts_with("__") && !NAME.starts_with(label);
    let matching = |is_negated| ValueSet::of_regex(&rule.regex, is_negated).unwrap_or_default();
    let is_by_name = rule.source_labels == [NAME];
    let unknown = |reason: &str| Some(RuleEffect::Unknown(reason.to_owned()));

    let change = match rule.action {
        RelabelAction::Drop if is_by_name => SeriesChange::Drop(matching(false)),
        RelabelAction::LabelDrop if matching(false).has_only(is_temporary) => return None,
        RelabelAction::LabelDrop | RelabelAction::LabelKeep => SeriesChange::RemoveLabels {
            metrics: ValueSet::default(),
            labels: matching(rule.action == RelabelAction::LabelKeep),
        },
        RelabelAction::Keep | RelabelAction::KeepEqual => return unknown("it is an allowlist"),
        RelabelAction::Drop | RelabelAction::DropEqual | RelabelAction::DropListed => {
            return unknown("it drops series by their labels");
        }
        _ if is_temporary(&rule.target_label) => return None,
        RelabelAction::Replace if removes_target(rule) => SeriesChange::RemoveLabels {
            metrics: if is_by_name {
                matching(false)
            } else {
                ValueSet::default()
            },
            labels: ValueSet::of([&rule.target_label]),
        },
        _ => return unknown("it sets a label"),
    };
    Some(RuleEffect::Change(change.into()))
}

/// An empty value removes a label. Without source labels, every group is empty.
fn removes_target(rule: &RuleBlock) -> bool {
    let is_group = ["$1", "${1}"].contains(&rule.replacement.as_str());
    !rule.target_label.contains('$')
        && (rule.replacement.is_empty() || is_group && rule.source_labels.is_empty())
}
