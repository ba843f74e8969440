//! From the registers and a piece of the stack to the addresses from which functions were called.

use framehop::{CacheNative, FrameAddress, MayAllocateDuringUnwind, UnwindRegsNative};
use framehop::{Unwinder as _, UnwinderNative};

use crate::record::{REGISTERS, Sample};

/// What knows how to leave the functions of one binary.
pub(crate) type Unwinder = UnwinderNative<Vec<u8>, MayAllocateDuringUnwind>;

/// Frames of a stack; what is deeper recurses, and says nothing new.
const FRAMES_MAX: usize = 256;

/// What unwinding remembers.
pub(crate) struct Unwinding {
    cache: CacheNative<MayAllocateDuringUnwind>,
    /// For code of which nothing is known: by frame pointers.
    plain: Unwinder,
}

/// Where an address leads.
pub(crate) enum Code<'a> {
    /// Into a binary, at this address of its own.
    Binary(&'a Unwinder, u64),
    /// Into code that is in no binary, or in one that says nothing about its frames.
    Other,
}

impl Unwinding {
    pub(crate) fn new() -> Self {
        Self {
            cache: CacheNative::new(),
            plain: Unwinder::new(),
        }
    }

    /// The addresses of a process's frames, the innermost first; all but that are return addresses.
    /// `code` says where an address leads, if to any code.
    pub(crate) fn addresses<'a>(
        &mut self,
        sample: &Sample<'_>,
        code: impl Fn(u64) -> Option<Code<'a>>,
    ) -> Vec<u64> {
        let Some(registers) = sample.registers else {
            return sample.chain.clone();
        };
        let (found, is_whole) = self.walk(registers, sample.stack, code);
        if is_whole {
            return found;
        }
        join(found, &sample.chain)
    }

    /// The addresses that unwinding finds, and whether it came to the end.
    fn walk<'a>(
        &mut self,
        registers: [u64; REGISTERS.len()],
        stack: &[u8],
        code: impl Fn(u64) -> Option<Code<'a>>,
    ) -> (Vec<u64>, bool) {
        let (mut registers, from, mut address) = start(registers);
        let mut read = |address: u64| {
            let offset = address.checked_sub(from).ok_or(())?;
            let rest = stack.get(usize::try_from(offset).map_err(drop)?..);
            let bytes = rest.and_then(|rest| rest.first_chunk()).ok_or(())?;
            Ok(u64::from_ne_bytes(*bytes))
        };
        let mut found = Vec::new();
        while found.len() < FRAMES_MAX {
            // A return address is behind the call, which may be the last of its function.
            let is_call = !found.is_empty();
            let Some(code) = code(address - u64::from(is_call)) else {
                // The first is where the process is, whatever is there.
                if !is_call {
                    found.push(address);
                }
                return (found, false);
            };
            found.push(address);
            let (unwinder, inside) = match code {
                Code::Binary(unwinder, inside) => (unwinder, inside + u64::from(is_call)),
                Code::Other => (&self.plain, address),
            };
            let place = match is_call {
                true => FrameAddress::from_return_address(inside),
                false => Some(FrameAddress::from_instruction_pointer(inside)),
            };
            let Some(place) = place else {
                return (found, false);
            };
            match unwinder.unwind_frame(place, &mut registers, &mut self.cache, &mut read) {
                Ok(Some(0) | None) => return (found, true),
                Ok(Some(next)) => address = next,
                Err(_) => return (found, false),
            }
        }
        (found, true)
    }
}

/// What unwinding begins with: the registers, the address of the stack and that in the program.
#[cfg(target_arch = "x86_64")]
fn start([frame, stack, place]: [u64; 3]) -> (UnwindRegsNative, u64, u64) {
    (UnwindRegsNative::new(place, stack, frame), stack, place)
}

/// The same.
#[cfg(target_arch = "aarch64")]
fn start([frame, link, stack, place]: [u64; 4]) -> (UnwindRegsNative, u64, u64) {
    (UnwindRegsNative::new(link, stack, frame), stack, place)
}

/// What unwinding found before it broke off, with what frame pointers say about the rest.
fn join(mut found: Vec<u64>, chain: &[u64]) -> Vec<u64> {
    let last = found.last().copied();
    let at = chain.iter().position(|address| Some(*address) == last);
    match at {
        Some(at) => found.extend(&chain[at + 1..]),
        None if chain.len() > found.len() => return chain.to_vec(),
        None => {}
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frame_pointers_go_on_where_unwinding_breaks_off() {
        assert_eq!(join(vec![1, 2, 3], &[1, 3, 4, 5]), [1, 2, 3, 4, 5]);
        assert_eq!(join(vec![1, 2, 3], &[1, 9]), [1, 2, 3]);
        assert_eq!(join(vec![1], &[1, 7, 8]), [1, 7, 8]);
        assert_eq!(join(vec![1, 2], &[1, 8, 9]), [1, 8, 9]);
        assert_eq!(join(vec![1, 2], &[]), [1, 2]);
    }
}
