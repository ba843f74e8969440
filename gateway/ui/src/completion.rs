//! The completion list of the block editor.

use maud::html;

/// The completions at a cursor position.
#[derive(Clone, Debug, Default)]
pub struct Completions {
    /// The number of bytes before and after the cursor that a completion replaces. Names are ASCII,
    /// so these are also UTF-16 lengths.
    pub replaces: (usize, usize),
    /// The completions, best match first.
    pub all: Vec<Completion>,
}

/// One completion.
#[derive(Clone, Debug, Default)]
pub struct Completion {
    /// The name that the list shows.
    pub label: String,
    /// A short description, such as the type.
    pub detail: String,
    /// The documentation.
    pub about: String,
    /// The text to insert, split at the new cursor position.
    pub text: (String, String),
}

impl Completions {
    /// Renders the list as an HTML fragment.
    pub fn render(&self) -> String {
        let (before, behind) = self.replaces;
        let list = html! {
            ul #offers role="listbox" aria-label="Suggestions" data-before=(before) data-behind=(behind) {
                @for (number, offer) in self.all.iter().enumerate() {
                    li #{ "offer-" (number) } role="option" aria-selected="false"
                        data-text=(offer.text.0) data-rest=(offer.text.1) {
                        b { (offer.label) } " " small { (offer.detail) }
                        @if !offer.about.is_empty() { p { (offer.about.lines().next().unwrap_or_default()) } }
                    }
                }
            }
        };
        list.into_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn completions_are_escaped() {
        let offer = Completion {
            label: "<b>".into(),
            text: ("\"a\" {\n\t".into(), "\n}".into()),
            ..Completion::default()
        };
        let list = Completions {
            replaces: (2, 0),
            all: vec![offer],
        };
        let list = list.render();
        assert!(list.contains("data-before=\"2\"") && list.contains("<b>&lt;b&gt;</b>"));
        assert!(
            list.contains("data-text=\"&quot;a&quot; {\n\t\" data-rest=\"\n}\""),
            "{list}"
        );
    }
}
