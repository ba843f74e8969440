//! What the kernel writes of a CPU: samples, and what becomes of processes.
//!
//! A sample of a thread of the kernel has no registers and no stack. Its layout is read here, since the
//! library that reads the ring expects them in all.

/// Kinds of records, and the mark of a name that came with another program.
const LOST: u32 = 2;
const RENAMED: u32 = 3;
const EXITED: u32 = 4;
const SAMPLE: u32 = 9;
const BY_EXEC: u16 = 1 << 13;

/// What stands in a chain before the addresses of the kernel, and of the process.
const IN_KERNEL: u64 = -128_i64 as u64;
const IN_PROCESS: u64 = -512_i64 as u64;

/// All from here on are such marks.
const MARKS: u64 = -4095_i64 as u64;

/// The registers that unwinding needs, as the kernel numbers them: the frame pointer, the stack pointer
/// and the place in the program.
#[cfg(target_arch = "x86_64")]
pub(crate) const REGISTERS: [u32; 3] = [6, 7, 8];

/// The same, with the return address behind the frame pointer.
#[cfg(target_arch = "aarch64")]
pub(crate) const REGISTERS: [u32; 4] = [29, 30, 31, 32];

/// The registers of a process with addresses of 64 bits.
const ABI_64: u64 = 2;

/// What happened on a CPU.
#[derive(Debug, PartialEq)]
pub(crate) enum Record<'a> {
    Sample(Sample<'a>),
    /// A thread has another name; with `by_exec` its process runs another program.
    Renamed {
        pid: u32,
        tid: u32,
        by_exec: bool,
    },
    Exited {
        pid: u32,
        tid: u32,
    },
    /// So many records found no room.
    Lost(u64),
}

/// What a thread did at a moment.
#[derive(Debug, PartialEq)]
pub(crate) struct Sample<'a> {
    pub(crate) pid: u32,
    pub(crate) tid: u32,
    /// Addresses in the kernel, the innermost first.
    pub(crate) kernel: Vec<u64>,
    /// Addresses in the process, found by frame pointers.
    pub(crate) chain: Vec<u64>,
    /// The process's registers, if it has any that can be unwound from.
    pub(crate) registers: Option<[u64; REGISTERS.len()]>,
    /// The stack from the stack pointer on, as far as it was copied.
    pub(crate) stack: &'a [u8],
}

/// Reads a record. None if it is of no interest, or is cut off.
pub(crate) fn read(kind: u32, marks: u16, bytes: &[u8]) -> Option<Record<'_>> {
    let mut bytes = Bytes(bytes);
    match kind {
        SAMPLE => sample(&mut bytes).map(Record::Sample),
        RENAMED => Some(Record::Renamed {
            pid: bytes.u32()?,
            tid: bytes.u32()?,
            by_exec: marks & BY_EXEC != 0,
        }),
        EXITED => {
            let (pid, _parent, tid) = (bytes.u32()?, bytes.u32()?, bytes.u32()?);
            Some(Record::Exited { pid, tid })
        }
        LOST => {
            let _id = bytes.u64()?;
            bytes.u64().map(Record::Lost)
        }
        _ => None,
    }
}

fn sample<'a>(bytes: &mut Bytes<'a>) -> Option<Sample<'a>> {
    let (pid, tid) = (bytes.u32()?, bytes.u32()?);
    let (mut kernel, mut chain) = (Vec::new(), Vec::new());
    let mut is_kernel = None;
    for _ in 0..bytes.u64()? {
        match (bytes.u64()?, is_kernel) {
            (IN_KERNEL, _) => is_kernel = Some(true),
            (IN_PROCESS, _) => is_kernel = Some(false),
            (MARKS.., _) => is_kernel = None,
            (address, Some(true)) => kernel.push(address),
            (address, Some(false)) => chain.push(address),
            (_, None) => {}
        }
    }
    let abi = bytes.u64()?;
    let mut registers = [0; REGISTERS.len()];
    if abi != 0 {
        for register in &mut registers {
            *register = bytes.u64()?;
        }
    }
    let room = usize::try_from(bytes.u64()?).ok()?;
    let stack = match room {
        0 => &[][..],
        room => {
            let stack = bytes.take(room)?;
            &stack[..usize::try_from(bytes.u64()?).ok()?.min(room)]
        }
    };
    Some(Sample {
        pid,
        tid,
        kernel,
        chain,
        registers: (abi == ABI_64).then_some(registers),
        stack,
    })
}

/// What is left of a record.
struct Bytes<'a>(&'a [u8]);

impl<'a> Bytes<'a> {
    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(taken)
    }

    fn u32(&mut self) -> Option<u32> {
        let bytes = self.take(4)?.try_into().ok()?;
        Some(u32::from_ne_bytes(bytes))
    }

    fn u64(&mut self) -> Option<u64> {
        let bytes = self.take(8)?.try_into().ok()?;
        Some(u64::from_ne_bytes(bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(words: &[u64]) -> Vec<u8> {
        words.iter().flat_map(|word| word.to_ne_bytes()).collect()
    }

    const WHO: u64 = 7 | 8 << 32;

    #[test]
    fn a_sample_has_what_both_sides_did() {
        let count = REGISTERS.len() as u64;
        let mut words = vec![
            WHO, 6, IN_KERNEL, 0xf1, 0xf2, IN_PROCESS, 0xa1, 0xa2, ABI_64,
        ];
        words.extend(1..=count);
        words.extend([16, 0xb1, 0xb2, 8]);
        let bytes = bytes(&words);
        let Some(Record::Sample(sample)) = read(SAMPLE, 0, &bytes) else {
            panic!("it is a sample");
        };
        assert_eq!((sample.pid, sample.tid), (7, 8));
        assert_eq!(
            (sample.kernel, sample.chain),
            (vec![0xf1, 0xf2], vec![0xa1, 0xa2])
        );
        let registers = sample.registers.unwrap();
        assert!(registers.into_iter().eq(1..=count));
        assert_eq!(sample.stack, 0xb1_u64.to_ne_bytes());
        for end in (0..bytes.len()).step_by(8) {
            assert_eq!(read(SAMPLE, 0, &bytes[..end]), None, "cut at {end}");
        }
    }

    #[test]
    fn a_thread_of_the_kernel_has_neither_registers_nor_stack() {
        let bytes = bytes(&[WHO, 2, IN_KERNEL, 0xf1, 0, 0]);
        let Some(Record::Sample(sample)) = read(SAMPLE, 0, &bytes) else {
            panic!("it is a sample");
        };
        assert_eq!(sample.kernel, [0xf1]);
        assert_eq!((sample.registers, sample.stack), (None, &[][..]));
    }

    #[test]
    fn processes_come_and_go() {
        let words = bytes(&[WHO, 0]);
        let renamed = Record::Renamed {
            pid: 7,
            tid: 8,
            by_exec: true,
        };
        assert_eq!(read(RENAMED, BY_EXEC, &words), Some(renamed));
        let words = bytes(&[7 | 1 << 32, 8 | 1 << 32, 0]);
        assert_eq!(
            read(EXITED, 0, &words),
            Some(Record::Exited { pid: 7, tid: 8 })
        );
        assert_eq!(read(LOST, 0, &bytes(&[1, 5])), Some(Record::Lost(5)));
        assert_eq!(read(1, 0, &bytes(&[1, 5])), None);
    }
}
