//! Encoded OTLP profiles, in the `v1development` schema of OTLP 1.10.
//!
//! The profiles of a request refer by index to one dictionary of stacks, functions and strings.
//! Requests therefore cannot be concatenated, and each part of a split request needs its own
//! dictionary. Resources and scopes are laid out as in the other signals, so [`resources`] reads
//! them once [`inline_strings`] has resolved their attributes.

mod dictionary;
mod inline;
mod split;
#[cfg(test)]
mod tests;

pub use inline::{has_string_references, inline_strings};
pub use split::{select, split};

use crate::check::check_message;
use crate::schema::MessageName;
use crate::{Budget, Counts, Resource, WireError, WireErrorKind, field, resources};

/// The OTLP/HTTP path, relative to the base URL.
pub const HTTP_PATH: &str = "/v1development/profiles";

/// The OTLP/gRPC method path.
pub const GRPC_PATH: &str =
    "/opentelemetry.proto.collector.profiles.v1development.ProfilesService/Export";

/// Why a profiles request is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProfilesError {
    /// The body is malformed or exceeds a limit.
    #[error(transparent)]
    Wire(WireError),
    /// A field has another type. Earlier schemas use the same paths and other field numbers.
    #[error("{0}; the client must use the profiles schema of OTLP 1.10")]
    Schema(WireError),
    /// An index is outside its dictionary table.
    #[error(
        "{field} is {index}, but the dictionary's {table} has {length} entries; check that the client uses the profiles schema of OTLP 1.10"
    )]
    Index {
        /// The field that holds the index.
        field: &'static str,
        /// The index.
        index: i64,
        /// The name of the table.
        table: &'static str,
        /// The number of entries in the table.
        length: u64,
    },
    /// An ID has the wrong length.
    #[error("invalid ID length: profile_id and trace_id must have 16 bytes, and span_id 8")]
    IdLength,
}

/// Validates an `ExportProfilesServiceRequest` and all its dictionary indexes without allocating.
/// Each profile is one item. The other functions of this module expect a validated request.
///
/// # Errors
/// Fails if the request is invalid or exceeds `budget`.
pub fn check(body: &[u8], budget: &Budget) -> Result<Counts, ProfilesError> {
    let counts = check_message(MessageName::ProfilesRequest, body, budget);
    let counts = counts.map_err(|error| match error.reason() {
        WireErrorKind::WireType => ProfilesError::Schema(error),
        _ => ProfilesError::Wire(error),
    })?;
    if counts.invalid > 0 {
        return Err(ProfilesError::IdLength);
    }
    dictionary::check_indexes(body)?;
    Ok(counts)
}

/// The encoded profiles of a resource.
pub fn of_resource(resource: Resource<'_>) -> impl Iterator<Item = &[u8]> {
    resource.scopes().flat_map(|scope| scope.entries())
}

/// The number of profiles in a request.
pub fn count(body: &[u8]) -> u64 {
    resources(body).flat_map(of_resource).count() as u64
}

/// The number of samples in an encoded profile.
pub fn count_samples(profile: &[u8]) -> u64 {
    const SAMPLES: u32 = 2;
    field::all(profile, SAMPLES).count() as u64
}
