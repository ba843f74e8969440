//! Finds the selectors of a query, and what the query does with their series.

use std::{collections::BTreeSet, sync::LazyLock, time::Duration};

use aggregate::{Aggregation, Grouping, LabelMatcher};
use promql_parser::{
    label::{MatchOp, Matcher},
    parser::{AggregateExpr, Expr, LabelModifier, Offset, VectorSelector, token},
};
use regex::Regex;
use syntax::pattern;

use crate::{
    NAME,
    selector::{SeriesSelector, ValueSet, compile_regex},
    variables::{STRING, UNKNOWN, compile},
};

/// What a query does with the series of a selector, before anything else.
#[derive(Clone, Debug)]
pub(crate) enum Reduction {
    /// It needs each series as it is.
    None,
    /// It lists the values of a label.
    LabelValues,
    /// It sums their `rate` or `increase` over this range.
    SummedRate(Grouping, Duration),
    /// It applies this function to their current values.
    Combined(Aggregation, Grouping),
}

/// One selector of a query.
#[derive(Clone, Debug)]
pub(crate) struct SeriesUse {
    pub(crate) selector: SeriesSelector,
    /// The labels that it selects by, or whose values it lists.
    pub(crate) named_labels: BTreeSet<String>,
    pub(crate) reduction: Reduction,
    pub(crate) offset: Duration,
}

impl SeriesUse {
    pub(crate) fn whole(selector: SeriesSelector) -> Self {
        Self {
            selector,
            named_labels: BTreeSet::new(),
            reduction: Reduction::None,
            offset: Duration::ZERO,
        }
    }

    fn new(selector: &VectorSelector, reduction: Reduction) -> Self {
        let matchers = &selector.matchers;
        let all = (matchers.matchers.iter()).chain(matchers.or_matchers.iter().flatten());
        let named_labels: BTreeSet<_> = all.map(|matcher| matcher.name.clone()).collect();

        let name = selector.name.as_deref().map(name_matcher);
        let others = matchers.matchers.iter().map(convert_matcher);
        let series = SeriesSelector::from_iter(name.into_iter().chain(others).flatten());

        let grouping = match &reduction {
            Reduction::SummedRate(grouping, _) | Reduction::Combined(_, grouping) => Some(grouping),
            Reduction::None | Reduction::LabelValues => None,
        };
        let grouped = grouping.into_iter().flat_map(Grouping::labels);
        let has_unknown_label = (named_labels.iter().chain(grouped)).any(|it| it.contains(UNKNOWN));
        // `rate` drops the name, and fails if the remaining labels of two metrics are equal.
        let may_collide = matches!(reduction, Reduction::SummedRate(..))
            && selector.name.is_none()
            && series.names.values().is_none_or(|names| names.len() > 1);
        Self {
            selector: series,
            named_labels,
            reduction: if has_unknown_label || may_collide {
                Reduction::None
            } else {
                reduction
            },
            offset: match selector.offset {
                Some(Offset::Pos(offset)) => offset,
                _ => Duration::ZERO,
            },
        }
    }
}

fn name_matcher(name: &str) -> Option<LabelMatcher> {
    if name.contains(UNKNOWN) {
        compile_regex(NAME, &pattern::quote(name).replace(UNKNOWN, ".*"), false)
    } else {
        Some(LabelMatcher::equal(NAME, name))
    }
}

/// Returns `None` for a matcher that may select any value.
fn convert_matcher(Matcher { op, name, value }: &Matcher) -> Option<LabelMatcher> {
    match op {
        MatchOp::Equal if name == NAME => name_matcher(value),
        _ if value.contains(UNKNOWN) || name.contains(UNKNOWN) => None,
        MatchOp::Equal => Some(LabelMatcher::equal(name, value)),
        MatchOp::NotEqual => Some(LabelMatcher::equal(name, value).negated()),
        // Other patterns stay compiled, which takes many kilobytes for each query of a log.
        _ if name != NAME && !(matches!(op, MatchOp::Re(_)) && is_list(value)) => None,
        MatchOp::Re(_) => compile_regex(name, value, false),
        MatchOp::NotRe(_) => compile_regex(name, value, true),
    }
}

fn is_list(pattern: &str) -> bool {
    (pattern.bytes()).all(|byte| byte.is_ascii_alphanumeric() || b"_-/|".contains(&byte))
}

