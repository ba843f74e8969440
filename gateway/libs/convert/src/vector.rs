//! Vector. Its parts name those in front of them; here each says who comes next.
//!
//! An event of Vector has fields, and a line of Loki has labels. So fields that somebody behind reads become labels
//! on the way, called like their paths, and each sink keeps those that it names.

mod remap;
mod sinks;
mod sources;
mod transforms;
mod vrl;

use std::collections::BTreeSet;

use crate::{
    Exists,
    body::{Block, Body, label},
    pipes::{Form, Pipes, Taker},
    report::Level,
    scalar::Variables,
    table::{Converter, Field, elsewhere, ignored, refused},
    yaml::{Entry, Node},
};

const FILE: &[Field] = &[
    elsewhere("sources"),
    elsewhere("transforms"),
    elsewhere("sinks"),
    ignored("data_dir", "set the flag `--storage.path`"),
    ignored("api", "see `--server.http.listen-addr`"),
    ignored("acknowledgements", ON_DISK),
    ignored("healthchecks", "a backend that is away is no error here"),
    ignored("log_schema", "lines have no fields here"),
    ignored("schema", "lines have no fields here"),
    ignored("timezone", "set `location` in a `stage.timestamp`"),
    ignored("expire_metrics", "metrics of all components stay"),
    ignored("expire_metrics_secs", "metrics of all components stay"),
    refused(
        "enrichment_tables",
        "look values up in a `loki.enrich` or a `prometheus.enrich`",
    ),
    refused(
        "secret",
        "read secrets with a `remote.vault` or a `local.file`",
    ),
    refused("tests", "they are for Vector alone"),
    refused("include", "convert these files, too"),
];

const ON_DISK: &str = "what was taken is on the disk here until the backend has it";

/// A source or a transform, and which of its outputs.
#[derive(Clone, Copy)]
struct Origin<'a> {
    entry: &'a Entry,
    output: &'a str,
}

struct Vector<'a> {
    sources: &'a [Entry],
    transforms: &'a [Entry],
    sinks: &'a [Entry],
    /// Fields that are read somewhere, by their paths.
    read: BTreeSet<String>,
    pipes: Pipes,
}

/// Converts a file.
pub(crate) fn convert(root: &Node, exists: Exists) -> (Converter, Body) {
    let mut converter = Converter::new(Variables::Vector, exists);
    converter.convert(FILE, root);
    let part = |key| root.get(key).map(Node::entries).unwrap_or_default();
    let mut vector = Vector {
        sources: part("sources"),
        transforms: part("transforms"),
        sinks: part("sinks"),
        read: BTreeSet::new(),
        pipes: Pipes::default(),
    };
    vector.check(&mut converter);
    vector.look();
    for source in vector.sources {
        sources::convert(&mut vector, &mut converter, source);
    }
    for transform in vector.transforms {
        transforms::convert(&mut vector, &mut converter, transform);
    }
    for sink in vector.sinks {
        sinks::convert(&mut vector, &mut converter, sink);
    }
    let mut body = Body::default();
    vector.pipes.append_to(&mut body);
    (converter, body)
}

/// The parts of a template such as `app-{{ kubernetes.pod_name }}`: texts, and fields by their paths.
fn template(text: &str) -> Vec<(bool, String)> {
    let mut parts = Vec::new();
    let mut rest = text;
    while let Some((before, behind)) = rest.split_once("{{") {
        let Some((field, after)) = behind.split_once("}}") else {
            break;
        };
        if !before.is_empty() {
            parts.push((false, before.to_owned()));
        }
        let path = field.trim().trim_start_matches('.').replace('"', "");
        parts.push((true, path));
        rest = after;
    }
    if !rest.is_empty() {
        parts.push((false, rest.to_owned()));
    }
    parts
}

/// The fields of a template.
fn fields(text: &str) -> impl Iterator<Item = String> {
    let parts = template(text).into_iter();
    parts.filter_map(|(is_field, path)| is_field.then_some(path))
}

// === impl Vector ===

impl<'a> Vector<'a> {
    /// Names inputs that there are not.
    fn check(&self, converter: &mut Converter) {
        for entry in self.transforms.iter().chain(self.sinks) {
            let inputs = entry.value.get("inputs");
            for input in inputs.map(Node::elements).unwrap_or_default() {
                let text = input.text().unwrap_or_default();
                if self.origins(text).is_empty() {
                    let message =
                        format!("`{}` names an input that is not in this file", entry.key);
                    converter.report.add(Level::Critical, input.line, message);
                }
            }
        }
    }

    /// Finds out which fields are read.
    fn look(&mut self) {
        let mut read = BTreeSet::new();
        for sink in self.sinks {
            for key in ["labels", "structured_metadata"] {
                let templates = sink.value.get(key).map(Node::entries).unwrap_or_default();
                for entry in templates {
                    read.extend(fields(entry.value.text().unwrap_or_default()));
                }
            }
            read.extend(fields(sink.value.text_of("tenant_id")));
        }
        for transform in self.transforms {
            transforms::reads(&transform.value, &mut |path| {
                read.insert(path.to_owned());
            });
        }
        // The line is a thing of its own.
        read.remove("message");
        read.remove("");
        self.read = read;
    }

