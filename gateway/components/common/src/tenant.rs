//! The `tenant` block of receivers.

use std::str::FromStr;

use http::HeaderName;

use crate::ArgumentError;

/// Where to read the tenant ID from. This block is specific to Corten.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Tenant {
    /// The HTTP header or gRPC metadata key that holds the tenant ID.
    #[attr(default = "X-Scope-OrgID")]
    pub header: String,
}

impl Tenant {
    fn check(&self) -> Result<(), ArgumentError> {
        self.name().map(drop).map_err(|why| ("header", why))
    }

    /// Returns the header name.
    ///
    /// # Errors
    /// Fails if it is not a valid header name.
    pub fn name(&self) -> Result<HeaderName, String> {
        HeaderName::from_str(&self.header)
            .map_err(|_| format!("is not a valid HTTP header name: {:?}", self.header))
    }
}
