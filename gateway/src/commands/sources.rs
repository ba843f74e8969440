//! Reads the configuration from a file, a directory, standard input or the built-in default.

use std::{
    collections::BTreeMap,
    fs,
    io::Read,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
};

use ::convert::{
    CollectorOptions, ConversionResult, Diagnostic, DiagnosticLevel, Format, MissingValues,
    ValueProviders,
};
use parking_lot::Mutex;
use syntax::SourceFile;

use super::{CommandError, collector_sources};
use crate::{cli::ConfigOptions, source_map};

/// The configuration used when no path is given.
const DEFAULT: &str = include_str!("../../../examples/default.alloy");

/// Maximum number of files in a configuration directory. More suggests a mistyped path.
const FILES_MAX: usize = 256;

/// A configuration source that can be reread on reload. Standard input is read once and cached.
#[derive(Debug)]
pub(super) struct ConfigSources {
    path: Option<PathBuf>,
    input: Mutex<Option<SourceFile>>,
    /// The conversion that [`peek`](Self::peek) has left for the first load, with its input.
    peeked: Mutex<Option<(SourceFile, ConversionResult)>>,
    /// The format and conversion flags, if any.
    options: Option<ConfigOptions>,
    /// How to treat the unset variables and unreadable files of a Collector configuration.
    missing_values: MissingValues,
    /// Variables that override those of the process.
    variables: BTreeMap<String, String>,
    /// Whether the directory may still be empty.
    may_start_empty: AtomicBool,
}

impl ConfigSources {
    /// Reads from `path`, or uses the built-in default if it is `None`.
    pub(super) fn new(path: Option<PathBuf>) -> Self {
        Self {
            path,
            input: Mutex::default(),
            peeked: Mutex::default(),
            options: None,
            missing_values: MissingValues::Absent,
            variables: BTreeMap::new(),
            may_start_empty: AtomicBool::new(false),
        }
    }

    /// Allows the directory to be empty at startup, because another process may populate it and
    /// trigger a reload. A directory that becomes empty later is still an error, since it is
    /// probably being rewritten.
    pub(super) fn may_start_empty(self) -> Self {
        let may_start_empty = AtomicBool::new(true);
        Self {
            may_start_empty,
            ..self
        }
    }

    /// Applies `--config.format` and the conversion flags.
    pub(super) fn with_format(self, options: &ConfigOptions) -> Self {
        let options = Some(options.clone());
        Self { options, ..self }
    }

    /// Tolerates variables and files that exist only on the host that will run the configuration.
    pub(super) fn for_any_host(self) -> Self {
        Self {
            missing_values: MissingValues::Unknown,
            ..self
        }
    }

    /// Overrides environment variables for a Collector configuration.
    pub(super) fn with_variables(self, variables: BTreeMap<String, String>) -> Self {
        Self { variables, ..self }
    }

    /// Reads the files ahead of the first load, ignoring errors. A pipe other than standard input
    /// is skipped, because it can be read only once.
    pub(super) fn peek(&self) -> Vec<SourceFile> {
        let merged = self
            .options
            .as_ref()
            .map(|options| options.collector_files.as_slice())
            .unwrap_or_default();
        if !merged
            .iter()
            .all(|location| collector_sources::is_rereadable(location))
        {
            return Vec::new();
        }
        match &self.path {
            None if !merged.is_empty() => {}
            Some(path) if path == Path::new("-") || path.is_file() || path.is_dir() => {}
            _ => return Vec::new(),
        }
        let keep = |file: &SourceFile, conversion| {
            *self.peeked.lock() = Some((file.clone(), conversion));
        };
        self.read_and_convert(|_, _| {}, keep).unwrap_or_default()
    }

    /// Returns the error with which the first load would fail to read the files. Skips pipes.
    pub(super) fn peek_error(&self) -> Option<CommandError> {
        let options = self.options.as_ref()?;
        let mut locations = self.path.iter().chain(&options.collector_files);
        if locations.any(|location| collector_sources::is_pipe(location)) {
            return None;
        }
        self.read_reporting(|_, _| {}).err()
    }