    /// Whose data an input is: a name, a name with an output, or a pattern.
    fn origins(&self, input: &'a str) -> Vec<Origin<'a>> {
        let all = || self.sources.iter().chain(self.transforms);
        if let Some((prefix, suffix)) = input.split_once('*') {
            let fits = |entry: &&Entry| {
                entry.key.len() + 1 >= input.len()
                    && entry.key.starts_with(prefix)
                    && entry.key.ends_with(suffix)
            };
            let whole = |entry| Origin { entry, output: "" };
            return all().filter(fits).map(whole).collect();
        }
        let (name, output) = match all().any(|entry| entry.key == input) {
            true => (input, ""),
            false => input.rsplit_once('.').unwrap_or((input, "")),
        };
        let found = all().find(|entry| entry.key == name);
        found
            .map(|entry| Origin { entry, output })
            .into_iter()
            .collect()
    }

    /// What comes to a transform, as the source at the head of its first inputs hands it on.
    fn input_form(&self, mut entry: &'a Entry) -> Form {
        // A file may have circles.
        for _ in 0..=self.transforms.len() {
            let inputs = entry.value.get("inputs").map(Node::elements);
            let first = inputs.and_then(|inputs| inputs.first()?.text());
            let origins = first.map(|input| self.origins(input)).unwrap_or_default();
            let Some(origin) = origins.first() else {
                break;
            };
            match (
                sources::form(origin.entry.value.text_of("type")),
                origin.output,
            ) {
                (Some(Form::Signal(_)), "metrics") => return Form::Signal("metrics"),
                (Some(Form::Signal(_)), "traces") => return Form::Signal("traces"),
                (Some(form), _) => return form,
                (None, _) => entry = origin.entry,
            }
        }
        Form::Lines
    }

    /// The type of the sources whose events come to a part, if they have one.
    fn kind_of_sources(&self, part: &'a Entry) -> Option<&'a str> {
        let (mut parts, mut kinds) = (vec![part], BTreeSet::new());
        let mut next = 0;
        while let Some(part) = parts.get(next).copied() {
            next += 1;
            let inputs = part.value.get("inputs").map(Node::elements);
            let inputs = inputs.unwrap_or_default().iter().filter_map(Node::text);
            for origin in inputs.flat_map(|input| self.origins(input)) {
                let entry = origin.entry;
                if self.sources.iter().any(|source| source.key == entry.key) {
                    kinds.insert(entry.value.text_of("type"));
                } else if parts.iter().all(|part| part.key != entry.key) {
                    parts.push(entry);
                }
            }
        }
        kinds.pop_first().filter(|_| kinds.is_empty())
    }

    /// What labels that a sink makes of all labels of a pod begin with.
    fn pod_labels(&self) -> impl Iterator<Item = &'a str> {
        let labels = self
            .sinks
            .iter()
            .filter_map(|sink| sink.value.get("labels"));
        labels.flat_map(Node::entries).filter_map(|entry| {
            let is_all = template(entry.value.text().unwrap_or_default())
                == [(true, sinks::POD_LABELS.to_owned())];
            entry.key.strip_suffix('*').filter(|_| is_all)
        })
    }

    /// Whether a sink takes nothing but Vector's metrics about itself.
    fn shows_itself(&self, sink: &'a Entry) -> bool {
        let inputs = sink.value.get("inputs").map(Node::elements);
        let inputs = inputs.unwrap_or_default().iter().filter_map(Node::text);
        let mut origins = inputs.flat_map(|input| self.origins(input));
        origins.all(|origin| origin.entry.value.text_of("type") == "internal_metrics")
    }

    /// Who takes an output of a part. Transforms that do nothing here are passed by.
    fn takers(&self, name: &str, output: &str, form: Form) -> Vec<Taker> {
        let mut found = Vec::new();
        let mut passed = vec![(name, output)];
        let mut next = 0;
        while let Some((name, output)) = passed.get(next).copied() {
            next += 1;
            let takes = |&entry: &&'a Entry| self.takes(entry, name, output);
            for transform in self.transforms.iter().filter(takes) {
                match transforms::takers(transform, form) {
                    Some(takers) => found.extend(takers),
                    None if passed.iter().any(|(name, _)| *name == transform.key) => {}
                    None => passed.push((&transform.key, "")),
                }
            }
            let sinks = self.sinks.iter().filter(takes);
            found.extend(sinks.filter_map(|sink| sinks::taker(sink, form)));
        }
        found
    }

    /// Whether a transform or a sink has an output among its inputs.
    fn takes(&self, entry: &'a Entry, name: &str, output: &str) -> bool {
        let inputs = entry.value.get("inputs").map(Node::elements);
        inputs.unwrap_or_default().iter().any(|input| {
            let origins = self.origins(input.text().unwrap_or_default());
            origins.iter().any(|origin| {
                let whole = origin.output.is_empty() || output.is_empty();
                origin.entry.key == name && (whole || origin.output == output)
            })
        })
    }

    /// Expressions for those who take an output.
    fn receivers(&mut self, name: &str, output: &str, form: Form) -> Vec<String> {
        let takers = self.takers(name, output, form);
        self.pipes.reach(form, &takers)
    }
}

fn block(component: &str, name: &str, body: Body) -> Block {
    Block::new(component, &label(name), body)
}
