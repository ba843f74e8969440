//! Works out during the conversion which tags an input produces, and which plugins match them.

use super::{
    LabelledPlugin, metrics,
    settings::{is_on, plugin_name, tag_regex},
};
use crate::fluentd::{directive::Directive, patterns::compile_regex, strings::is_dynamic};

/// The tags of an input's data.
pub(super) enum InputTags {
    Exactly(String),
    /// The rest is set at run time.
    StartingWith(String),
}

impl InputTags {
    pub(super) fn of_logs(input: &LabelledPlugin<'_>) -> Self {
        let settings = input.settings;
        let is_sent_by_client = match plugin_name(settings).as_str() {
            "http" => true,
            "forward" => settings.text("tag").is_none(),
            _ => false,
        };
        if is_sent_by_client {
            return Self::StartingWith(String::new());
        }

        let tag = input_tag(input, "logs");
        match tag.split_once(['*', '<', '\0']) {
            _ if settings.text("tag_prefix").is_some() => Self::StartingWith(String::new()),
            None => Self::Exactly(tag),
            // `tail` rewrites these characters when it expands the tag.
            Some((start, _))
                if start.contains(['/', ':']) || start.contains("..") || start.starts_with('.') =>
            {
                Self::StartingWith(String::new())
            }
            Some((start, _)) => Self::StartingWith(start.to_owned()),
        }
    }

    /// Whether a filter or output can match any of the tags.
    pub(super) fn may_match(&self, plugin: &Directive) -> bool {
        let Some(regex) = tag_regex(plugin) else {
            return false;
        };
        match self {
            Self::Exactly(tag) => compile_regex(&regex).is_some_and(|regex| regex.is_match(tag)),
            Self::StartingWith(_) if plugin.text("match_regex").is_some() => true,
            Self::StartingWith(start) => {
                let pattern = plugin.constant("match").unwrap_or_default();
                let is_shorter = |(fixed, _): (&str, &str)| start.starts_with(fixed);
                pattern.starts_with(start.as_str())
                    || pattern.split_once('*').is_some_and(is_shorter)
            }
        }
    }
}

pub(super) fn of_log_inputs(inputs: &[LabelledPlugin<'_>]) -> Vec<InputTags> {
    inputs
        .iter()
        .filter(|input| !metrics::is_input(input.settings))
        .map(InputTags::of_logs)
        .collect()
}

/// The tag of an input's metrics or traces.
pub(super) fn of_signal(input: &LabelledPlugin<'_>, signal: &str) -> InputTags {
    let tag = input_tag(input, signal);
    InputTags::Exactly(if is_dynamic(&tag) {
        input.settings.required("tag").to_owned()
    } else {
        tag
    })
}

/// The configured or default tag of an input. That of `opentelemetry` depends on the signal.
pub(super) fn input_tag(input: &LabelledPlugin<'_>, signal: &str) -> String {
    let name = plugin_name(input.settings);
    let uses_uri = name == "opentelemetry" && is_on(input.settings, "tag_from_uri", true);
    match input.settings.text("tag") {
        Some(tag) => tag.to_owned(),
        None if uses_uri => format!("v1_{signal}"),
        None => format!("{name}.{}", input.index),
    }
}
