//! Assigns the `delegates` of the `tenancy` block itself to one source of logins. A pattern that is
//! meant for certificates must not match a namespace or group that another team has named.

use support::ArgumentWarning;

use super::Arguments;

impl Arguments {
    /// Copies the delegates to the blocks that they apply to, and keeps those that apply to the
    /// users of receivers. The operator writes the names of tokens and users, so exact names are
    /// safe for both.
    pub(super) fn distribute_delegates(&mut self) {
        let all = self.delegates.clone();
        if self.certificate.is_some() || self.token.is_some() {
            self.delegates.retain(|name| !name.ends_with('*'));
        }

        let has_one_issuer = self
            .issuers
            .windows(2)
            .all(|pair| pair[0].issuer == pair[1].issuer);
        match (&mut self.certificate, &mut self.token) {
            (Some(certificate), token) => {
                certificate.mapping.delegates.extend(all);
                if let Some(token) = token {
                    token.delegates.extend_from_slice(&self.delegates);
                }
            }
            (None, Some(token)) => token.delegates.extend(all),
            (None, None) if has_one_issuer => {
                for block in &mut self.issuers {
                    block.mapping.delegates.extend_from_slice(&all);
                }
            }
            (None, None) => {}
        }
    }

    pub(super) fn warn_about_delegates(&self) -> Option<ArgumentWarning> {
        let is_ambiguous =
            !self.issuers.is_empty() || (self.certificate.is_some() && self.token.is_some());
        let message = "applies only to the first of from.certificate, from.token and a single JWT \
                       issuer; move it into the block whose logins may write as any tenant";
        (is_ambiguous && !self.delegates.is_empty()).then(|| ("delegates", message.to_owned()))
    }
}
