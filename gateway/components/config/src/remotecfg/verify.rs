//! The settings of a trial: the `verify` block, and the comments in a revision.

use std::time::Duration;

use support::ArgumentError;

/// Starts the comment in which a revision sets its own `min_volume`. A comment passes through any
/// server, and Alloy ignores it.
const MIN_VOLUME_COMMENT: &str = "corten:min_volume";

/// Starts the comment that names a revision which this one replaces without a trial.
const SKIP_TRIAL_COMMENT: &str = "corten:skip_trial";

const PERIOD_MIN: Duration = Duration::from_secs(1);
const PERIOD_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// Puts each new configuration on trial, and reverts it if data stops arriving.
#[derive(syntax::Arguments, Clone, Copy, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct VerifyBlock {
    /// The fraction of its earlier rate that each signal, and each steady source and exporter, must
    /// keep, from 0 to 1.
    #[attr(default = 0.5)]
    pub(super) min_volume: f64,
    /// How long a trial lasts. Use several times the longest scrape interval or batch delay.
    #[attr(default = "5m")]
    pub(super) period: Duration,
}

impl VerifyBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        if !(0.0..=1.0).contains(&self.min_volume) {
            return Err(ArgumentError::new("min_volume", "must be from 0 to 1"));
        }
        if !(PERIOD_MIN..=PERIOD_MAX).contains(&self.period) {
            return Err(ArgumentError::new(
                "period",
                "must be from \"1s\" to \"24h\"",
            ));
        }
        Ok(())
    }

    /// The settings for the trial of this configuration.
    pub(super) fn for_revision(self, text: &str) -> Result<Self, String> {
        let Some(value) = comment_values(text, MIN_VOLUME_COMMENT).next() else {
            return Ok(self);
        };
        match value.parse::<f64>() {
            Ok(min_volume) if (0.0..=1.0).contains(&min_volume) => Ok(Self { min_volume, ..self }),
            _ => Err(format!(
                "invalid {MIN_VOLUME_COMMENT} {value:?}: expected a number from 0 to 1"
            )),
        }
    }
}

/// The revisions that a configuration replaces without a trial.
pub(super) fn replaced_without_trial(text: &str) -> impl Iterator<Item = &str> {
    comment_values(text, SKIP_TRIAL_COMMENT)
        .flat_map(|value| value.split(|character: char| !character.is_ascii_alphanumeric()))
}

/// The line with which a configuration replaces the revision `hash` without a trial.
pub(super) fn skip_trial_line(hash: &str) -> String {
    format!("// {SKIP_TRIAL_COMMENT} = {hash}")
}

/// The values of the lines `// NAME = VALUE`.
fn comment_values<'a>(text: &'a str, name: &'static str) -> impl Iterator<Item = &'a str> {
    text.trim_start_matches('\u{feff}')
        .lines()
        .filter_map(move |line| {
            let comment = line.trim_start().strip_prefix("//")?;
            let rest = comment.trim_start().strip_prefix(name)?;
            Some(rest.trim().trim_start_matches('=').trim_start())
        })
}

#[cfg(test)]
mod tests {
    use support::testing::decode;

    use super::*;

    #[test]
    fn revision_overrides_the_default_volume() {
        let block: VerifyBlock = decode("").unwrap();
        assert_eq!(block.period, Duration::from_secs(300));
        let min_volume = |text| block.for_revision(text).map(|block| block.min_volume);
        assert_eq!(min_volume("// a comment"), Ok(0.5));
        assert_eq!(
            min_volume("a { }\n\t// corten:min_volume = 0.1\r\n"),
            Ok(0.1)
        );
        assert!(min_volume("// corten:min_volume = 10").is_err());
        assert!(decode::<VerifyBlock>("min_volume = 50").is_err());
        assert!(decode::<VerifyBlock>("period = \"0s\"").is_err());
    }
}
