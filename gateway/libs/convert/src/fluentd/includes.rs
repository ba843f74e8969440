//! Tracks the files of `@include`. Their lines are numbered on from the end of the main file, so that
//! a line number alone identifies the place of a directive.

use std::{
    io,
    path::{Path, PathBuf},
};

use crate::{ReadFiles, report::ConversionReport, yaml::SyntaxError};

/// Limits the work for files that include others several times.
const FILES_MAX: usize = 1024;

pub(crate) struct IncludedFiles<'a> {
    read: ReadFiles<'a>,
    files: Vec<IncludedFile>,
    next_line: usize,
}

struct IncludedFile {
    path: PathBuf,
    first_line: usize,
    /// The line of the main file that leads to this file.
    main_line: usize,
}

impl<'a> IncludedFiles<'a> {
    pub(crate) fn new(main: &str, read: ReadFiles<'a>) -> Self {
        Self {
            read,
            files: Vec::new(),
            next_line: main.split('\n').count() + 1,
        }
    }

    /// Returns the first line number and the content of each file.
    pub(crate) fn open(&mut self, line: usize, glob: &str) -> io::Result<Vec<(usize, String)>> {
        let parent = self.file_of(line);
        let main_line = parent.map_or(line, |file| file.main_line);
        let pattern = parent.map_or_else(
            || PathBuf::from(glob),
            |file| file.path.with_file_name("").join(glob),
        );

        let mut matched_files = (self.read)(&pattern.to_string_lossy())?;
        matched_files.retain(|(path, _)| !is_hidden(path, Path::new(glob)));

        if matched_files.is_empty() && !glob.contains(['*', '?', '[', '{']) {
            return Err(io::Error::other("the file does not exist"));
        }
        if self.files.len() + matched_files.len() > FILES_MAX {
            return Err(io::Error::other(format!(
                "more than {FILES_MAX} files are included"
            )));
        }

        let mut contents = Vec::new();
        for (path, text) in matched_files {
            let first_line = self.next_line;
            self.next_line += text.split('\n').count();
            self.files.push(IncludedFile {
                path,
                first_line,
                main_line,
            });
            contents.push((first_line, text));
        }
        Ok(contents)
    }

    fn file_of(&self, line: usize) -> Option<&IncludedFile> {
        self.files.iter().rfind(|file| file.first_line <= line)
    }

    /// Moves a message to the `@include` in the main file, and prefixes it with its own place.
    pub(crate) fn locate(&self, line: usize, message: String) -> SyntaxError {
        match self.file_of(line) {
            Some(file) => SyntaxError::new(
                file.main_line,
                format!(
                    "{}:{}: {message}",
                    file.path.display(),
                    line - file.first_line + 1
                ),
            ),
            None => SyntaxError::new(line, message),
        }
    }

    pub(crate) fn locate_all(&self, report: ConversionReport) -> ConversionReport {
        let mut located = ConversionReport::default();
        for diagnostic in report.finish() {
            let origin = self.locate(diagnostic.line.unwrap_or(1), diagnostic.message);
            located.add(diagnostic.level, origin.line, origin.message);
        }
        located
    }
}

/// In Ruby, a wildcard skips hidden names, such as an editor's lock file.
fn is_hidden(path: &Path, glob: &Path) -> bool {
    path.iter()
        .rev()
        .zip(glob.iter().rev())
        .any(|(name, pattern)| {
            name.as_encoded_bytes().starts_with(b".")
                && pattern.as_encoded_bytes().starts_with(b"*")
        })
}
