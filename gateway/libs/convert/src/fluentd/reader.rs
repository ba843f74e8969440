//! Parses Fluentd's classic configuration syntax.

use super::{
    directive::Directive,
    includes::IncludedFiles,
    strings::{embedded_ruby, is_dynamic},
};
use crate::{report::DiagnosticLevel, yaml::SyntaxError};

const NESTING_MAX: usize = 16;

struct DirectiveReader<'a> {
    rest: &'a str,
    line: usize,
    /// The nesting depth at which the file is included.
    file_depth: usize,
}

/// Returns a directive without a name that contains the file.
pub(super) fn read(text: &str, files: &mut IncludedFiles<'_>) -> Result<Directive, SyntaxError> {
    read_into(Directive::new("", String::new(), 1), text, 1, 0, files)
}

fn read_into(
    parent: Directive,
    text: &str,
    line: usize,
    file_depth: usize,
    files: &mut IncludedFiles<'_>,
) -> Result<Directive, SyntaxError> {
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
    let mut reader = DirectiveReader {
        rest: &text,
        line,
        file_depth,
    };
    if let Some(index) = text.find('\0') {
        reader.advance(index);
        return Err(reader.error("the file contains a NUL character; save it as UTF-8"));
    }
    if text.lines().any(|line| line.trim_end() == "config:") {
        return Err(reader.error("Fluentd's YAML syntax is not supported; use the classic form that Fluentd logs at startup"));
    }
    reader.content(parent, file_depth, files)
}

fn include_files(
    mut parent: Directive,
    glob: &str,
    line: usize,
    depth: usize,
    files: &mut IncludedFiles<'_>,
) -> Result<Directive, SyntaxError> {
    if depth == NESTING_MAX {
        return Err(SyntaxError::new(
            line,
            "`@include` is nested too deeply; check that no file includes itself",
        ));
    }

    let glob = glob.trim_start_matches("file://");
    let included = if is_dynamic(glob) || glob.contains("://") {
        Err(std::io::Error::other(
            "expected a local path without variables",
        ))
    } else {
        files.open(line, glob)
    };

    match included {
        Err(error) => parent.report_line(
            DiagnosticLevel::Error,
            line,
            format!("`@include` is not converted: {error}; correct the path or remove the line"),
        ),
        Ok(included) if included.is_empty() => parent.report_line(
            DiagnosticLevel::Warning,
            line,
            "`@include` matches no file on this host".to_owned(),
        ),
        Ok(included) => {
            for (first_line, text) in included {
                parent = read_into(parent, &text, first_line, depth + 1, files)?;
            }
        }
    }
    Ok(parent)
}

impl<'a> DirectiveReader<'a> {
    fn error(&self, message: &str) -> SyntaxError {
        SyntaxError::new(self.line, message)
    }

