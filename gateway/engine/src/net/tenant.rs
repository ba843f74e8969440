//! The request header that names a tenant.

use http::{HeaderMap, HeaderName};

use crate::batch::{Refusal, Tenant};

/// The header with the tenant's name in Mimir, Loki and Tempo.
pub const TENANT_HEADER: HeaderName = HeaderName::from_static("x-scope-orgid");

/// Reads the tenant from the header `name`. Returns `None` if the header is absent.
///
/// # Errors
/// If the header is repeated or its value is not a valid tenant name.
pub fn read(headers: &HeaderMap, name: &HeaderName) -> Result<Option<Tenant>, Refusal> {
    let invalid = |message: String| Refusal::invalid("tenant", format!("header {name} {message}"));
    let mut values = headers.get_all(name).iter();
    let Some(value) = values.next() else {
        return Ok(None);
    };
    if values.next().is_some() {
        return Err(invalid("must not be repeated".to_owned()));
    }

    let text = value
        .to_str()
        .map_err(|_| invalid("contains non-ASCII characters".to_owned()))?;
    let tenant =
        Tenant::new(text).map_err(|error| invalid(format!("is not a valid tenant: {error}")))?;
    if tenant.is_local() {
        return Err(invalid(
            "starts with the reserved prefix (local)".to_owned(),
        ));
    }
    Ok(Some(tenant))
}
