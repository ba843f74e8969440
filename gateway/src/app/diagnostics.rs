//! Hides secrets in configuration errors, which end up in the journal and in the logs of CI jobs.

use syntax::{Diagnostic, Diagnostics};

use super::App;
use crate::{registry, telemetry::redact};

/// Renders diagnostics without the secrets in their messages and source excerpts.
pub(crate) fn render_redacted(diagnostics: &Diagnostics) -> String {
    redact::diagnostics(diagnostics, |text: &str| {
        let named = registry::TABLE.iter().filter(|row| text.contains(row.name));
        named.flat_map(|row| App::secrets(row.name)).collect()
    })
}

/// Hides the credentials of URLs, for formats that have no source excerpts.
pub(crate) fn redact_messages(diagnostics: Diagnostics) -> Diagnostics {
    let redact_one = |mut diagnostic: Diagnostic| {
        for text in diagnostic.notes.iter_mut().chain([&mut diagnostic.message]) {
            *text = redact::text(text).into_owned();
        }
        diagnostic
    };
    diagnostics.into_iter().map(redact_one).collect()
}