    /// Returns a hint if the file is read as Alloy syntax, does not parse, and has the extension of
    /// another format.
    pub(super) fn format_hint(&self) -> Option<String> {
        let path = self.path.as_ref()?;
        let extension = path.extension()?.to_str()?;
        let is_foreign = matches!(extension, "yaml" | "yml" | "toml" | "json" | "conf")
            && self.options.as_ref()?.format.converted().is_none()
            && self
                .peek()
                .iter()
                .any(|file| syntax::parse(file).1.has_errors());
        is_foreign.then(|| {
            format!(
                "{} is not valid Alloy syntax; if it belongs to another program, set \
                 --config.format to otelcol, prometheus, promtail, static, vector, filebeat, fluentd or fluentbit",
                path.display()
            )
        })
    }

    /// Reads all files, converting them to Alloy syntax if necessary, and logs the diagnostics.
    pub(super) fn read(&self) -> Result<Vec<SourceFile>, CommandError> {
        self.read_reporting(|file, diagnostic| {
            // No log level may hide that the data differs from the source program's.
            if diagnostic.level >= DiagnosticLevel::Inexact {
                tracing::error!("{file}: {diagnostic}");
            } else if diagnostic.level == DiagnosticLevel::Info {
                tracing::info!("{file}: {diagnostic}");
            } else {
                tracing::warn!("{file}: {diagnostic}");
            }
        })
    }

    /// Like [`read`](Self::read), but passes the diagnostics of a usable conversion to `report`.
    pub(super) fn read_reporting(
        &self,
        report: fn(&str, &Diagnostic),
    ) -> Result<Vec<SourceFile>, CommandError> {
        self.read_and_convert(report, |_, _| {})
    }

    /// Passes the conversion of a single file to `keep`, with its input.
    fn read_and_convert(
        &self,
        report: fn(&str, &Diagnostic),
        keep: impl Fn(&SourceFile, ConversionResult),
    ) -> Result<Vec<SourceFile>, CommandError> {
        let format = self
            .options
            .as_ref()
            .and_then(|options| options.format.converted());
        if let Some(options) = self.options.as_ref().filter(|options| {
            !options.collector_files.is_empty() || !options.collector_overrides.is_empty()
        }) {
            collector_sources::require_format(format)?;
            return self.read_collector(options, report);
        }

        let (Some(options), Some(format), Some(path)) = (&self.options, format, &self.path) else {
            return self.read_unconverted();
        };
        if path.is_dir() {
            let directory = path.display();
            return Err(format!(
                "{directory} is a directory; this --config.format requires a file"
            )
            .into());
        }
        if format == Format::Otelcol && options.extra_args.trim().is_empty() {
            return self.read_collector(options, report);
        }

        let files = self.read_unconverted()?;
        let convert = |file: &SourceFile| {
            let peeked = self.peeked.lock().take();
            let conversion = match peeked {
                Some((input, conversion)) if input.text() == file.text() => conversion,
                _ => super::direct_conversion::convert(format, file.text(), path, options),
            };
            let converted = accept_conversion(&conversion, file.name(), options, report);
            keep(file, conversion);
            converted
        };
        files.iter().map(convert).collect()
    }

    fn read_collector(
        &self,
        options: &ConfigOptions,
        report: fn(&str, &Diagnostic),
    ) -> Result<Vec<SourceFile>, CommandError> {
        let (documents, conversion) = self.convert_collector(options)?;
        let name = match documents.as_slice() {
            [document] => document.name(),
            _ => "--config",
        };
        let converted = accept_conversion(&conversion, name, options, report)?;
        let mut files = vec![source_map::add_header(
            &converted,
            &documents,
            &conversion.unset_variables,
        )];

        let may_be_missing = options.bypass_conversion_errors
            || matches!(self.missing_values, MissingValues::Unknown);
        for engine in conversion.alloy_engines {
            files.extend(
                engine
                    .content
                    .map(|text| SourceFile::new("alloyengine", text)),
            );
            let Some(path) = engine.path else {
                continue;
            };
            match Self::new(Some(path)).read_unconverted() {
                Ok(more) => files.extend(more),
                Err(error) if may_be_missing => {
                    let diagnostic = Diagnostic {
                        level: DiagnosticLevel::Warning,
                        line: None,
                        message: format!("`alloyengine` is skipped: {error}"),
                    };
                    report(name, &diagnostic);
                }
                Err(error) => return Err(format!("alloyengine: {error}").into()),
            }
        }
        Ok(files)
    }

