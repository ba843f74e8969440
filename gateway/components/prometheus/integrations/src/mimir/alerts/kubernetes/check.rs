//! Validates resources. Alertmanager rejects the whole configuration for a single error, so invalid
//! resources are skipped.

use std::{collections::BTreeSet, sync::LazyLock};

use engine::graph::{ComponentError, ErrorContext};
use engine::relabel::{RelabelPattern, search};
use serde_json::Value as Json;
use url::Url;

/// Required fields per receiver type: one of the listed fields, or the fallback in `global`. Each
/// has a `_file` variant.
const NEEDED: [(&str, &[&str], &str); 17] = [
    ("discord_configs", &["webhook_url"], ""),
    ("email_configs", &["smarthost"], "smtp_smarthost"),
    ("email_configs", &["from"], "smtp_from"),
    ("email_configs", &["to"], ""),
    ("msteams_configs", &["webhook_url"], ""),
    ("msteamsv2_configs", &["webhook_url"], ""),
    ("opsgenie_configs", &["api_key"], "opsgenie_api_key"),
    ("pagerduty_configs", &["routing_key", "service_key"], ""),
    ("pushover_configs", &["token"], ""),
    ("pushover_configs", &["user_key"], ""),
    ("slack_configs", &["api_url"], "slack_api_url"),
    ("telegram_configs", &["bot_token"], "telegram_bot_token"),
    ("telegram_configs", &["chat_id"], ""),
    ("victorops_configs", &["api_key"], "victorops_api_key"),
    ("victorops_configs", &["routing_key"], ""),
    ("webhook_configs", &["url"], ""),
    ("wechat_configs", &["api_secret"], "wechat_api_secret"),
];

/// Fields that contain notification URLs.
const URLS: [&str; 3] = ["api_url", "url", "webhook_url"];

const WEEKDAYS: &str = "sunday monday tuesday wednesday thursday friday saturday";
const MONTHS: &str =
    "january february march april may june july august september october november december";

/// Validates a converted receiver. Errors omit values, which may come from secrets.
pub(super) fn receiver(receiver: &Json, global: Option<&Json>) -> Result<(), ComponentError> {
    let has = |object: &Json, member: &str| {
        object.get(member).is_some() || object.get(format!("{member}_file")).is_some()
    };

    for (kind, members, common) in NEEDED {
        let is_common = global.is_some_and(|global| has(global, common));
        let mut configs = receiver[kind].as_array().into_iter().flatten();
        if !is_common && configs.any(|config| !members.iter().any(|member| has(config, member))) {
            let common = Some(common).filter(|common| !common.is_empty());
            let common = common.map(|common| format!(", or global_config {common}"));
            return Err(format!(
                "{kind} need {}{}",
                members.join(" or "),
                common.unwrap_or_default()
            )
            .into());
        }
    }

    for (kind, configs) in receiver.as_object().into_iter().flatten() {
        for config in configs.as_array().into_iter().flatten() {
            let is_invalid =
                |member: &&str| config[member].as_str().is_some_and(|text| !is_url(text));
            if let Some(member) = URLS.into_iter().find(is_invalid) {
                return Err(
                    format!("{kind}: {member} is not a valid http:// or https:// URL").into(),
                );
            }
        }
    }
    Ok(())
}

/// Templates are accepted because their output is unknown.
fn is_url(text: &str) -> bool {
    let is_http = |url: Url| matches!(url.scheme(), "http" | "https") && url.has_host();
    text.contains("{{") || Url::parse(text).is_ok_and(is_http)
}

/// Validates a matcher's label name and regular expression.
pub(super) fn matcher(name: &str, pattern: Option<&String>) -> Result<(), ComponentError> {
    if name.is_empty()
        || name.contains(|letter: char| letter.is_whitespace() || "{}!=~,\\\"'`".contains(letter))
    {
        return Err(format!("invalid label name {name:?} in matcher").into());
    }
    let compiled = pattern.map(|pattern| search(pattern)).transpose();
    compiled
        .map(drop)
        .with_context(|| format!("invalid matcher for {name}"))
}

