//! Reads a classic or YAML file, and the files that it refers to, into one list of sections.

use std::{collections::HashMap, env};

use crate::{
    body::quote,
    fluentd::{directive::Directive, includes::IncludedFiles, strings::is_dynamic},
    report::DiagnosticLevel,
    yaml::{SyntaxError, YamlNode},
};

const INCLUDE_DEPTH_MAX: usize = 16;

/// Limits variables that expand to several copies of each other.
const VALUE_BYTES_MAX: usize = 1 << 20;

struct SectionReader<'a, 'b> {
    files: &'a mut IncludedFiles<'b>,
    variables: HashMap<String, String>,
    /// The current values of the expressions that read the environment.
    environment: HashMap<String, String>,
    root: Directive,
    depth: usize,
}

pub(super) fn read(text: &str, files: &mut IncludedFiles<'_>) -> Result<Directive, SyntaxError> {
    let mut reader = SectionReader {
        files,
        variables: HashMap::new(),
        environment: HashMap::new(),
        root: Directive::new("", String::new(), 1),
        depth: 0,
    };
    reader.read_file(1, text)?;

    let mut parser_files = Vec::new();
    for service in reader.root.sections(&["service"]) {
        parser_files.extend(
            service
                .rules(&["parsers_file"])
                .into_iter()
                .map(|(_, path)| (service.line, path.to_owned())),
        );
    }
    for (line, path) in parser_files {
        match reader.files.open(line, &path) {
            Ok(files) => {
                for (first_line, text) in files {
                    reader.read_file(first_line, &text)?;
                }
            }
            // Many configurations name the file of Fluent Bit's image, and use none of its parsers.
            Err(error) => reader.root.report_line(
                DiagnosticLevel::Warning,
                line,
                format!("cannot read `parsers_file`: {error}"),
            ),
        }
    }

    // Fluent Bit connects a single input to a single output without `match`.
    let is_one_to_one = ["input", "output"]
        .iter()
        .all(|kind| reader.root.sections(&[*kind]).len() == 1);
    for output in reader
        .root
        .children
        .iter_mut()
        .filter(|section| section.name == "output")
    {
        if is_one_to_one && output.rules(&["match", "match_regex"]).is_empty() {
            output.push_parameter("match".to_owned(), "*".to_owned(), output.line);
        }
    }
    Ok(reader.root)
}

/// The classic format starts with a section or a command.
fn is_classic_format(text: &str) -> bool {
    let mut lines = text.lines().map(str::trim);
    let first = lines.find(|line| !line.is_empty() && !line.starts_with('#'));
    first.is_some_and(|line| line.starts_with(['[', '@']))
}

impl SectionReader<'_, '_> {
    fn read_file(&mut self, first_line: usize, text: &str) -> Result<(), SyntaxError> {
        let text = text.trim_start_matches('\u{feff}');
        if is_classic_format(text) {
            self.read_classic(first_line, text)
        } else {
            self.read_yaml(&crate::yaml::read(&("\n".repeat(first_line - 1) + text))?)
        }
    }

    fn include(&mut self, line: usize, glob: &str) -> Result<(), SyntaxError> {
        if self.depth == INCLUDE_DEPTH_MAX {
            return Err(SyntaxError::new(
                line,
                "includes are nested too deeply; check that no file includes itself",
            ));
        }

        self.depth += 1;
        match self.files.open(line, glob) {
            Ok(files) => {
                for (first_line, text) in files {
                    self.read_file(first_line, &text)?;
                }
            }
            Err(error) => self.root.report_line(
                DiagnosticLevel::Error,
                line,
                format!("cannot read the included file: {error}"),
            ),
        }
        self.depth -= 1;
        Ok(())
    }

    fn read_classic(&mut self, first_line: usize, text: &str) -> Result<(), SyntaxError> {
        for (line, content) in (first_line..).zip(text.lines().map(str::trim)) {
            if content.is_empty() || content.starts_with('#') {
                continue;
            }

            let (key, value) = content
                .split_once(char::is_whitespace)
                .unwrap_or((content, ""));
            let value = value.trim();
            if let Some((name, _)) = content
                .strip_prefix('[')
                .and_then(|rest| rest.split_once(']'))
            {
                self.start_section(line, name.trim());
            } else if key.eq_ignore_ascii_case("@include") {
                self.include(line, value)?;
            } else if key.eq_ignore_ascii_case("@set") {
                let (name, value) = value
                    .split_once('=')
                    .ok_or_else(|| SyntaxError::new(line, "expected `@SET NAME=VALUE`"))?;
                let value = self.expand(line, value.trim())?;
                self.variables.insert(name.trim().to_owned(), value);
            } else {
                self.add_setting(line, key, value)?;
            }
        }
        Ok(())
    }