    fn advance(&mut self, bytes: usize) -> &'a str {
        let (text, rest) = self.rest.split_at(bytes);
        self.rest = rest;
        self.line += text.matches('\n').count();
        text
    }

    fn until(&mut self, is_end: fn(char) -> bool) -> &'a str {
        self.advance(self.rest.find(is_end).unwrap_or(self.rest.len()))
    }

    fn consume(&mut self, prefix: &str) -> bool {
        let is_next = self.rest.starts_with(prefix);
        if is_next {
            self.advance(prefix.len());
        }
        is_next
    }

    fn next_character(&mut self) -> Option<char> {
        let character = self.rest.chars().next()?;
        self.advance(character.len_utf8());
        Some(character)
    }

    fn skip_spaces(&mut self) {
        self.until(|it| it != ' ' && it != '\t');
    }

    fn end_line(&mut self) -> Result<(), SyntaxError> {
        match self.until(|it| it == '\n').trim().chars().next() {
            None | Some('#') => Ok(()),
            Some(_) => Err(self.error("expected the end of the line")),
        }
    }

    /// Reads up to and including the directive's end tag.
    fn content(
        &mut self,
        mut directive: Directive,
        depth: usize,
        files: &mut IncludedFiles<'_>,
    ) -> Result<Directive, SyntaxError> {
        loop {
            self.until(|it| !it.is_whitespace());
            let line = self.line;

            if self.rest.is_empty() {
                return match depth - self.file_depth {
                    0 => Ok(directive),
                    _ => Err(SyntaxError::new(
                        directive.line,
                        format!("`<{}>` has no end tag", directive.name),
                    )),
                };
            } else if self.consume("</") {
                if self.tag()?.name != directive.name || depth == self.file_depth {
                    return Err(self.error("this end tag does not match the open directive"));
                }
                return Ok(directive);
            } else if self.consume("<") {
                if depth == NESTING_MAX {
                    return Err(self.error("the directives are nested too deeply"));
                }
                let child = self.tag()?;
                directive
                    .children
                    .push(self.content(child, depth + 1, files)?);
            } else if !self.rest.starts_with('#') {
                let key = self.string(char::is_whitespace)?;
                let value = self.value()?;
                if key == "@include" || (key == "include" && directive.name.is_empty()) {
                    directive = include_files(directive, &value, line, depth, files)?;
                } else {
                    directive.push_parameter(key, value, line);
                }
            }

            self.end_line()?;
        }
    }

    fn tag(&mut self) -> Result<Directive, SyntaxError> {
        let name = self.until(|it| !it.is_ascii_alphanumeric() && it != '_');
        self.skip_spaces();
        let argument = self.string(|it| it == '>' || it == '\n')?;
        self.skip_spaces();
        if !self.consume(">") {
            return Err(self.error("expected `>`"));
        }
        self.end_line()?;
        Ok(Directive::new(name, argument, self.line))
    }

    fn value(&mut self) -> Result<String, SyntaxError> {
        self.skip_spaces();
        if self.rest.starts_with(['[', '{']) {
            let unclosed = self.error("the array or hash is not closed");
            return self.json().ok_or(unclosed);
        }
        if self.rest.starts_with(['"', '\'']) {
            return self.string(|_| true);
        }
        // In an unquoted value, only a `#` after whitespace starts a comment.
        let line = self.until(|it| it == '\n');
        let end = [" #", "\t#"]
            .into_iter()
            .filter_map(|it| line.find(it))
            .min();
        Ok(line[..end.unwrap_or(line.len())].trim_end().to_owned())
    }

    fn string(&mut self, is_end: fn(char) -> bool) -> Result<String, SyntaxError> {
        let invalid = self.error("the string is not closed, or has an invalid escape sequence");
        if self.consume("\"") {
            self.double_quoted().ok_or(invalid)
        } else if self.consume("'") {
            self.single_quoted().ok_or(invalid)
        } else {
            Ok(self.until(is_end).trim_end().to_owned())
        }
    }

    fn single_quoted(&mut self) -> Option<String> {
        let mut text = String::new();
        loop {
            match self.next_character()? {
                '\'' => return Some(text),
                '\n' => return None,
                '\\' if self.rest.starts_with(['\'', '\\']) => text.push(self.next_character()?),
                character => text.push(character),
            }
        }
    }

    fn double_quoted(&mut self) -> Option<String> {
        let mut text = String::new();
        loop {
            match self.next_character()? {
                '"' => return Some(text),
                '#' if self.rest.starts_with('{') => {
                    let code = self.json()?;
                    text += &embedded_ruby(&code[1..code.len() - 1]);
                }
                '\\' => match self.next_character()? {
                    '\n' => {}
                    'b' => text.push('\u{8}'),
                    'f' => text.push('\u{c}'),
                    'n' => text.push('\n'),
                    'r' => text.push('\r'),
                    't' => text.push('\t'),
                    other if other.is_ascii_alphanumeric() => return None,
                    other => text.push(other),
                },
                character => text.push(character),
            }
        }
    }

    /// Reads up to the matching bracket, without comments and line breaks.
    fn json(&mut self) -> Option<String> {
        let mut text = String::new();
        let mut depth = 0;
        let mut quote = None;
        loop {
            let character = self.next_character()?;
            text.push(if character == '\n' { ' ' } else { character });
            match (character, quote) {
                ('\\', Some(_)) => text.push(self.next_character()?),
                (_, Some(open)) if character == open => quote = None,
                ('"' | '\'', None) => quote = Some(character),
                ('#', None) => {
                    text.pop();
                    self.until(|it| it == '\n');
                }
                ('[' | '{', None) => depth += 1,
                (']' | '}', None) if depth == 1 => return Some(text),
                (']' | '}', None) => depth -= 1,
                _ => {}
            }
        }
    }
}
