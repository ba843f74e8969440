//! Converts the placeholders in an output's paths and names, which depend on its `<buffer>` section.

use super::{
    directive::Directive,
    statements::{RecordField, StatementGroup, TAG, concat_strings, tag_part},
    strings::ottl_literal,
    time,
};
use crate::body::quote;

const DAY: u64 = 86_400;

/// The chunk keys of an output.
pub(super) struct ChunkKeys<'a> {
    output: &'a Directive,
    keys: Vec<&'a str>,
    /// `timekey`, in seconds.
    period: u64,
    zone: &'a str,
}

impl<'a> ChunkKeys<'a> {
    /// `default` is the plugin's own chunk key.
    pub(super) fn from_output(output: &'a Directive, default: &'a str) -> Self {
        let mut chunk = Self {
            output,
            keys: vec![default],
            period: DAY,
            zone: "",
        };

        if let Some(buffer) = output.section("buffer") {
            if !buffer.argument.is_empty() {
                chunk.keys = buffer
                    .argument
                    .split(',')
                    .map(|it| it.trim_matches([' ', '"']))
                    .collect();
            }

            if chunk.has("time") {
                chunk.period = buffer.seconds("timekey").map_or(DAY, |it| it as u64);
                chunk.zone = if buffer.flag("timekey_use_utc", false) {
                    "UTC"
                } else {
                    buffer.constant("timekey_zone").unwrap_or_default()
                };
            }
        } else if default == "time" {
            chunk.zone = output.constant("timezone").unwrap_or_default();
            if let Some(format) = output.constant("time_slice_format") {
                let unit = [("%S", 1), ("%M", 60), ("%H", 3600)]
                    .into_iter()
                    .find(|it| format.contains(it.0));
                chunk.period = unit.map_or(DAY, |it| it.1);
                chunk.zone = time::section_zone(output);
            }
        }

        chunk
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.keys.contains(&key)
    }

    /// The format of the time in file names, which is empty if time is not a chunk key.
    pub(super) fn time_slice(&self) -> &'a str {
        match (self.output.constant("time_slice_format"), self.period) {
            _ if !self.has("time") => "",
            (Some(format), _) => format,
            (None, 0..60) => "%Y%m%d%H%M%S",
            (None, 60..3600) => "%Y%m%d%H%M",
            (None, 3600..DAY) => "%Y%m%d%H",
            (None, _) => "%Y%m%d",
        }
    }

    /// Returns the expression for `template`, which comes from the parameter `key`.
    pub(super) fn expand(
        &self,
        key: &str,
        mut template: &str,
        group: &mut StatementGroup,
    ) -> String {
        let mut parts = Vec::new();
        while let Some((before, after)) = template.split_once("${")
            && let Some((name, after)) = after.split_once('}')
        {
            parts.push(self.with_time(key, before));
            let part = name
                .strip_prefix("tag[")
                .and_then(|it| tag_part(TAG, it.strip_suffix(']')?));
            match part {
                Some(part) if self.has("tag") => parts.push(group.stringify(&part)),
                _ if name == "time" || !self.has(name) => self.output.reject(key, "a placeholder must be the tag, a part of it or a field, and be listed in `<buffer KEYS>`"),
                _ if name == "tag" => parts.push(TAG.to_owned()),
                _ => parts.push(group.stringify(&RecordField::new(self.output, key, name).path())),
            }
            template = after;
        }
        parts.push(self.with_time(key, template));
        concat_strings(parts)
    }

    /// `%{...}` is left for the exporter.
    fn with_time(&self, key: &str, text: &str) -> String {
        if !text.replace("%{", "").contains('%') {
            return ottl_literal(text);
        }
        if !self.has("time") {
            self.output
                .reject(key, "a time placeholder requires `<buffer time>`");
        }
        let format = time::output_format(self.output, key, &text.replace("%{", "%%{"));
        format!(
            "RubyTime(time, {format}, {}, {})",
            quote(self.zone),
            self.period
        )
    }
}
