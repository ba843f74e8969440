//! Health states. Each has its own shape as well as a colour, for accessibility.

use maud::{Markup, html};

/// A health state, ordered from best to worst.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    serde::Serialize,
    serde::Deserialize,
)]
pub enum DisplayState {
    /// Healthy.
    #[default]
    Good,
    /// Not known yet.
    Unknown,
    /// Paused by an operator.
    Paused,
    /// Failing, and retrying automatically.
    Waiting,
    /// Requires operator action.
    Bad,
}

impl DisplayState {
    /// All states. The script's filter has the same names.
    pub(crate) const ALL: [Self; 5] = [
        Self::Good,
        Self::Unknown,
        Self::Paused,
        Self::Waiting,
        Self::Bad,
    ];

    /// Returns the CSS class.
    pub(crate) fn class(self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Unknown => "unknown",
            Self::Paused => "paused",
            Self::Waiting => "waiting",
            Self::Bad => "bad",
        }
    }

    /// Returns the state's name, for screen readers and the API.
    pub fn word(self) -> &'static str {
        match self {
            Self::Good => "healthy",
            Self::Unknown => "unknown",
            Self::Paused => "paused",
            Self::Waiting => "retrying",
            Self::Bad => "unhealthy",
        }
    }

    /// Renders the inline icon.
    pub(crate) fn mark(self) -> Markup {
        html! {
            svg.mark.(self.class()) viewBox="0 0 12 12" role="img" aria-label=(self.word()) {
                (self.shape())
            }
        }
    }

    /// Renders the icon's shape in a 12 by 12 box.
    pub(crate) fn shape(self) -> Markup {
        html! {
            @match self {
                Self::Good => circle cx="6" cy="6" r="5" {},
                Self::Unknown => circle cx="6" cy="6" r="4" {},
                Self::Paused => path d="M1.5 1h3.2v10H1.5zM7.3 1h3.2v10H7.3z" {},
                Self::Waiting => path d="M6 .8 11.6 11H.4z" {},
                Self::Bad => path d="M6 0l6 6-6 6-6-6z" {},
            }
        }
    }
}
