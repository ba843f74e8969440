//! Loads Gitleaks configuration files.

use std::{path::Path, sync::Arc};

use engine::graph::{ComponentError, ErrorContext};
use serde::Deserialize;
use toml::{Table, Value};

use super::rules::{
    AllowlistTarget, CompiledAllowlist, LazyRegex, SecretRule, SecretRules, built_in,
};

/// Maximum depth of `extend.path`, as in Gitleaks.
const EXTEND_DEPTH_MAX: usize = 2;

// Keys are case-insensitive, so they are lowercased before deserializing.

#[derive(Default, Deserialize)]
#[serde(default)]
struct GitleaksConfig {
    extend: ExtendTable,
    rules: Vec<RuleTable>,
    allowlist: Option<AllowlistTable>,
    allowlists: Vec<AllowlistTable>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ExtendTable {
    path: String,
    usedefault: bool,
    disabledrules: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct RuleTable {
    id: String,
    regex: String,
    path: String,
    secretgroup: usize,
    entropy: f64,
    keywords: Vec<String>,
    allowlist: Option<AllowlistTable>,
    allowlists: Vec<AllowlistTable>,
    required: Vec<RequiredRule>,
    skipreport: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct RequiredRule {
    id: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct AllowlistTable {
    targetrules: Vec<String>,
    condition: String,
    commits: Vec<String>,
    paths: Vec<String>,
    regextarget: String,
    regexes: Vec<String>,
    stopwords: Vec<String>,
}

/// Loads a file's rules, including those it extends.
///
/// # Errors
/// Fails if a file is unreadable or invalid.
pub(super) fn read_rules(path: &str) -> Result<SecretRules, ComponentError> {
    read_at(Path::new(path), 0)
}

fn read_at(path: &Path, depth: usize) -> Result<SecretRules, ComponentError> {
    let name = path.display();
    let text = std::fs::read_to_string(path);
    let text = text.with_context(|| format!("failed to read {name}"))?;
    // Do not quote the line: the reader of the error may not be allowed to read the file.
    let failed = |error: toml::de::Error| {
        let before = error.span().and_then(|span| text.get(..span.start));
        let line = before.map(|before| format!("line {}: ", before.matches('\n').count() + 1));
        format!("{name}: {}{}", line.unwrap_or_default(), error.message())
    };
    let table: Table = text.parse().map_err(failed)?;
    let file: GitleaksConfig = lowercase_keys(Value::Table(table))
        .try_into()
        .map_err(failed)?;
    if file.extend.usedefault && !file.extend.path.is_empty() {
        return Err(format!(
            "{name}: extend.path and extend.useDefault are mutually exclusive; set only one"
        )
        .into());
    }
    let base = match file.extend.path.as_str() {
        _ if file.extend.usedefault => built_in(),
        "" => SecretRules::default(),
        _ if depth >= EXTEND_DEPTH_MAX => {
            return Err(format!("{name}: extend.path is nested too deeply").into());
        }
        other => read_at(Path::new(other), depth + 1)?,
    };
    file.apply_to(base).context(name)
}

/// Lowercases all table keys.
fn lowercase_keys(value: Value) -> Value {
    match value {
        Value::Table(table) => {
            let members = table.into_iter();
            let members = members.map(|(name, value)| (name.to_lowercase(), lowercase_keys(value)));
            Value::Table(members.collect())
        }
        Value::Array(values) => Value::Array(values.into_iter().map(lowercase_keys).collect()),
        other => other,
    }
}

impl GitleaksConfig {
    /// Applies this file on top of `rules`. A rule with an existing ID modifies that rule.
    fn apply_to(self, mut rules: SecretRules) -> Result<SecretRules, ComponentError> {
        let disabled = self.extend.disabledrules;
        rules.rules.retain(|rule| !disabled.contains(&rule.name));
        for table in self.rules {
            let name = table.id.clone();
            let rule = table.rule().with_context(|| format!("rule {name:?}"))?;
            match rules.rules.iter_mut().find(|known| known.name == rule.name) {
                Some(known) => known.change(rule),
                None if rule.pattern.is_none() => {
                    tracing::warn!(
                        "ignoring rule {name:?}: it has no regex that applies to log lines"
                    );
                }
                None => rules.rules.push(rule),
            }
        }

        for list in self.allowlists.into_iter().chain(self.allowlist) {
            let targets = list.targetrules.clone();
            let Some(exception) = list.exception()? else {
                continue;
            };
            let exception = Arc::new(exception);
            if targets.is_empty() {
                rules.exceptions.push(exception);
                continue;
            }
            for target in targets {
                let rule = rules.rules.iter_mut().find(|rule| rule.name == target);
                let rule = rule
                    .ok_or_else(|| format!("an allowlist targets the unknown rule {target:?}"))?;
                rule.exceptions.push(exception.clone());
            }
        }
        Ok(rules)
    }
}

impl RuleTable {
    fn rule(self) -> Result<SecretRule, ComponentError> {
        if self.id.trim().is_empty() {
            return Err("the rule has no id".into());
        }

        let pattern = match self.regex.as_str() {
            "" => None,
            // Log lines have no path, so a rule with a path never matches.
            _ if !self.path.is_empty() => None,
            pattern => Some(Arc::new(LazyRegex::new(pattern)?)),
        };
        let groups = pattern.as_ref().and_then(|pattern| pattern.regex());
        let groups = groups.map_or(usize::MAX, |regex| regex.captures_len());
        if self.secretgroup >= groups {
            return Err(format!(
                "secretGroup is invalid: the rule's regex has no group {}",
                self.secretgroup
            )
            .into());
        }

        let lists = self.allowlists.into_iter().chain(self.allowlist);
        let exceptions = lists.filter_map(|list| list.exception().transpose());
        let exceptions = exceptions.map(|exception| exception.map(Arc::new));
        let keywords = self.keywords.iter().map(|word| word.to_lowercase());
        Ok(SecretRule {
            name: self.id,
            pattern,
            group: self.secretgroup,
            entropy: self.entropy,
            keywords: keywords.collect(),
            exceptions: exceptions.collect::<Result<_, _>>()?,
            needs: self.required.into_iter().map(|needed| needed.id).collect(),
            is_silent: self.skipreport,
        })
    }
}

impl SecretRule {
    /// Merges `other` into this rule.
    fn change(&mut self, other: Self) {
        if other.pattern.is_some() {
            self.pattern = other.pattern;
        }
        if other.entropy != 0.0 {
            self.entropy = other.entropy;
        }
        if other.group != 0 {
            self.group = other.group;
        }
        self.keywords.extend(other.keywords);
        self.exceptions.extend(other.exceptions);
        self.needs.extend(other.needs);
    }
}

impl AllowlistTable {
    /// Converts the allowlist. Returns `None` if it only applies to paths or commits.
    fn exception(self) -> Result<Option<CompiledAllowlist>, ComponentError> {
        let needs_all = match self.condition.to_uppercase().as_str() {
            "" | "OR" | "||" => false,
            "AND" | "&&" => true,
            other => {
                return Err(format!("invalid allowlist condition {other:?}: use AND or OR").into());
            }
        };
        let target = match self.regextarget.as_str() {
            "" | "secret" => AllowlistTarget::Secret,
            "match" => AllowlistTarget::Match,
            "line" => AllowlistTarget::Line,
            other => {
                let known = "use \"secret\", \"match\" or \"line\"";
                return Err(format!("invalid allowlist regexTarget {other:?}: {known}").into());
            }
        };

        let has_file_conditions = !self.commits.is_empty() || !self.paths.is_empty();
        let has_other = !self.regexes.is_empty() || !self.stopwords.is_empty();
        if !has_file_conditions && !has_other {
            return Err("an allowlist is empty; add a condition or remove the allowlist".into());
        }
        if !has_other || (needs_all && has_file_conditions) {
            return Ok(None);
        }

        let patterns = self.regexes.iter().map(|pattern| LazyRegex::new(pattern));
        let words = self.stopwords.iter().map(String::as_str);
        Ok(Some(CompiledAllowlist {
            target,
            patterns: patterns.collect::<Result<_, _>>()?,
            words: (!self.stopwords.is_empty()).then(|| LazyRegex::words(words)),
            needs_all,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::{super::detector::SecretDetector, *};

    fn load_rules(text: &str) -> Result<SecretRules, String> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("rules.toml");
        std::fs::write(&path, text).unwrap();
        read_rules(path.to_str().unwrap()).map_err(|error| error.to_string())
    }

    fn matching_rules(text: &str, line: &str) -> Vec<String> {
        let detector = SecretDetector::new(load_rules(text).unwrap()).unwrap();
        let (findings, _) = detector.find(line, None);
        findings.into_iter().map(|finding| finding.rule).collect()
    }

    const OWN: &str = r"
        [[rules]]
        id = 'own'
        regex = '''secret_tok_[0-9a-zA-Z]{8}'''
        keywords = ['Secret_Tok_']
    ";

    #[test]
    fn file_replaces_or_extends_built_in_rules() {
        let line = format!("secret_tok_a1b2c3d4 AKIA{}", "Z7QWERTY2B3C4D5F");
        assert_eq!(matching_rules(OWN, &line), ["own"]);
        let more = format!("[extend]\nuseDefault = true\n{OWN}");
        assert_eq!(matching_rules(&more, &line), ["aws-access-token", "own"]);
        let less =
            format!("[extend]\nuseDefault = true\ndisabledRules = ['aws-access-token']\n{OWN}");
        assert_eq!(matching_rules(&less, &line), ["own"]);
    }

    #[test]
    fn allowlists_suppress_findings() {
        let line = "id=secret_tok_a1b2c3d4 x";
        for list in [
            "[[rules.allowlists]]\nregexTarget = 'match'\nregexes = ['d4$']",
            "[[rules.allowlists]]\nregexTarget = 'line'\nregexes = ['^id=']",
            "[[rules.allowlists]]\nstopwords = ['A1B2']",
            "[allowlist]\nregexes = ['tok']",
            "[[allowlists]]\ntargetRules = ['own']\ncondition = 'and'\nregexes = ['tok']\nstopwords = ['c3']",
        ] {
            assert!(
                matching_rules(&format!("{OWN}\n{list}"), line).is_empty(),
                "{list}"
            );
        }
        let other = "[[rules.allowlists]]\ncondition = 'AND'\nregexes = ['tok']\npaths = ['a']";
        assert_eq!(matching_rules(&format!("{OWN}\n{other}"), line), ["own"]);
    }

    #[test]
    fn rejects_invalid_files() {
        for (text, part) in [
            ("rules = 1", "rules"),
            ("[[rules]]\nregex = 'a'", "no id"),
            ("[[rules]]\nid = 'a'\nregex = '('", "\"(\""),
            (
                "[[rules]]\nid = 'a'\nregex = '(a)'\nsecretGroup = 2",
                "no group 2",
            ),
            (
                "[[allowlists]]\ntargetRules = ['a']\nregexes = ['a']",
                "unknown rule",
            ),
            ("[allowlist]\ndescription = 'a'", "empty"),
            ("[extend]\npath = '/nonexistent'", "/nonexistent"),
            ("a = 1\nroot:CANARY", "line 2"),
        ] {
            let error = load_rules(text).unwrap_err();
            assert!(error.contains(part), "{text}: {error}");
            assert!(!error.contains("CANARY"), "{error}");
        }
    }
}
