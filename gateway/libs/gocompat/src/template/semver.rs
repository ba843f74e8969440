//! Semantic versions and constraints for Sprig's `semver` and `semverCompare`.

use std::{cmp::Ordering, fmt};

use super::TemplateError;
use super::value::TemplateValue;

/// A semantic version. Missing numbers are 0.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SemanticVersion {
    numbers: [u64; 3],
    /// The pre-release part, which sorts before the release.
    before: String,
    metadata: String,
    original: String,
}

impl fmt::Display for SemanticVersion {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [major, minor, patch] = self.numbers;
        write!(formatter, "{major}.{minor}.{patch}")?;
        for (sign, part) in [('-', &self.before), ('+', &self.metadata)] {
            if !part.is_empty() {
                write!(formatter, "{sign}{part}")?;
            }
        }
        Ok(())
    }
}

impl SemanticVersion {
    /// Parses a version such as `v1.2.3-rc.1+build`. Only the major number is required.
    ///
    /// # Errors
    /// Fails if the version is invalid.
    pub(super) fn new(text: &str) -> Result<Self, TemplateError> {
        match parse_version(text) {
            Some((VersionPrecision { is_exact: true, .. }, version)) => Ok(version),
            _ => Err(format!("{text:?} is not a valid semantic version").into()),
        }
    }

    pub(super) fn field(&self, name: &str) -> Option<TemplateValue> {
        let number =
            |at: usize| TemplateValue::Long(i64::try_from(self.numbers[at]).unwrap_or(i64::MAX));
        Some(match name {
            "Major" => number(0),
            "Minor" => number(1),
            "Patch" => number(2),
            "Prerelease" => TemplateValue::Text(self.before.clone()),
            "Metadata" => TemplateValue::Text(self.metadata.clone()),
            "Original" => TemplateValue::Text(self.original.clone()),
            "String" => TemplateValue::Text(self.to_string()),
            _ => return None,
        })
    }

    fn order(&self, other: &Self) -> Ordering {
        let numbers = self.numbers.cmp(&other.numbers);
        numbers.then_with(|| match (self.before.as_str(), other.before.as_str()) {
            (one, two) if one == two => Ordering::Equal,
            ("", _) => Ordering::Greater,
            (_, "") => Ordering::Less,
            (one, two) => order_parts(one, two),
        })
    }
}

/// Compares pre-release identifiers: numbers numerically and before words, and shorter lists first.
fn order_parts(one: &str, two: &str) -> Ordering {
    let parts = |text: &str| -> Vec<(bool, u64, String)> {
        let part = |part: &str| match part.parse() {
            Ok(number) => (false, number, String::new()),
            Err(_) => (true, 0, part.to_owned()),
        };
        text.split('.').map(part).collect()
    };
    parts(one).cmp(&parts(two))
}

/// The precision of a parsed version.
struct VersionPrecision {
    /// Count of numbers before the first missing or wildcard one.
    numbers: usize,
    /// Whether the version has no `x` or `*` wildcard.
    is_exact: bool,
}

fn parse_version(text: &str) -> Option<(VersionPrecision, SemanticVersion)> {
    let plain = text.strip_prefix('v').unwrap_or(text);
    let (plain, metadata) = plain.split_once('+').unwrap_or((plain, ""));
    let (plain, before) = plain.split_once('-').unwrap_or((plain, ""));
    let is_part = |part: &str| {
        let is_letter = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
        !part.is_empty() && part.bytes().all(is_letter)
    };
    let is_good = |parts: &str| parts.is_empty() || parts.split('.').all(is_part);
    if !is_good(before) || !is_good(metadata) || text.ends_with(['-', '+']) {
        return None;
    }

    let mut numbers = [0; 3];
    let mut written = VersionPrecision {
        numbers: 0,
        is_exact: true,
    };
    for (at, part) in plain.split('.').enumerate() {
        let number = numbers.get_mut(at)?;
        if matches!(part, "x" | "X" | "*") {
            written.is_exact = false;
        } else if part.bytes().all(|byte| byte.is_ascii_digit()) {
            *number = part.parse().ok()?;
            written.numbers += usize::from(written.is_exact);
        } else {
            return None;
        }
    }

    let version = SemanticVersion {
        numbers,
        before: before.to_owned(),
        metadata: metadata.to_owned(),
        original: text.to_owned(),
    };
    Some((written, version))
}

/// Constraint operators, each listed before its prefixes.
const OPERATORS: [&str; 11] = ["!=", ">=", "=>", "<=", "=<", "~>", "=", ">", "<", "~", "^"];

/// A constraint: an operator, a version and its precision.
struct VersionConstraint {
    operator: &'static str,
    version: SemanticVersion,
    written: usize,
}