    fn read_yaml(&mut self, document: &YamlNode) -> Result<(), SyntaxError> {
        for variable in document
            .get("env")
            .map(YamlNode::entries)
            .unwrap_or_default()
        {
            let value = self.expand(variable.line, variable.value.text().unwrap_or_default())?;
            self.variables.insert(variable.key.clone(), value);
        }

        for entry in document.entries() {
            for element in entry.value.elements() {
                match entry.key.to_lowercase().as_str() {
                    "env" => {}
                    "pipeline" => self.read_yaml(element)?,
                    "includes" => self.include(element.line, element.text().unwrap_or_default())?,
                    kind => self.read_yaml_section(kind.trim_end_matches('s'), element)?,
                }
            }
        }
        Ok(())
    }

    fn read_yaml_section(&mut self, kind: &str, section: &YamlNode) -> Result<(), SyntaxError> {
        self.start_section(section.line, kind);
        for setting in section.entries() {
            for value in setting.value.elements() {
                match value.text() {
                    Some(text) => self.add_setting(value.line, &setting.key, text)?,
                    None if setting.key == "rules" => {
                        let words = ["state", "regex", "next_state"].map(|key| format!("\"{}\"", value.text_of(key)));
                        self.add_setting(value.line, "rule", &words.join(" "))?;
                    }
                    None if value.children().next().is_none() => {}
                    None => self.root.report_line(DiagnosticLevel::Error, setting.line, format!("`{}` is not converted: nested settings are not supported; rewrite processors as filters", setting.key)),
                }
            }
        }
        Ok(())
    }

    fn start_section(&mut self, line: usize, kind: &str) {
        self.root
            .children
            .push(Directive::new(&kind.to_lowercase(), String::new(), line));
    }

    fn add_setting(&mut self, line: usize, key: &str, source: &str) -> Result<(), SyntaxError> {
        let key = key.to_lowercase();
        let mut value = self.expand(line, source)?;
        // An alias names queues and offsets, which must not change with the environment.
        if key == "alias" && is_dynamic(&value) {
            source.clone_into(&mut value);
        }
        let resolved = is_dynamic(&value).then(|| self.resolve(&value));
        let section = self
            .root
            .children
            .last_mut()
            .ok_or_else(|| SyntaxError::new(line, "expected a section such as `[INPUT]`"))?;
        section.push_resolved(key, value, resolved, line);
        Ok(())
    }

    /// Replaces the expressions in an expanded value, which are its parts at odd positions.
    fn resolve(&self, value: &str) -> String {
        let parts = value.split('\0').enumerate();
        parts
            .map(|(index, part)| match self.environment.get(part) {
                Some(current) if index % 2 == 1 => current.as_str(),
                _ => part,
            })
            .collect()
    }

    /// Substitutes the file's own variables. Those of the environment are read at each load.
    fn expand(&mut self, line: usize, mut rest: &str) -> Result<String, SyntaxError> {
        if rest.contains('\0') {
            return Err(SyntaxError::new(line, "the value contains a NUL character"));
        }

        let mut expanded = String::new();
        while let Some((before, reference)) = rest.split_once("${")
            && let Some((name, after)) = reference.split_once('}')
        {
            expanded += before;
            let (name, default) = name.split_once(':').unwrap_or((name, ""));
            let default = default.strip_prefix(['-', '=']).unwrap_or(default);
            let unquote = |mark: char| default.strip_prefix(mark)?.strip_suffix(mark);
            let default = unquote('"').or(unquote('\'')).unwrap_or(default);
            if name.contains(['$', '%']) || default.contains("${") {
                return Err(SyntaxError::new(
                    line,
                    "only `${NAME}` and `${NAME:-default}` are converted, without nested variables",
                ));
            }

            expanded += &match self.variables.get(name) {
                Some(value) if value.is_empty() => default.to_owned(),
                Some(value) => value.clone(),
                None => self.read_environment(name, default),
            };
            if expanded.len() > VALUE_BYTES_MAX {
                return Err(SyntaxError::new(line, "the value is longer than 1 MiB"));
            }
            rest = after;
        }
        Ok(expanded + rest)
    }

    /// Returns the expression for an environment variable, between NUL characters.
    fn read_environment(&mut self, name: &str, default: &str) -> String {
        let variable = format!("sys.env({})", quote(name));
        let expression = match default {
            "" if name == "HOSTNAME" => format!("coalesce({variable},constants.hostname)"),
            "" => variable,
            _ => {
                // Values are split at these characters, which must not happen inside the expression.
                let escape = |text: String, character: char| {
                    text.replace(character, &format!(r"\u{:04x}", u32::from(character)))
                };
                let literal = " $%*,".chars().fold(quote(default), escape);
                format!("coalesce({variable},{literal})")
            }
        };

        let current = env::var(name).ok().filter(|value| !value.is_empty());
        let marked = format!("\0{expression}\0");
        self.environment
            .insert(expression, current.unwrap_or_else(|| default.to_owned()));
        marked
    }
}
