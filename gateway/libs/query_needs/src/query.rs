//! One query, and the series that it uses.

use std::{sync::LazyLock, time::Duration};

use promql_parser::parser::{Expr, parse};
use regex::Regex;

use crate::{
    selector::{SeriesSelector, ValueSet},
    series_use::{Reduction, SeriesUse, find_label_values, find_uses, guess_uses},
    variables::{DashboardVariables, QueryVariant, UNKNOWN, VariableRange, compile},
};

/// A longer query is not parsed, because the parser's recursion has no limit.
const QUERY_BYTES_MAX: usize = 16 << 10;

/// The functions that only the queries of Grafana's variables have.
static VARIABLE_FUNCTION: LazyLock<Regex> = LazyLock::new(|| {
    compile(r"(?s)^\s*(label_values|label_names|metrics|query_result)\s*\((.*)\)\s*$")
});

/// A query of a rule, a dashboard or a query log.
#[derive(Debug, Default)]
pub struct Query {
    /// The query as it is written.
    pub text: String,
    /// Its file, and its rule or panel.
    pub origin: String,
    /// Why it cannot be parsed.
    pub parse_error: Option<String>,
    /// The same query for all values of its variables. It is empty if there is none.
    pub runnable: Vec<String>,
    /// Whether a variable with unknown values is part of its structure.
    pub has_unknown_variable: bool,
    /// The `query_offset` of its group, if it is a rule.
    pub(crate) rule_offset: Option<Duration>,
    pub(crate) variable_range: Option<VariableRange>,
    pub(crate) uses: Vec<SeriesUse>,
}

impl Query {
    /// `variables` is `None` outside a dashboard.
    pub(crate) fn new(text: &str, variables: Option<&DashboardVariables>) -> Self {
        let mut query = Self {
            text: text.trim().to_owned(),
            ..Self::default()
        };
        let Some(variables) = variables else {
            query.add_promql(text, text);
            return query;
        };

        let (variants, variable_range) = variables.substitute(text);
        query.variable_range = variable_range;
        for variant in &variants {
            query.add_variant(variant);
        }
        if variables.has_ad_hoc_labels {
            for used in query.uses.iter_mut().filter(|it| !it.is_label_listing()) {
                used.reduction = Reduction::None;
            }
        }
        query
    }

    fn add_variant(&mut self, QueryVariant { analysed, runnable }: &QueryVariant) {
        let split = |text| {
            let (_, [function, arguments]) = VARIABLE_FUNCTION.captures(text)?.extract();
            Some((function, arguments.trim()))
        };
        let Some(((function, analysed), (_, runnable))) = split(analysed).zip(split(runnable))
        else {
            return self.add_promql(analysed, runnable);
        };

        match (
            function,
            analysed.rsplit_once(','),
            runnable.rsplit_once(','),
        ) {
            ("label_values", Some((analysed, label)), Some((runnable, _))) => {
                let label = label.trim();
                let parsed = parse_bounded(analysed).ok();
                let runnable = format!("group by ({label}) ({runnable})");
                match parsed.and_then(|it| find_label_values(&it, label.trim_matches('"'))) {
                    Some(listed) => {
                        self.uses.push(listed);
                        self.add_runnable(runnable);
                    }
                    None => self.add_promql(analysed, &runnable),
                }
            }
            ("label_values", ..) => self.uses.push(SeriesUse {
                named_labels: [analysed.trim_matches('"').to_owned()].into(),
                reduction: Reduction::LabelValues,
                ..SeriesUse::whole(SeriesSelector::default())
            }),
            ("metrics", ..) => {
                let pattern = format!(".*(?:{}).*", analysed.replace(UNKNOWN, ".*"));
                let anchored = pattern.replacen(".*(?:^", "(?:", 1);
                let names = ValueSet::of_regex(&anchored, false).unwrap_or_default();
                self.uses.push(SeriesUse {
                    named_labels: [crate::NAME.to_owned()].into(),
                    reduction: Reduction::LabelValues,
                    ..SeriesUse::whole(names.into())
                });
            }
            _ if analysed.is_empty() => {}
            _ => self.add_promql(analysed, runnable),
        }
    }

    fn add_promql(&mut self, analysed: &str, runnable: &str) {
        // A variable in the place of a number, as in `topk($n, ...)`, fails the type check.
        let parsed = parse_bounded(analysed).or_else(|error| {
            static PARAMETER: LazyLock<Regex> =
                LazyLock::new(|| compile(&format!(r"\(\s*{UNKNOWN}\s*,")));
            parse_bounded(&PARAMETER.replace_all(analysed, "(1,")).map_err(|_| error)
        });
        match parsed {
            Ok(expression) => self.uses.extend(find_uses(&expression)),
            Err(error) => {
                self.parse_error = Some(error);
                self.uses.extend(guess_uses(analysed));
            }
        }
        // The backend may support more than the parser.
        self.add_runnable(runnable.to_owned());
    }

    fn add_runnable(&mut self, query: String) {
        if query.contains(UNKNOWN) {
            self.has_unknown_variable = true;
        } else if !self.runnable.contains(&query) {
            self.runnable.push(query);
        }
    }

    /// Whether it may read a metric of any name, so that none can be dropped.
    pub fn may_read_any_metric(&self) -> bool {
        let mut uses = self.uses.iter();
        uses.any(|used| used.selector.names.is_unbounded() && !used.is_label_listing())
    }
}

impl SeriesUse {
    /// Whether it lists a label's values without a selector, or those that `up` has too. It then needs
    /// no particular metric.
    pub(crate) fn is_label_listing(&self) -> bool {
        let is_on_up = |label: &String| label == "job" || label == "instance";
        matches!(self.reduction, Reduction::LabelValues)
            && self.selector.names.is_unbounded()
            && !self.named_labels.contains(crate::NAME)
            && (self.named_labels.len() == 1 || self.named_labels.iter().all(is_on_up))
    }
}

fn parse_bounded(query: &str) -> Result<Expr, String> {
    if query.len() > QUERY_BYTES_MAX {
        return Err(format!("it is longer than {QUERY_BYTES_MAX} bytes"));
    }
    parse(query)
}
