//! Completions for the web UI's block editor, which has no LSP document or session.

use syntax::SourceFile;

use super::{
    completion::{Suggestion, suggestions},
    documents::{ConfigFile, ConfigurationFiles},
};

/// Maximum number of completions. Typing another character narrows the list.
const CANDIDATES_MAX: usize = 50;

/// The completions at a cursor position.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CompletionCandidates {
    /// Number of bytes before and after the cursor that a completion replaces.
    pub replaces: (usize, usize),
    /// Whether the cursor is in an attribute value.
    pub is_value: bool,
    /// The completions, best match first.
    pub all: Vec<CompletionCandidate>,
}

/// One completion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompletionCandidate {
    /// The name shown in the list.
    pub label: String,
    /// A short description, such as the type.
    pub detail: String,
    /// The text from the reference.
    pub documentation: String,
    /// The text to insert, split at the new cursor position.
    pub text: (String, String),
}

/// Returns the completions for a block with the cursor between `before` and `behind`. `beside`
/// holds the sibling blocks that can be referenced.
pub fn candidates(before: &str, after: &str, siblings: Vec<String>) -> CompletionCandidates {
    let texts = std::iter::once(format!("{before}{after}")).chain(siblings);
    let files = texts.enumerate().filter_map(|(number, text)| {
        let name = format!("block-{number}");
        Some(ConfigFile {
            uri: name.parse().ok()?,
            source: SourceFile::new(name, text),
        })
    });
    let unit = ConfigurationFiles {
        files: files.collect(),
    };

    let Some((context, suggestions)) = suggestions(&unit, before.len() as u32) else {
        return CompletionCandidates::default();
    };
    // The editor holds exactly one block, so there are no top-level completions.
    if context.owner().is_none() {
        return CompletionCandidates::default();
    }

    let replaces = (
        before.len().saturating_sub(context.word.start as usize),
        (context.word.end as usize).saturating_sub(before.len()),
    );
    let typed = before[before.len() - replaces.0..].to_lowercase();
    let line = before.rsplit('\n').next().unwrap_or_default();
    let indent = &line[..line.len() - line.trim_start().len()];

    let rank = |suggestion: &Suggestion| {
        let label = suggestion.label.to_lowercase();
        let at = label.find(&typed)?;
        // Skip a word that is already complete.
        (label != typed).then_some(at > 0)
    };
    let ranked = suggestions
        .into_iter()
        .filter_map(|suggestion| Some((rank(&suggestion)?, suggestion)));
    let mut ranked: Vec<(bool, Suggestion)> = ranked.collect();
    ranked.sort_by_key(|(is_inside, _)| *is_inside);

    let all = ranked.into_iter().take(CANDIDATES_MAX);
    CompletionCandidates {
        replaces,
        is_value: context.attribute.is_some(),
        all: all
            .map(|(_, suggestion)| to_candidate(suggestion, indent))
            .collect(),
    }
}

fn to_candidate(suggestion: Suggestion, indent: &str) -> CompletionCandidate {
    // Replace each snippet placeholder with its default text.
    let mut text = String::new();
    let mut rest = suggestion.text.as_str();
    while let Some((plain, placeholder)) = rest.split_once("${") {
        text.push_str(plain);
        let (proposed, after) = placeholder.split_once('}').unwrap_or((placeholder, ""));
        text.push_str(
            proposed
                .split_once(':')
                .map_or("", |(_, proposed)| proposed),
        );
        rest = after;
    }
    text.push_str(rest);
    let text = text.replace('\n', &format!("\n{indent}"));
    let (before, after) = text.split_once("$0").unwrap_or((&text, ""));
    CompletionCandidate {
        text: (before.to_owned(), after.to_owned()),
        label: suggestion.label,
        detail: suggestion.detail,
        documentation: suggestion.documentation,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the completions at the `|` in the text.
    fn candidates_at(text: &str) -> CompletionCandidates {
        let (before, after) = text.split_once('|').unwrap();
        let siblings = "loki.write \"next\" {\n}\nloki.process \"other\" {\n}";
        candidates(before, after, vec![siblings.to_owned()])
    }

    fn labels(found: &CompletionCandidates) -> Vec<&str> {
        found.all.iter().map(|one| one.label.as_str()).collect()
    }

    #[test]
    fn completes_fields_and_sibling_references() {
        let found = candidates_at("loki.process \"a\" {\n\tforw|x\n}");
        assert_eq!(labels(&found), ["forward_to"]);
        assert_eq!((found.replaces, found.is_value), ((4, 1), false));
        assert_eq!(found.all[0].text, ("forward_to = ".into(), String::new()));

        let found = candidates_at("loki.process \"a\" {\n\tforward_to = [|]\n}");
        assert!(found.is_value);
        assert_eq!(
            labels(&found),
            ["loki.write.next.receiver", "loki.process.other.receiver"]
        );

        let found =
            candidates_at("loki.process \"a\" {\n\tstage.drop {\n\t\tvalue = string.for|\n\t}\n}");
        assert_eq!(labels(&found), ["string.format"]);

        let found = candidates_at("loki.process \"a\" {\n\tstage.js|\n}");
        let text = ("stage.json {\n\t\t".into(), "\n\t}".into());
        assert_eq!(found.all[0].text, text);
    }

    #[test]
    fn no_completions_at_top_level_or_in_comments() {
        for text in [
            "|",
            "loki.pro|",
            "loki.process \"a\" {\n}\nloki.w|",
            "loki.process \"a\" {\n\tforward_to| = []\n}",
            "no.such \"a\" {\n\tb|\n}",
            "loki.process \"a\" {\n\t// the stage|\n}",
            "loki.process \"a\" {\n\t/* the stage| */\n}",
        ] {
            assert_eq!(candidates_at(text).all, [], "{text}");
        }
    }
}
