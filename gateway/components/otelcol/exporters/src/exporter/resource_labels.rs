//! The `resource_constant_labels` block of the Prometheus exporters.

use gocompat::glob::matches_wildcards;

/// Selects the resource attributes that become labels of every series. In the patterns, `*` matches
/// any characters and `?` matches one.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(crate) struct ResourceLabelsBlock {
    /// Keys to add. If only `excluded` is set, all other keys are added.
    #[attr(default)]
    included: Vec<String>,
    /// Keys to omit, even if they are included.
    #[attr(default)]
    excluded: Vec<String>,
}

impl ResourceLabelsBlock {
    pub(crate) fn selects(&self, key: &str) -> bool {
        let matches = |patterns: &[String]| {
            patterns
                .iter()
                .any(|pattern| matches_wildcards(pattern, key))
        };
        let includes_all = self.included.is_empty() && !self.excluded.is_empty();
        (includes_all || matches(&self.included)) && !matches(&self.excluded)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn included_keys_match_globs() {
        for (pattern, text, is_match) in support::testing::GLOBS {
            let block = ResourceLabelsBlock {
                included: vec![pattern.to_owned()],
                excluded: Vec::new(),
            };
            assert_eq!(block.selects(text), is_match, "{pattern} {text}");
        }
    }
}
