//! An OTLP profiles request. It is not an [`OtlpPayload`](super::OtlpPayload), because its shared
//! dictionary rules out the merging and splitting that the other signals allow.

use std::sync::Arc;

use bytes::Bytes;
use protos::{MemoryMeter, Resource, Unmetered, profiles};

use super::{BatchContext, Codec, OtlpFrame, Payload, Refusal, WorkingMemory};

/// A request that has passed [`profiles::check`] and [`profiles::inline_strings`].
#[derive(Debug)]
pub struct OtlpProfilesPayload {
    /// The number of profiles.
    pub items: u64,
    /// The request as it is stored and sent.
    pub frame: OtlpFrame,
    /// The uncompressed request.
    pub body: Bytes,
}

impl OtlpProfilesPayload {
    /// Creates an uncompressed request.
    pub fn plain(items: u64, body: Bytes) -> Self {
        let frame = OtlpFrame {
            codec: Codec::Identity,
            bytes: body.clone(),
            plain_length: body.len() as u64,
        };
        Self { items, frame, body }
    }

    /// Splits the request by resource. The parts are charged to `context`, because shared
    /// dictionary entries can make them much larger than the request.
    pub(super) fn partition(
        self: &Arc<Self>,
        context: &mut BatchContext,
        mut part_of: impl FnMut(Resource<'_>) -> usize,
    ) -> Result<Vec<(usize, Payload)>, Refusal> {
        let request = context.reservation.as_ref();
        let mut memory = request.map(|request| WorkingMemory::new(request.budget(), context));
        let meter: &mut dyn MemoryMeter = match &mut memory {
            Some(memory) => memory,
            None => &mut Unmetered,
        };

        let parts = profiles::split(&self.body, meter, |resource| part_of(resource) as u64);
        if let [only] = &parts[..]
            && only.body == self.body
        {
            return Ok(vec![(
                only.bucket as usize,
                Payload::OtlpProfiles(self.clone()),
            )]);
        }

        if let Some(memory) = memory {
            memory.attach(context, parts.iter().map(|part| part.body.len()).sum())?;
        }

        let parts = parts.into_iter().map(|part| {
            (
                part.bucket as usize,
                Payload::from(Self::plain(part.items, part.body)),
            )
        });
        Ok(parts.collect())
    }
}

impl From<OtlpProfilesPayload> for Payload {
    fn from(profiles: OtlpProfilesPayload) -> Self {
        Self::OtlpProfiles(Arc::new(profiles))
    }
}
