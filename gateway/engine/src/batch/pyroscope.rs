//! Profiles for Pyroscope, with the labels of the profiled process.

use std::sync::Arc;

use bytes::Bytes;

use super::Labels;

/// The key in a queued profile's metadata for the path and query of an `/ingest` request.
pub const INGEST_PATH_KEY: &str = ":path";

/// One or more profiles. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PyroscopePayload {
    profiles: Arc<[LabeledProfile]>,
}

/// A profile with its labels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LabeledProfile {
    /// The labels, including `service_name`, and `__name__` for the profile type.
    pub labels: Labels,
    /// The profile as it was received.
    pub content: ProfileContent,
}

/// A profile in its received format. Pyroscope has a separate API for each.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProfileContent {
    /// A pprof profile, for the push API.
    Pprof {
        /// The ID that the client assigned. May be empty.
        id: String,
        /// The profile, compressed or not.
        bytes: Bytes,
    },
    /// A request to `/ingest`, which supports several formats and declares its own.
    Ingest {
        /// The URL-encoded query parameters, except for `name`.
        query: String,
        /// The `Content-Type` of the request.
        content_type: String,
        /// The body of the request.
        body: Bytes,
    },
}

impl PyroscopePayload {
    /// Creates a payload from profiles.
    pub fn new(profiles: Vec<LabeledProfile>) -> Self {
        Self {
            profiles: profiles.into(),
        }
    }

    /// The profiles.
    pub fn profiles(&self) -> &[LabeledProfile] {
        &self.profiles
    }
}

impl ProfileContent {
    /// The profile's bytes.
    pub fn bytes(&self) -> &Bytes {
        match self {
            Self::Pprof { bytes, .. } => bytes,
            Self::Ingest { body, .. } => body,
        }
    }
}
