//! Messages made of several buffers, which are written to the socket without copying.

use std::{
    collections::{BTreeMap, VecDeque},
    io::IoSlice,
    sync::Arc,
};

use bytes::{Buf, Bytes};
use parking_lot::{Mutex, MutexGuard};

/// The size from which tracking a buffer is cheaper than copying it.
const SHARED_MIN: usize = 8 << 10;

/// A sequence of buffers that is read as one.
#[derive(Clone, Debug, Default)]
pub struct BufferChain {
    /// The buffers, none of which is empty.
    parts: VecDeque<Bytes>,
    length: usize,
}

impl BufferChain {
    pub(super) fn push(&mut self, part: Bytes) {
        self.length += part.len();
        self.parts.extend((!part.is_empty()).then_some(part));
    }
}

impl Buf for BufferChain {
    fn remaining(&self) -> usize {
        self.length
    }

    fn chunk(&self) -> &[u8] {
        self.parts.front().map_or(&[], |part| part)
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        for (slice, part) in slices.iter_mut().zip(&self.parts) {
            *slice = IoSlice::new(part);
        }
        slices.len().min(self.parts.len())
    }

    fn advance(&mut self, mut bytes: usize) {
        self.length -= bytes;
        while let Some(part) = self.parts.pop_front_if(|part| part.len() <= bytes) {
            bytes -= part.len();
        }
        if let Some(part) = self.parts.front_mut() {
            part.advance(bytes);
        }
    }
}

/// The large buffers of a connection's messages, by memory address. h2 only passes slices to the
/// stream, and this lets the stream recover a reference-counted buffer instead of copying.
#[derive(Clone, Debug, Default)]
pub(super) struct BufferRegistry(Arc<Mutex<BTreeMap<usize, Bytes>>>);

/// Keeps buffers registered until it is dropped.
pub(super) struct RegisteredBuffer {
    registry: BufferRegistry,
    addresses: Vec<usize>,
}

impl BufferRegistry {
    pub(super) fn register(&self, message: &BufferChain) -> RegisteredBuffer {
        let large = message.parts.iter().filter(|part| part.len() >= SHARED_MIN);
        let enter = |part: &Bytes| {
            self.parts().insert(part.as_ptr().addr(), part.clone());
            part.as_ptr().addr()
        };
        RegisteredBuffer {
            registry: self.clone(),
            addresses: large.map(enter).collect(),
        }
    }

    /// Returns `slice` as a shared buffer, if it lies within a registered one.
    pub(super) fn share(&self, slice: &[u8]) -> Option<Bytes> {
        if slice.len() < SHARED_MIN {
            return None;
        }
        let parts = self.parts();
        let address = slice.as_ptr().addr();
        let (begin, part) = parts.range(..=address).next_back()?;
        (address + slice.len() <= begin + part.len()).then(|| part.slice_ref(slice))
    }

    fn parts(&self) -> MutexGuard<'_, BTreeMap<usize, Bytes>> {
        self.0.lock()
    }
}

impl Drop for RegisteredBuffer {
    fn drop(&mut self) {
        for address in &self.addresses {
            self.registry.parts().remove(address);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(all: &[Bytes]) -> BufferChain {
        let mut parts = BufferChain::default();
        all.iter().for_each(|part| parts.push(part.clone()));
        parts
    }

    #[test]
    fn parts_are_read_as_one_in_steps_of_any_size() {
        let all = ["ab", "", "c", "defg", ""].map(Bytes::from);
        for step in 1..=7 {
            let mut parts = parts(&all);
            let mut read = Vec::new();
            while parts.has_remaining() {
                let mut slices = [IoSlice::new(&[]); 2];
                let count = parts.chunks_vectored(&mut slices);
                let bytes = slices[..count].iter().flat_map(|slice| slice.iter());
                let before = read.len();
                read.extend(bytes.take(step));
                parts.advance(read.len() - before);
            }
            assert_eq!((&read[..], parts.chunk()), (&b"abcdefg"[..], &[][..]));
        }
    }

    #[test]
    fn only_slices_of_registered_parts_are_shared() {
        let registry = BufferRegistry::default();
        let all = Bytes::from(vec![1; 4 * SHARED_MIN]);
        let eighths = |from: usize, to: usize| &all[from * SHARED_MIN / 2..to * SHARED_MIN / 2];
        let registered = registry.register(&parts(&[all.slice_ref(eighths(2, 6))]));
        let shared = registry.share(eighths(3, 6)).unwrap();
        assert_eq!(shared.as_ptr_range(), eighths(3, 6).as_ptr_range());
        for (from, to) in [(0, 2), (1, 4), (4, 7), (6, 8), (3, 4)] {
            assert_eq!(registry.share(eighths(from, to)), None, "{from}..{to}");
        }
        drop(registered);
        assert_eq!(registry.share(eighths(3, 6)), None);
    }
}
