//! The debug exporter's `output_paths`.

use std::{
    fs::File,
    io::{self, Write},
    path::PathBuf,
};

use parking_lot::Mutex;

/// Writing to an output failed.
#[derive(Debug, thiserror::Error)]
#[error("failed to write to {output}: {source}")]
pub(super) struct WriteError {
    output: String,
    source: std::io::Error,
}

/// Standard streams and files. Files are opened on the first write.
#[derive(Debug)]
pub(super) struct DebugOutputs(Mutex<Vec<DebugOutput>>);

#[derive(Debug)]
enum DebugOutput {
    Stdout,
    Stderr,
    File(PathBuf, Option<File>),
}

impl DebugOutputs {
    /// Creates the outputs, defaulting to standard output.
    pub(super) fn new(paths: &[String]) -> Self {
        let output = |path: &String| match path.as_str() {
            "stdout" => DebugOutput::Stdout,
            "stderr" => DebugOutput::Stderr,
            path => DebugOutput::File(path.strip_prefix("file://").unwrap_or(path).into(), None),
        };
        let mut outputs: Vec<_> = paths.iter().map(output).collect();
        if outputs.is_empty() {
            outputs.push(DebugOutput::Stdout);
        }
        Self(Mutex::new(outputs))
    }

    /// Writes a line to every output.
    pub(super) fn write(&self, text: &str) -> Result<(), WriteError> {
        let text = format!("{text}\n");
        let mut outputs = self.0.lock();
        let mut fault = Ok(());
        for output in outputs.iter_mut() {
            if let Err(error) = output.write(text.as_bytes()) {
                fault = Err(WriteError {
                    output: output.name().to_string(),
                    source: error,
                });
            }
        }
        fault
    }
}

impl DebugOutput {
    fn name(&self) -> String {
        match self {
            Self::Stdout => "standard output".to_owned(),
            Self::Stderr => "standard error".to_owned(),
            Self::File(path, _) => path.display().to_string(),
        }
    }

    fn write(&mut self, text: &[u8]) -> io::Result<()> {
        match self {
            Self::Stdout => io::stdout().write_all(text),
            Self::Stderr => io::stderr().write_all(text),
            Self::File(_, Some(file)) => file.write_all(text),
            Self::File(path, none) => {
                let file = File::options().create(true).append(true).open(path)?;
                none.insert(file).write_all(text)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn appends_to_files_and_reports_failures() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("out");
        std::fs::write(&path, "before\n").unwrap();
        let good = format!("file://{}", path.display());
        let bad = directory.path().join("absent/out").display().to_string();
        let outputs = DebugOutputs::new(&[bad.clone(), good]);
        for text in ["one", "two"] {
            assert!(outputs.write(text).unwrap_err().to_string().contains(&bad));
        }
        assert_eq!(
            std::fs::read_to_string(&path).unwrap(),
            "before\none\ntwo\n"
        );
    }
}
