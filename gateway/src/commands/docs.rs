//! `corten docs`: prints the reference that is embedded in the binary.

use std::{
    fs,
    io::{self, IsTerminal},
    path::{Path, PathBuf},
    process::ExitCode,
};

use syntax::did_you_mean;

use super::{fail, write_out};
use crate::{
    cli::{self, DocsOptions},
    reference,
    registry::{REGISTRY, TABLE},
};

/// Prints a page, or writes all pages to a directory.
pub fn docs(options: &DocsOptions) -> ExitCode {
    let done = match options {
        DocsOptions {
            man: Some(directory),
            ..
        } => write_manual(directory).map_err(Into::into),
        DocsOptions {
            output: Some(directory),
            ..
        } => write_all(directory).map_err(Into::into),
        DocsOptions {
            name: Some(name), ..
        } => find_page(name).map_err(Into::into).and_then(|page| {
            if io::stdout().is_terminal() {
                write_out(&reference::terminal::plain_text(&page))
            } else {
                write_out(&page)
            }
        }),
        _ => write_out(&list_pages()),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => fail(reason),
    }
}

/// Returns the page of a component or of the command line, or the sections on a nested block.
/// A component's page includes its shared blocks, because a terminal cannot follow links.
fn find_page(name: &str) -> Result<String, String> {
    if let Some(definition) = TABLE.iter().find(|definition| definition.name == name) {
        return Ok(reference::component(definition));
    }
    let file = format!("{name}.md");
    let mut pages = reference::pages();
    if let Some(at) = pages.iter().position(|(other, _)| *other == file) {
        return Ok(pages.swap_remove(at).1);
    }

    if REGISTRY.has(name) {
        let reason =
            "is part of the language and has no reference page; see docs/process/modules.md";
        return Err(format!("{name} {reason}"));
    }
    if let Some(message) = REGISTRY.explain_missing_feature(name) {
        return Err(message);
    }
    if let Some(known) = REGISTRY.known(name) {
        return Err(match known.reason {
            Some(reason) => format!("{name} exists in Alloy but is not supported: {reason}"),
            None => format!("{name} exists in Alloy; Corten does not have it yet"),
        });
    }

    let sections = TABLE.iter().filter_map(|definition| {
        let page = reference::component(definition);
        let section = reference::terminal::block_section(&page, name)?;
        Some(format!("# {}\n\n{section}", definition.name))
    });
    let sections: Vec<String> = sections.collect();
    if !sections.is_empty() {
        return Ok(sections.join("\n"));
    }

    let names = TABLE.iter().map(|definition| definition.name);
    let help = did_you_mean(name, names).map_or_else(
        || "run `corten docs` to list all names".to_owned(),
        |help| help.replace("help: ", ""),
    );
    Err(format!("unknown component {name:?}; {help}"))
}

/// Lists the pages, one per line.
fn list_pages() -> String {
    let width = TABLE.iter().map(|definition| definition.name.len()).max();
    let width = width.unwrap_or_default();
    let line = |definition: &crate::graph::Definition| {
        format!(
            "{:width$}  {}\n",
            definition.name,
            reference::summary(definition)
        )
    };
    let cli = format!("{:width$}  Command-line reference.\n", "cli");
    TABLE.iter().map(line).chain([cli]).collect()
}

/// Writes `corten.1` and a man page for each subcommand.
fn write_manual(directory: &Path) -> Result<(), String> {
    fs::create_dir_all(directory)
        .and_then(|()| clap_mangen::generate_to(cli::command(), directory))
        .map_err(|error| write_error(directory, error))
}

fn write_error(path: &Path, error: io::Error) -> String {
    format!("cannot write {}: {error}", path.display())
}

fn write_all(directory: &Path) -> Result<(), String> {
    fs::create_dir_all(directory).map_err(|error| write_error(directory, error))?;
    let pages = reference::pages();
    for (name, text) in &pages {
        let path = directory.join(name);
        fs::write(&path, text).map_err(|error| write_error(&path, error))?;
    }
    for stale in stale_pages(directory, &pages) {
        fs::remove_file(&stale).map_err(|error| write_error(&stale, error))?;
    }
    Ok(())
}

/// Returns the generated pages whose component no longer exists. Other files are ignored.
fn stale_pages(directory: &Path, pages: &[(String, String)]) -> Vec<PathBuf> {
    let files = fs::read_dir(directory).into_iter().flatten().flatten();
    let is_stale = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        !pages.iter().any(|(page, _)| *page == name)
            && fs::read_to_string(path).is_ok_and(|text| text.ends_with(reference::MARK))
    };
    files.map(|file| file.path()).filter(is_stale).collect()
}