/// Whether `version` satisfies constraints such as `>=1.2, <2 || ^3.1`.
///
/// # Errors
/// Fails if a constraint is invalid.
pub(super) fn satisfies(demands: &str, version: &SemanticVersion) -> Result<bool, TemplateError> {
    let mut is_met = false;
    for all in demands.split("||") {
        let all = parse_constraints(all).ok_or_else(|| format!("improper constraint: {all:?}"))?;
        // A pre-release only matches constraints that mention a pre-release.
        let is_released =
            version.before.is_empty() || all.iter().any(|demand| !demand.version.before.is_empty());
        is_met |= is_released && all.iter().all(|demand| demand.is_met(version));
    }
    Ok(is_met)
}

/// Parses constraints that must all hold, separated by commas or spaces. `1.2 - 2` is a range.
fn parse_constraints(text: &str) -> Option<Vec<VersionConstraint>> {
    let spaced = text.replace(',', " ");
    let mut words: Vec<&str> = spaced.split_whitespace().collect();
    if words.is_empty() {
        words.push("*");
    }
    let mut demands = Vec::new();
    let mut words = words.into_iter().peekable();
    while let Some(word) = words.next() {
        let operator = OPERATORS
            .into_iter()
            .find(|operator| word.starts_with(operator));
        let rest = &word[operator.map_or(0, str::len)..];
        let version = if rest.is_empty() { words.next()? } else { rest };
        if operator.is_none() && words.next_if_eq(&"-").is_some() {
            demands.push(VersionConstraint::new(">=", version)?);
            demands.push(VersionConstraint::new("<=", words.next()?)?);
        } else {
            demands.push(VersionConstraint::new(operator.unwrap_or("="), version)?);
        }
    }
    Some(demands)
}

impl VersionConstraint {
    fn new(operator: &'static str, version: &str) -> Option<Self> {
        let (written, version) = parse_version(version)?;
        Some(Self {
            operator,
            version,
            written: written.numbers,
        })
    }

    fn is_met(&self, version: &SemanticVersion) -> bool {
        let order = version.order(&self.version);
        let written = self.written;
        // Only the numbers that the constraint specifies are compared.
        let prefix = version.numbers[..written].cmp(&self.version.numbers[..written]);
        let order_written = if written == 3 { order } else { prefix };
        let same = |numbers: usize| version.numbers[..numbers] == self.version.numbers[..numbers];
        match self.operator {
            "=" => order_written.is_eq(),
            "!=" => order_written.is_ne(),
            ">" => order_written.is_gt(),
            "<" => order.is_lt(),
            ">=" | "=>" => order.is_ge(),
            "<=" | "=<" => order_written.is_le(),
            "~" | "~>" => order.is_ge() && same(written.min(2)),
            // `^` pins the first non-zero number.
            _ => {
                let first = self.version.numbers.iter().position(|number| *number > 0);
                order.is_ge() && same(first.map_or(3, |first| first + 1).min(written))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_version_constraints() {
        for (demands, version, expected) in [
            ("1.2.3", "1.2.3", true),
            ("1.2", "1.2.9", true),
            ("=1.2", "1.3.0", false),
            ("*", "9.9.9", true),
            ("!=1.2.x", "1.2.3", false),
            (">1.2", "1.2.9", false),
            ("> 1.2", "1.3.0", true),
            ("<=2", "2.9.0", true),
            (">=1.2, <2", "1.9.0", true),
            (">=1.2 <2", "2.0.0", false),
            ("~1.2.3", "1.2.9", true),
            ("~1.2.3", "1.3.0", false),
            ("~1", "1.9.0", true),
            ("^1.2.3", "1.9.0", true),
            ("^1.2.3", "2.0.0", false),
            ("^0.2.3", "0.2.9", true),
            ("^0.2.3", "0.3.0", false),
            ("^0.0.3", "0.0.4", false),
            ("^0", "0.9.0", true),
            ("1.2 - 2", "2.5.0", true),
            ("<1 || ^3.1", "v3.2", true),
            (">=1.0.0", "2.0.0-rc.1", false),
            (">=1.0.0-0", "2.0.0-rc.1", true),
        ] {
            let version = SemanticVersion::new(version).unwrap();
            assert_eq!(
                satisfies(demands, &version),
                Ok(expected),
                "{demands} {version}"
            );
        }

        let order = |one: &str, two: &str| {
            SemanticVersion::new(one)
                .unwrap()
                .order(&SemanticVersion::new(two).unwrap())
        };
        assert!(order("1.0.0-rc.2", "1.0.0-rc.10").is_lt() && order("1.0.0", "1.0.0-rc.1").is_gt());
        for bad in ["", "a", "1.x", "1.2.3.4", "1.2-"] {
            assert!(SemanticVersion::new(bad).is_err(), "{bad}");
        }
        assert!(satisfies(">=", &SemanticVersion::new("1").unwrap()).is_err());
    }
}
