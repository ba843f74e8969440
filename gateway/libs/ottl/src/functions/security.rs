//! Parsers for the CEF, CLF, ELF and LEEF log formats.

mod cef;
mod clf;
mod elf;
mod leef;

use super::{OttlFunction, ParameterKind, converter, literal_text, optional, required};
use crate::error::CheckError;

/// The characters that can start a field in any of these formats.
const SEPARATORS: &[&str] = &[" ", "\t", "\n", "|", "="];

pub(super) const TABLE: &[OttlFunction] = &[
    converter("ParseCEF", super::text::TARGET, |inputs| {
        let text = inputs.text(0)?;
        inputs.memory().charge_split(&text, SEPARATORS)?;
        cef::parse(&text)
    }),
    converter(
        "ParseCLF",
        &[
            required("target", ParameterKind::Text),
            optional("format", ParameterKind::WrittenText),
        ],
        |inputs| {
            let text = inputs.text(0)?;
            inputs.memory().charge_split(&text, SEPARATORS)?;
            let is_combined = &*inputs.text_or(1, "clf")? == "combined";
            clf::parse(&text, is_combined)
        },
    )
    .checked(|arguments, _| match literal_text(arguments, 1) {
        None | Some("clf" | "combined") => Ok(()),
        Some(format) => Err(CheckError::invalid(format!(
            "invalid format {format:?}: must be \"clf\" or \"combined\""
        ))),
    }),
    converter("ParseELF", super::text::TARGET, |inputs| {
        let text = inputs.text(0)?;
        inputs.memory().charge_split(&text, SEPARATORS)?;
        elf::parse(&text)
    }),
    converter("ParseLEEF", super::text::TARGET, |inputs| {
        let text = inputs.text(0)?;
        inputs.memory().charge_split(&text, SEPARATORS)?;
        leef::parse(&text)
    }),
];