    /// Returns the flags of the `alloyengine` extensions. The first load reports any errors.
    pub(super) fn peek_engine_flags(&self) -> Option<Vec<(String, String)>> {
        let options = self.options.as_ref()?;
        let mut locations = self.path.iter().chain(&options.collector_files);
        if options.format.converted()? != Format::Otelcol
            || !locations.all(|location| collector_sources::is_rereadable(location))
        {
            return None;
        }
        let (_, conversion) = self.convert_collector(options).ok()?;
        let engines = conversion.alloy_engines.into_iter();
        Some(engines.flat_map(|engine| engine.flags).collect())
    }

    /// Returns the Collector's documents and their conversion.
    fn convert_collector(
        &self,
        options: &ConfigOptions,
    ) -> Result<(Vec<SourceFile>, ConversionResult), CommandError> {
        let mut documents = match &self.path {
            Some(path) if path == Path::new("-") => self.read_unconverted()?,
            path => collector_sources::read_documents(path.as_slice(), &[])?,
        };
        documents.extend(collector_sources::read_documents(
            &options.collector_files,
            &options.collector_overrides,
        )?);

        let mut variables = collector_sources::read_environment();
        variables.extend(self.variables.clone());
        let collector = CollectorOptions {
            feature_gates: &options.feature_gates,
            read_files: Some(super::convert::read_from_working_directory),
            providers: Some(ValueProviders {
                variables: &variables,
                read_file: collector_sources::read_value_file,
                missing: self.missing_values,
            }),
        };
        let conversion =
            ::convert::convert_merged(&documents, collector, super::convert::is_implemented);
        Ok((documents, conversion))
    }

    fn read_unconverted(&self) -> Result<Vec<SourceFile>, CommandError> {
        let Some(path) = &self.path else {
            return Ok(vec![SourceFile::new("default.alloy", DEFAULT)]);
        };
        if path == Path::new("-") {
            return Ok(vec![self.read_once(std::io::stdin().lock())?]);
        }
        if !path.is_dir() {
            return Ok(vec![read_file(path)?]);
        }

        let unreadable = |error| format!("cannot read directory {}: {error}", path.display());
        let mut files = Vec::new();
        for entry in fs::read_dir(path).map_err(unreadable)? {
            let file = entry.map_err(unreadable)?.path();
            if file
                .extension()
                .is_some_and(|extension| extension == "alloy")
                && file.is_file()
            {
                files.push(file);
            }
        }

        if files.is_empty() {
            let message = format!("no *.alloy files in directory {}", path.display());
            if !self.may_start_empty.load(Ordering::Relaxed) {
                return Err(message.into());
            }
            tracing::warn!("{message}; add files and reload to start components");
            return Ok(vec![SourceFile::new(path.display().to_string(), "")]);
        }

        self.may_start_empty.store(false, Ordering::Relaxed);
        if files.len() > FILES_MAX {
            let directory = path.display();
            return Err(
                format!("more than {FILES_MAX} *.alloy files in directory {directory}").into(),
            );
        }
        files.sort();
        files.iter().map(|file| read_file(file)).collect()
    }

    fn read_once(&self, input: impl Read) -> Result<SourceFile, CommandError> {
        let mut cached = self.input.lock();
        if let Some(file) = &*cached {
            return Ok(file.clone());
        }
        let file = read_from(input, "standard input".to_owned())?;
        *cached = Some(file.clone());
        Ok(file)
    }
}

/// Returns the converted file and reports its diagnostics, or fails with them.
fn accept_conversion(
    conversion: &ConversionResult,
    name: &str,
    options: &ConfigOptions,
    report: fn(&str, &Diagnostic),
) -> Result<SourceFile, CommandError> {
    let diagnostics = conversion.diagnostics.iter();
    let Some(text) = conversion.runnable(options.bypass_conversion_errors) else {
        let lines: Vec<_> = diagnostics.map(ToString::to_string).collect();
        return Err(format!("cannot convert {name}; set --config.bypass-conversion-errors to skip the following:\n{}", lines.join("\n")).into());
    };
    diagnostics.for_each(|diagnostic| report(name, diagnostic));
    Ok(SourceFile::new(format!("{name} as converted"), text))
}

