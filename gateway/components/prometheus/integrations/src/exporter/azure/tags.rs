//! Selects the tags that become labels.

use serde_json::Value;
use support::ArgumentError;

/// The owners of tags, in the order of inheritance.
const SOURCES: [&str; 3] = ["resource", "resourcegroup", "subscription"];

/// The index of the resource group in `SOURCES`.
const GROUP: usize = 1;

/// An element of `included_resource_tags`.
#[derive(Debug)]
pub(super) struct TagSelector {
    tag: String,
    pub(super) label: String,
    /// The indexes in `SOURCES` to search.
    sources: Vec<usize>,
    convert_case: fn(&str) -> String,
}

impl TagSelector {
    pub(super) fn parse(text: &str) -> Result<Self, ArgumentError> {
        let invalid = |option: &str| {
            let why = format!(
                "has the invalid option {option:?}: expected name=NAME, inherit, toLower, toUpper, \
                 or source= with one of {SOURCES:?}"
            );
            ArgumentError::new("included_resource_tags", why)
        };

        let (tag, options) = text.split_once('?').unwrap_or((text, ""));
        let mut name = tag;
        let mut sources = vec![0];
        let mut convert_case: fn(&str) -> String = str::to_owned;
        for option in options.split_terminator('&') {
            let (key, value) = option.split_once('=').unwrap_or((option, ""));
            match key.to_ascii_lowercase().as_str() {
                "name" => name = value,
                "inherit" => sources.extend(GROUP..SOURCES.len()),
                "tolower" => convert_case = str::to_lowercase,
                "toupper" => convert_case = str::to_uppercase,
                "source" => {
                    let index = SOURCES
                        .iter()
                        .position(|source| source.eq_ignore_ascii_case(value));
                    sources[0] = index.ok_or_else(|| invalid(option))?;
                }
                _ => return Err(invalid(option)),
            }
        }

        let name = name
            .to_lowercase()
            .replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        Ok(Self {
            tag: tag.to_owned(),
            label: format!("tag_{name}"),
            sources,
            convert_case,
        })
    }

    pub(super) fn reads_groups(&self) -> bool {
        self.sources.contains(&GROUP)
    }

    /// Finds the value in a resource, its group and its subscription.
    pub(super) fn value(&self, owners: [&Value; 3]) -> String {
        let values = self
            .sources
            .iter()
            .filter_map(|&source| owners[source]["tags"][&self.tag].as_str());
        let value = values.map(str::trim).find(|value| !value.is_empty());
        (self.convert_case)(value.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn options_select_the_source_name_and_case() {
        let owners = [" ", "Group", "Sub"].map(|value| json!({"tags": {"Cost-Unit": value}}));
        for (options, expected) in [
            ("", "tag_cost_unit="),
            ("?inherit&toLower", "tag_cost_unit=group"),
            ("?source=subscription&name=Team", "tag_team=Sub"),
        ] {
            let selector = TagSelector::parse(&format!("Cost-Unit{options}")).unwrap();
            let value = selector.value(owners.each_ref());
            assert_eq!(format!("{}={value}", selector.label), expected);
        }
    }
}
