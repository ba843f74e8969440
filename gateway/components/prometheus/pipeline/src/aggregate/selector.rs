//! Parses PromQL series selectors, with the tokenizer that LogQL selectors use.

use aggregate::LabelMatcher;
use engine::graph::ComponentError;
use protos::prometheus::NAME;
use support::labels::LabelTokenizer;

pub(super) fn parse_selector(selector: &str) -> Result<Vec<LabelMatcher>, ComponentError> {
    let mut tokens = LabelTokenizer::new(selector);
    let mut matchers = Vec::from_iter(tokens.name().map(|name| LabelMatcher::equal(NAME, name)));

    if tokens.consume("{") {
        while !tokens.consume("}") {
            matchers.push(parse_matcher(&mut tokens)?);
            if !tokens.consume(",") {
                tokens.expect("}")?;
                break;
            }
        }
    }

    if !tokens.is_done() {
        return Err(format!("unexpected {:?}", tokens.rest()).into());
    }
    if matchers.iter().all(|matcher| matcher.matches(b"")) {
        return Err("it needs a metric name, or a matcher that rejects the empty string".into());
    }
    Ok(matchers)
}

fn parse_matcher(tokens: &mut LabelTokenizer<'_>) -> Result<LabelMatcher, ComponentError> {
    let quoted = tokens.quoted()?;
    let label = quoted
        .as_deref()
        .or_else(|| tokens.name())
        .ok_or("expected a label name")?;

    let operator = match ["=~", "!~", "!=", "="]
        .into_iter()
        .find(|operator| tokens.consume(operator))
    {
        Some(operator) => operator,
        None if quoted.is_some() => return Ok(LabelMatcher::equal(NAME, label)),
        None => return Err(format!("expected =, !=, =~ or !~ after {label}").into()),
    };
    let value = tokens
        .quoted()?
        .ok_or_else(|| format!("expected a quoted value after {label}{operator}"))?;

    let matcher = if operator.ends_with('~') {
        LabelMatcher::regex(label, &syntax::pattern::translate(&value)?)?
    } else {
        LabelMatcher::equal(label, &value)
    };
    Ok(if operator.starts_with('!') {
        matcher.negated()
    } else {
        matcher
    })
}
