//! `corten cost suggest`: prints the rules that remove the series that no query needs.

use std::{fmt::Write as _, process::ExitCode};

use query_needs::{
    SavingsPlan, SavingsPlanner, SuggestedRule, Suggestion, format_aggregation_rule,
    format_drop_rule, format_warnings,
};

use super::series::SeriesReader;
use crate::{
    cli::CostSuggestOptions,
    commands::{CommandError, admin::block_on, query_api::QueryApi, read_queries, write_out},
};

const DROP_HELP: &str = "\
// Add this block to the endpoint block of prometheus.remote_write.
// It affects every tenant of that exporter, so read the queries of all of them.";

const AGGREGATION_HELP: &str = "\
// Add the rule blocks to prometheus.aggregate, before prometheus.remote_write.
// If HA pairs of Prometheus send these series, set its replica_label.";

pub(super) fn print_suggestions(options: &CostSuggestOptions) -> Result<ExitCode, CommandError> {
    let files = read_queries(&options.queries)?;
    let plan = block_on(async {
        let api = QueryApi::new(&options.url, options.tenant.as_deref(), &options.connection)?;
        let reader = SeriesReader::new(api);
        let mut planner = SavingsPlanner::new(&files.queries, reader.read_types().await?);
        (reader.read_series(|labels| planner.add_series(labels))).await?;
        Ok::<_, CommandError>(planner.finish())
    })?;
    if plan.series == 0 {
        let message =
            "the backend has no series in the last five minutes; check the URL and --tenant";
        return Err(message.into());
    }

    // Mimir and Cortex query several tenants whose names are joined with a bar.
    let tenants = options.tenant.iter().flat_map(|names| names.split('|'));
    let tenants = Vec::from_iter(tenants.map(str::to_owned));
    write_out(&format_plan(&plan, files.queries.queries().len(), &tenants))?;
    Ok(ExitCode::SUCCESS)
}

fn format_plan(plan: &SavingsPlan<'_>, queries: usize, tenants: &[String]) -> String {
    let saved: usize = plan.suggestions.iter().map(Suggestion::saved_series).sum();
    let mut text = format!(
        "// Queries that were read: {queries}.\n// Series in all: {} before, {} after ({:.1} % fewer).\n",
        plan.series,
        plan.series - saved,
        100.0 * saved as f64 / plan.series as f64
    );
    if plan.untyped_metrics > 0 {
        let _ = writeln!(
            text,
            "// Metrics that cannot be aggregated, because the backend has no type for them: {}.",
            plan.untyped_metrics
        );
    }

    let mut aggregation_help = Some(AGGREGATION_HELP);
    for suggestion in &plan.suggestions {
        let (help, rule) = match &suggestion.rule {
            SuggestedRule::Drop(metrics) => (Some(DROP_HELP), format_drop_rule(metrics)),
            SuggestedRule::Aggregate {
                names,
                aggregation,
                labels,
            } => (
                aggregation_help.take(),
                format_aggregation_rule(names, *aggregation, labels, tenants),
            ),
        };
        let _ = writeln!(
            text,
            "\n{}// Series: {} before, {} after.\n{}{rule}",
            help.map_or_else(String::new, |help| format!("{help}\n")),
            suggestion.series_before,
            suggestion.series_after,
            format_warnings(&suggestion.warnings)
        );
    }
    text
}