/// Returns the uses of a query's selectors.
pub(crate) fn find_uses(query: &Expr) -> Vec<SeriesUse> {
    let mut uses = Vec::new();
    let mut pending = vec![query];
    while let Some(expression) = pending.pop() {
        match expression {
            Expr::Aggregate(aggregate) => {
                pending.extend(aggregate.param.as_deref());
                match find_reduction(aggregate) {
                    Some(reduced) => uses.push(reduced),
                    None => pending.push(&aggregate.expr),
                }
            }
            Expr::Call(call) if call.func.name == "info" => {
                // The second argument selects labels of `target_info`, unless it names a metric.
                pending.extend(call.args.args.first().map(Box::as_ref));
                let named = call.args.args.get(1).map(|it| find_uses(it));
                let named = named.into_iter().flatten();
                uses.extend(named.filter(|it| it.named_labels.contains(NAME)));
                uses.push(SeriesUse::whole(ValueSet::of(["target_info"]).into()));
            }
            Expr::Call(call) => pending.extend(call.args.args.iter().map(Box::as_ref)),
            Expr::Binary(binary) => pending.extend([&*binary.rhs, &*binary.lhs]),
            Expr::Paren(inner) => pending.push(&inner.expr),
            Expr::Subquery(inner) => pending.push(&inner.expr),
            Expr::Unary(inner) => pending.push(&inner.expr),
            Expr::VectorSelector(selector) => uses.push(SeriesUse::new(selector, Reduction::None)),
            Expr::MatrixSelector(range) => uses.push(SeriesUse::new(&range.vs, Reduction::None)),
            Expr::Extension(extension) => pending.extend(extension.expr.children()),
            Expr::NumberLiteral(_) | Expr::StringLiteral(_) => {}
        }
    }
    uses
}

/// Returns the use of Grafana's `label_values(selector, label)`, if `selector` is one.
pub(crate) fn find_label_values(selector: &Expr, label: &str) -> Option<SeriesUse> {
    let Expr::VectorSelector(selector) = without_parentheses(selector) else {
        return None;
    };
    let mut listed = SeriesUse::new(selector, Reduction::LabelValues);
    listed.named_labels.insert(label.to_owned());
    (!label.contains(UNKNOWN)).then_some(listed)
}

fn without_parentheses(mut expression: &Expr) -> &Expr {
    while let Expr::Paren(inner) = expression {
        expression = &inner.expr;
    }
    expression
}

/// Returns a use if an aggregation rule can compute the first step of `aggregate`.
fn find_reduction(aggregate: &AggregateExpr) -> Option<SeriesUse> {
    let grouping = match &aggregate.modifier {
        None => Grouping::By(Vec::new()),
        Some(LabelModifier::Include(labels)) => Grouping::By(labels.labels.clone()),
        Some(LabelModifier::Exclude(labels)) => Grouping::Without(labels.labels.clone()),
    };
    let function = match aggregate.op.id() {
        token::T_SUM => Aggregation::Sum,
        token::T_MIN => Aggregation::Min,
        token::T_MAX => Aggregation::Max,
        token::T_AVG => Aggregation::Avg,
        _ => return None,
    };

    match without_parentheses(&aggregate.expr) {
        Expr::VectorSelector(selector) => Some(SeriesUse::new(
            selector,
            Reduction::Combined(function, grouping),
        )),
        Expr::Call(call)
            if function == Aggregation::Sum && matches!(call.func.name, "rate" | "increase") =>
        {
            let Expr::MatrixSelector(range) = without_parentheses(call.args.args.first()?) else {
                return None;
            };
            let reduction = Reduction::SummedRate(grouping, range.range);
            Some(SeriesUse::new(&range.vs, reduction))
        }
        _ => None,
    }
}

/// Returns a use for every metric that a query may name, although it cannot be parsed.
pub(crate) fn guess_uses(query: &str) -> Vec<SeriesUse> {
    /// A word with its matchers, matchers alone, a string or a comment.
    static TOKEN: LazyLock<Regex> = LazyLock::new(|| {
        let matchers = format!(r#"\{{(?:{STRING}|[^{{}}"'`])*\}}?"#);
        compile(&format!(
            r"(?<word>[[:alpha:]_:][[:word:]:.]*)\s*(?:{matchers})?|(?<matchers>{matchers})|{STRING}|#.*"
        ))
    });

    let mut names = BTreeSet::new();
    for token in TOKEN.captures_iter(query) {
        let word = token.name("word").map(|word| word.as_str());
        // An operator before the matchers is no metric name.
        let is_operator = word.is_some_and(|word| {
            let operators = ["and", "or", "unless", "bool", "default", "if", "ifnot"];
            operators.contains(&word) && token[0].contains('{')
        });
        if is_operator || token.name("matchers").is_some() || token[0].contains(NAME) {
            return vec![SeriesUse::whole(SeriesSelector::default())];
        }
        names.extend(word);
    }
    let selectors = names.into_iter().map(name_matcher);
    selectors
        .map(|name| SeriesUse::whole(name.into_iter().collect()))
        .collect()
}