pub(super) fn group_by(labels: &[String]) -> Result<(), ComponentError> {
    let distinct: BTreeSet<&str> = labels.iter().map(String::as_str).collect();
    if distinct.len() < labels.len() || (distinct.contains("...") && labels.len() > 1) {
        Err("groupBy must list each label once, or contain only \"...\"".into())
    } else {
        Ok(())
    }
}

/// Validates a Prometheus duration.
pub(super) fn duration(name: &str, text: &str) -> Result<(), ComponentError> {
    static DURATION: LazyLock<Option<RelabelPattern>> = LazyLock::new(|| {
        RelabelPattern::new(r"0|(\d+y)?(\d+w)?(\d+d)?(\d+h)?(\d+m)?(\d+s)?(\d+ms)?").ok()
    });
    if !DURATION.as_ref().is_some_and(|form| form.is_match(text)) {
        return Err(format!("{name} is {text:?}, expected a duration such as 30s or 1h5m").into());
    }
    if name == "groupWait" || text.contains(|digit| ('1'..='9').contains(&digit)) {
        Ok(())
    } else {
        Err(format!("{name} must be above zero").into())
    }
}

/// Validates a time-of-day range.
pub(super) fn times(start: &str, end: &str) -> Result<(), ComponentError> {
    let minute = |text: &str| {
        let (hours, minutes) = text
            .split_once(':')
            .filter(|(hours, minutes)| hours.len() == 2 && minutes.len() == 2)?;
        let minutes = minutes
            .parse::<u32>()
            .ok()
            .filter(|minutes| *minutes < 60)?;
        Some(hours.parse::<u32>().ok()? * 60 + minutes).filter(|minute| *minute <= 24 * 60)
    };
    match (minute(start), minute(end)) {
        (Some(start), Some(end)) if start < end => Ok(()),
        _ => Err(format!(
            "invalid times from {start:?} to {end:?}: expected times of day such as 09:00, with the end after the start"
        ).into()),
    }
}

/// Validates a range of days. Negative days count from the end of the month.
pub(super) fn days(start: i32, end: i32) -> Result<(), ComponentError> {
    let is_day = |day: i32| (1..=31).contains(&day.unsigned_abs());
    // Negative days count from the end of the shortest month.
    let nth = |day: i32| if day < 0 { 28 + day } else { day };
    if is_day(start) && is_day(end) && (start > 0 || end < 0) && nth(start) <= nth(end) {
        Ok(())
    } else {
        Err(format!(
            "invalid daysOfMonth from {start} to {end}: expected days of the month in ascending order"
        ).into())
    }
}

/// Validates single values and ranges such as `monday:friday`.
pub(super) fn calendar(
    weekdays: &[String],
    months: &[String],
    years: &[String],
) -> Result<(), ComponentError> {
    let nth = |names: &str, word: &str| {
        names
            .split(' ')
            .position(|name| name.eq_ignore_ascii_case(word))
    };
    let month = |word: &str| {
        let number = nth(MONTHS, word)
            .map(|at| at + 1)
            .or_else(|| word.parse().ok());
        number.filter(|number| (1..=12).contains(number))
    };
    check_ranges("weekdays", weekdays, &|word| nth(WEEKDAYS, word))?;
    check_ranges("months", months, &month)?;
    check_ranges("years", years, &|word| word.parse().ok())
}

fn check_ranges(
    member: &str,
    ranges: &[String],
    number: &dyn Fn(&str) -> Option<usize>,
) -> Result<(), ComponentError> {
    for range in ranges {
        let (first, last) = range.split_once(':').unwrap_or((range, range));
        if !matches!((number(first), number(last)), (Some(first), Some(last)) if first <= last) {
            return Err(format!(
                "{member} contains {range:?}, which is not a valid value or ascending range"
            )
            .into());
        }
    }
    Ok(())
}
