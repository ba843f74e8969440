//! Encoded metrics, grouped by family. The client library can only write a registry as text, so
//! aliases are derived from that text.

use std::fmt::{self, Write};

use indexmap::IndexMap;

/// Metric families by name. A counter's name has no `_total`.
#[derive(Default)]
pub(super) struct EncodedFamilies(pub(super) IndexMap<String, EncodedFamily>);

pub(super) struct EncodedFamily {
    pub(super) help: String,
    /// The OpenMetrics type.
    pub(super) kind: String,
    /// One line for each sample.
    pub(super) lines: String,
}

/// A sample whose label values are still escaped.
pub(super) struct EncodedSample<'a> {
    pub(super) name: &'a str,
    pub(super) labels: Vec<(&'a str, &'a str)>,
    pub(super) value: &'a str,
}

impl EncodedFamilies {
    /// Reads the OpenMetrics text of several registries, and merges repeated families.
    pub(super) fn parse(text: &str) -> Self {
        let mut families = Self::default();
        let mut current: Option<&mut EncodedFamily> = None;
        for line in text.lines() {
            if let Some(rest) = line.strip_prefix("# HELP ") {
                let (name, help) = rest.split_once(' ').unwrap_or((rest, ""));
                current = Some(families.declare(name, help, ""));
            } else if let Some(family) = &mut current {
                if !line.starts_with('#') {
                    family.lines.extend([line, "\n"]);
                } else if line.starts_with("# TYPE ") && family.kind.is_empty() {
                    family.kind.extend(line.rsplit(' ').next());
                }
            }
        }
        families
    }

    /// Returns a family. The first help text and type take precedence.
    pub(super) fn declare(&mut self, name: &str, help: &str, kind: &str) -> &mut EncodedFamily {
        self.0
            .entry(name.to_owned())
            .or_insert_with(|| EncodedFamily {
                help: help.to_owned(),
                kind: kind.to_owned(),
                lines: String::new(),
            })
    }

    pub(super) fn samples<'a>(
        &'a self,
        name: &str,
    ) -> impl Iterator<Item = EncodedSample<'a>> + use<'a> {
        let lines = self.0.get(name).map_or("", |family| family.lines.as_str());
        lines.lines().filter_map(EncodedSample::parse)
    }

    /// Writes the OpenMetrics text. Series with upstream's names get Alloy's component labels.
    pub(super) fn into_text(self) -> Result<String, fmt::Error> {
        let mut text = String::new();
        for (name, EncodedFamily { help, kind, lines }) in self.0 {
            writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}")?;
            if name.split('_').next() == Some("corten") {
                text.push_str(&lines);
            } else {
                for line in lines.lines() {
                    write_with_component_path(line, &mut text);
                }
            }
        }
        text.push_str("# EOF\n");
        Ok(text)
    }
}

/// Splits a component ID into the path of its module and its ID within that module.
pub(super) fn split_component_id(id: &str) -> (&str, &str) {
    id.rsplit_once('/').unwrap_or(("", id))
}

fn write_with_component_path(line: &str, text: &mut String) {
    let found = EncodedSample::parse(line).and_then(|sample| {
        let index = sample
            .labels
            .iter()
            .position(|(name, _)| *name == "component_id")?;
        Some((sample, index))
    });
    let Some((mut sample, index)) = found else {
        text.extend([line, "\n"]);
        return;
    };
    let (module, local_id) = split_component_id(sample.labels[index].1);
    let path = format!("/{module}");
    sample.labels[index].1 = local_id;
    sample
        .labels
        .insert(index + 1, ("component_path", path.as_str()));
    sample.write(text);
}

impl<'a> EncodedSample<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let (name, mut rest) = line.split_at(line.find(['{', ' '])?);
        let mut labels = Vec::new();
        while let Some((label, quoted)) = rest
            .strip_prefix(['{', ','])
            .and_then(|pair| pair.split_once("=\""))
        {
            let mut is_escaped = false;
            let end = quoted.bytes().position(|byte| {
                let is_end = byte == b'"' && !is_escaped;
                is_escaped = byte == b'\\' && !is_escaped;
                is_end
            })?;
            labels.push((label, &quoted[..end]));
            rest = &quoted[end + 1..];
        }
        let (_, value) = rest.split_once(' ')?;
        Some(Self {
            name,
            labels,
            value,
        })
    }

    pub(super) fn label(&self, name: &str) -> Option<&'a str> {
        let found = self.labels.iter().find(|(label, _)| *label == name);
        found.map(|(_, value)| *value)
    }

    pub(super) fn write(&self, text: &mut String) {
        text.push_str(self.name);
        for (index, &(name, value)) in self.labels.iter().enumerate() {
            text.extend([if index == 0 { "{" } else { "," }, name, "=\"", value, "\""]);
        }
        let separator = if self.labels.is_empty() { " " } else { "} " };
        text.extend([separator, self.value, "\n"]);
    }
}
