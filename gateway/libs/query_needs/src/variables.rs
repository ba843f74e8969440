//! Replaces Grafana's variables in a query, so that it can be parsed.

use std::{collections::HashMap, sync::LazyLock, time::Duration};

use promql_parser::util::parse_duration;
use regex::{Captures, Regex};
use serde_json::Value;
use syntax::pattern;

use crate::string_literal;

/// Stands for a value that is not known. It is valid in names, strings and regular expressions.
pub(crate) const UNKNOWN: &str = "__unknown__";

/// With more combinations of values, the further variables of a query count as unknown.
const VARIANTS_MAX: usize = 64;

/// The variables with which Grafana adapts a range to the dashboard.
const ADAPTIVE_RANGES: [&str; 5] = [
    "__rate_interval",
    "__rate_interval_ms",
    "__range",
    "__range_s",
    "__range_ms",
];

/// A string of PromQL.
pub(crate) const STRING: &str = r#"(?:"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|`[^`]*`)"#;

/// A variable after [`ANY_SYNTAX`] has been applied.
const VARIABLE: &str = r"\$\{([[:word:]]+)\}";

pub(crate) fn compile(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the built-in regular expressions are valid")
}

/// `$name`, `${name:format}` and `[[name:format]]`. `$1` is a group of `label_replace`.
static ANY_SYNTAX: LazyLock<Regex> = LazyLock::new(|| {
    let name = "([0-9]*[[:alpha:]][[:word:]]*|_[[:word:]]*)";
    compile(&format!(
        r"\${name}|\$\{{{name}[^{{}}]*\}}|\[\[{name}(?::[[:word:]]+)?\]\]"
    ))
});

static VARIABLES: LazyLock<Regex> = LazyLock::new(|| compile(VARIABLE));

/// The places in which a variable has its own meaning.
static PLACES: LazyLock<Regex> = LazyLock::new(|| {
    compile(&format!(
        r"(?x)
          (?<label>[[:word:]]+) \s* (?<operator>=~|!~|!=|=) \s* (?<value>{STRING})
        | (?<string>{STRING})
        | (?<comment>\#.*)
        | \[ (?<range>[^\[\]]*) \]
        | (?<offset>\b(?i:offset)\s+-?[[:word:]]*{VARIABLE}[[:word:]]*)
        | (?<grouping>\b(?i:by|without|on|ignoring|group_left|group_right)\s*\([^()]*\))
        | {VARIABLE}"
    ))
});

/// The variables of a dashboard.
#[derive(Debug, Default)]
pub(crate) struct DashboardVariables {
    /// All values that a variable can have, if the dashboard lists them.
    values: HashMap<String, Vec<String>>,
    /// The current value of each other variable, if it is a number.
    numbers: HashMap<String, String>,
    /// The type of each data source variable.
    pub(crate) source_types: HashMap<String, String>,
    /// Whether viewers can add any label to the selectors or groupings of all queries.
    pub(crate) has_ad_hoc_labels: bool,
}

/// The range of a selector that is a variable.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum VariableRange {
    /// The shortest value, or zero if it is unknown, and the variable.
    AtLeast(Duration, String),
    Adaptive(String),
}

/// A query without variables.
#[derive(Clone, Debug, Default)]
pub(crate) struct QueryVariant {
    /// Has [`UNKNOWN`] for unknown values, and a year for each range that is a variable.
    pub(crate) analysed: String,
    /// Selects all values of each variable, over five minutes.
    pub(crate) runnable: String,
}

impl DashboardVariables {
    /// Adds an entry of `templating.list`, or the `spec` of a variable of this `kind`.
    pub(crate) fn define(&mut self, kind: &str, variable: &Value) {
        let name = variable["name"].as_str().unwrap_or_default().to_owned();
        let query = variable["query"].as_str();
        let kind = kind.to_ascii_lowercase();
        let values = match kind.trim_end_matches("variable") {
            "adhoc" | "groupby" => return self.has_ad_hoc_labels = true,
            "datasource" => {
                let source_type = variable["pluginId"].as_str().or(query).unwrap_or_default();
                self.source_types.insert(name, source_type.to_owned());
                return;
            }
            "constant" => Vec::from_iter(query.map(str::to_owned)),
            "custom" | "interval" if variable["auto"] != true => {
                let mut values = split_options(query.unwrap_or_default());
                values.extend(variable["allValue"].as_str().map(str::to_owned));
                values
            }
            // Other values can be anything, but one number shows that they are no metric.
            _ => {
                let current = variable["current"]["value"].as_str().or(query);
                let number = current.filter(|value| value.parse::<f64>().is_ok());
                return self.numbers.extend(number.map(|it| (name, it.to_owned())));
            }
        };
        if !values.is_empty() && !values.iter().any(|value| ANY_SYNTAX.is_match(value)) {
            self.values.insert(name, values);
        }
    }