pub(super) fn read_file(path: &Path) -> Result<SourceFile, CommandError> {
    let name = path.display().to_string();
    let file = fs::File::open(path).map_err(|error| format!("cannot read {name}: {error}"))?;
    read_from(file, name)
}

fn read_from(reader: impl Read, name: String) -> Result<SourceFile, CommandError> {
    let file = SourceFile::read(&name, reader, syntax::FILE_BYTES_MAX);
    Ok(file.map_err(|error| format!("cannot read {name}: {error}"))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn standard_input_is_read_once() {
        let sources = ConfigSources::new(Some("-".into()));
        for input in ["logging { }", ""] {
            let file = sources.read_once(input.as_bytes()).unwrap();
            assert_eq!(file.text(), "logging { }");
        }
    }

    #[test]
    fn file_above_the_limit_is_refused_and_not_cut() {
        let spaces = |bytes: usize| std::io::repeat(b' ').take(bytes as u64);
        let file = read_from(spaces(syntax::FILE_BYTES_MAX), "a".to_owned()).unwrap();
        assert_eq!(file.text().len(), syntax::FILE_BYTES_MAX);
        let error = read_from(spaces(syntax::FILE_BYTES_MAX + 1), "a".to_owned()).unwrap_err();
        assert!(
            error
                .to_string()
                .contains("limit: file size, 33554432 bytes"),
            "{error}"
        );
    }

    #[test]
    fn other_formats_are_converted() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("promtail.yaml");
        let text = "clients: [{url: 'http://127.0.0.1:9/loki/api/v1/push'}]\nscrape_configs: []\n";
        fs::write(&path, text).unwrap();
        let options = ConfigOptions {
            stability: crate::cli::StabilityLevel::GenerallyAvailable,
            format: crate::cli::ConfigFormat::Promtail,
            collector_files: Vec::new(),
            collector_overrides: Vec::new(),
            feature_gates: Vec::new(),
            bypass_conversion_errors: false,
            extra_args: String::new(),
        };
        let sources = |path: &Path| ConfigSources::new(Some(path.to_owned())).with_format(&options);

        let files = sources(&path).read().unwrap();
        assert!(
            files[0].text().contains("loki.write"),
            "{}",
            files[0].text()
        );

        // The first load reuses the conversion of a peek, unless the file has changed since.
        let peeked = sources(&path);
        assert_eq!(peeked.peek()[0].text(), files[0].text());
        assert_eq!(peeked.read().unwrap()[0].text(), files[0].text());
        assert!(peeked.peeked.lock().is_none());
        peeked.peek();
        fs::write(&path, text.replace(":9/", ":10/")).unwrap();
        assert!(peeked.read().unwrap()[0].text().contains(":10/"));

        fs::write(&path, "clients: 5").unwrap();
        let error = sources(&path).read().unwrap_err().to_string();
        assert!(error.contains("bypass-conversion-errors"), "{error}");
        assert!(
            sources(directory.path())
                .read()
                .unwrap_err()
                .to_string()
                .contains("is a directory")
        );
    }

    #[test]
    fn directory_loads_alloy_files_in_name_order() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["b.alloy", "a.alloy", "c.txt"] {
            fs::write(directory.path().join(name), "").unwrap();
        }
        let files = ConfigSources::new(Some(directory.path().to_owned()))
            .read()
            .unwrap();
        let names: Vec<_> = files
            .iter()
            .map(|file| file.name().rsplit('/').next())
            .collect();
        assert_eq!(names, [Some("a.alloy"), Some("b.alloy")]);
        let empty = tempfile::tempdir().unwrap();
        let sources = || ConfigSources::new(Some(empty.path().to_owned()));
        assert!(sources().read().is_err());
        // The directory may be empty at startup, but not after it has had files.
        let may_start_empty = sources().may_start_empty();
        assert_eq!(may_start_empty.read().unwrap()[0].text(), "");
        let file = empty.path().join("a.alloy");
        fs::write(&file, "logging { }").unwrap();
        assert_eq!(may_start_empty.read().unwrap()[0].text(), "logging { }");
        fs::remove_file(&file).unwrap();
        assert!(may_start_empty.read().is_err());
    }
}