    /// Returns the query for each combination of the values that change its structure, and the
    /// shortest range that is a variable.
    pub(crate) fn substitute(&self, query: &str) -> (Vec<QueryVariant>, Option<VariableRange>) {
        let query = ANY_SYNTAX.replace_all(query, "$${${1}${2}${3}}");
        let mut variants = vec![QueryVariant::default()];
        let mut ranges = Vec::new();
        let mut copied = 0;
        for place in PLACES.captures_iter(&query) {
            let whole = place.get_match();
            if !VARIABLES.is_match(whole.as_str()) {
                continue;
            }
            let is_of_name = |it: char| it.is_alphanumeric() || "_:$}".contains(it);
            let is_in_name = query[..whole.start()].ends_with(is_of_name)
                || query[whole.end()..].starts_with(is_of_name);
            let mut choices = self.replace(&place, is_in_name, &mut ranges);
            if choices.len() * variants.len() > VARIANTS_MAX {
                choices = vec![[UNKNOWN; 2].map(str::to_owned)];
            }
            let before = &query[copied..whole.start()];
            copied = whole.end();
            variants = append(variants, before, &choices);
        }
        let variants = append(variants, &query[copied..], &[Default::default()]);
        (variants, ranges.into_iter().min())
    }

    /// Returns the analysed and the runnable text of each choice for one of the [`PLACES`].
    fn replace(
        &self,
        place: &Captures<'_>,
        is_in_name: bool,
        ranges: &mut Vec<VariableRange>,
    ) -> Vec<[String; 2]> {
        let text = &place[0];
        let unknown = VARIABLES.replace_all(text, UNKNOWN).into_owned();
        let both = |text: &str| [text.to_owned(), text.to_owned()];

        let choice = if let Some(label) = place.name("label") {
            if label.as_str() == crate::NAME {
                both(&self.replace_name(&place["operator"], &place["value"]))
            } else {
                [unknown, format!(r#"{}=~".*""#, label.as_str())]
            }
        } else if let Some(range) = place.name("range") {
            let (range, step) = range.as_str().split_once(':').unzip();
            match (range, step) {
                (Some(range), Some(step)) => {
                    let fixed = |text, other| {
                        if VARIABLES.is_match(text) {
                            other
                        } else {
                            text
                        }
                    };
                    both(&format!("[{}:{}]", fixed(range, "5m"), fixed(step, "1m")))
                }
                _ => {
                    ranges.push(self.describe_range(place["range"].trim()));
                    ["[1y]", "[5m]"].map(str::to_owned)
                }
            }
        } else if place.name("offset").is_some() {
            both("offset 1m")
        } else if place.name("comment").is_some() {
            both("")
        } else if place.name("string").or(place.name("grouping")).is_some() {
            both(&unknown)
        } else {
            let name = &text["${".len()..text.len() - 1];
            match self.values.get(name) {
                Some(values) => return values.iter().map(|value| both(value)).collect(),
                // Grafana's own variables are times and durations.
                None if name.starts_with("__") => both("300"),
                None => both(
                    self.numbers
                        .get(name)
                        .filter(|_| !is_in_name)
                        .map_or(UNKNOWN, |it| it),
                ),
            }
        };
        vec![choice]
    }

    /// Returns a matcher for all metric names that one with variables can select.
    fn replace_name(&self, operator: &str, literal: &str) -> String {
        let value = promql_parser::util::unquote_string(literal).ok();
        let Some(value) = value.filter(|_| !operator.starts_with('!')) else {
            return r#"__name__=~".+""#.to_owned();
        };
        let escape = |text: &str| match operator {
            "=" => pattern::quote(text),
            _ => text.to_owned(),
        };

        let mut regex = String::new();
        let mut copied = 0;
        for variable in VARIABLES.captures_iter(&value) {
            let whole = variable.get_match();
            regex += &escape(&value[copied..whole.start()]);
            copied = whole.end();
            regex += &match self.values.get(&variable[1]) {
                Some(values) => {
                    let values = Vec::from_iter(values.iter().map(|value| escape(value)));
                    format!("(?:{})", values.join("|"))
                }
                None => ".+".to_owned(),
            };
        }
        regex += &escape(&value[copied..]);
        format!("__name__=~{}", string_literal(&regex))
    }

    fn describe_range(&self, range: &str) -> VariableRange {
        let variable = VARIABLES.captures(range).and_then(|found| found.get(1));
        let variable = variable.map_or("", |name| name.as_str());
        if ADAPTIVE_RANGES.contains(&variable) {
            return VariableRange::Adaptive(format!("${variable}"));
        }
        let lengths = self
            .values
            .get(variable)
            .into_iter()
            .flatten()
            .map(|value| {
                let range = VARIABLES.replace(range, regex::NoExpand(value));
                parse_duration(&range).unwrap_or_default()
            });
        VariableRange::AtLeast(lengths.min().unwrap_or_default(), format!("${variable}"))
    }
}

/// Returns each of the `variants`, followed by `before` and each of the `choices`.
fn append(variants: Vec<QueryVariant>, before: &str, choices: &[[String; 2]]) -> Vec<QueryVariant> {
    let mut extended = Vec::new();
    for variant in variants {
        let copies = std::iter::repeat_n(variant, choices.len());
        for (mut variant, [analysed, runnable]) in copies.zip(choices) {
            variant.analysed.extend([before, analysed]);
            variant.runnable.extend([before, runnable]);
            extended.push(variant);
        }
    }
    extended
}

/// Splits a list such as `a, b\,c, Title : d` into its values.
fn split_options(list: &str) -> Vec<String> {
    static OPTION: LazyLock<Regex> = LazyLock::new(|| compile(r"(?:\\,|[^,])+"));

    let options = OPTION.find_iter(list).map(|option| {
        let option = option.as_str();
        let value = option.rsplit_once(" : ").map_or(option, |(_, value)| value);
        value.trim().replace(r"\,", ",")
    });
    options.collect()
}
