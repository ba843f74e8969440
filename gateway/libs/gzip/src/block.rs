//! Collects literals and matches, and writes them as a block with dynamic Huffman codes.

use crate::huffman::HuffmanCode;

/// A block ends at this many tokens, so that its codes follow changes in the data.
const TOKENS_MAX: usize = 1 << 15;

const END_OF_BLOCK: usize = 256;
const LITERAL_SYMBOLS: usize = 286;

/// The distance symbol of a literal. It does not exist in deflate, and takes no bits.
const NO_DISTANCE: usize = 31;

const WORD_BITS_MAX: u8 = 15;
const TOKEN_BYTES_MAX: usize = 6;
const HEADER_BYTES_MAX: usize = 512;

/// The order in which a header lists the code that encodes the code lengths.
const HEADER_ORDER: [usize; 19] = [
    16, 17, 18, 0, 8, 7, 9, 6, 10, 5, 11, 4, 12, 3, 13, 2, 14, 1, 15,
];

/// A literal or a match. Both have the same form, so that writing them needs no branch.
#[derive(Clone, Copy)]
struct Token(u32);

impl Token {
    fn new(value: usize, distance_symbol: usize, distance_extra: usize) -> Self {
        Self((value | distance_symbol << 9 | distance_extra << 14) as u32)
    }

    /// A literal, or 253 plus the length of a match.
    fn value(self) -> usize {
        self.0 as usize & 511
    }

    fn distance_symbol(self) -> usize {
        (self.0 >> 9) as usize & 31
    }

    fn distance_extra(self) -> u64 {
        u64::from(self.0 >> 14)
    }
}

#[derive(Default)]
pub(crate) struct BlockWriter {
    tokens: Vec<Token>,
    scratch: Vec<u8>,
    /// The bits of the previous block that did not fill a byte, and their number.
    carry: (u64, u8),
}

impl BlockWriter {
    pub(crate) fn is_full(&self) -> bool {
        self.tokens.len() >= TOKENS_MAX
    }

    #[inline]
    pub(crate) fn push_literal(&mut self, byte: u8) {
        self.tokens
            .push(Token::new(usize::from(byte), NO_DISTANCE, 0));
    }

    /// Removes the last token if it is this literal, and returns whether it did.
    #[inline]
    pub(crate) fn pop_literal(&mut self, byte: u8) -> bool {
        self.tokens
            .pop_if(|token| token.value() == usize::from(byte))
            .is_some()
    }

    #[inline]
    pub(crate) fn push_match(&mut self, length: usize, distance: usize) {
        let offset = distance - 1;
        let extra_bits = (offset | 2).ilog2() as usize - 1;
        let symbol = 2 * extra_bits + (offset >> extra_bits);
        self.tokens.push(Token::new(
            253 + length,
            symbol,
            offset & ((1 << extra_bits) - 1),
        ));
    }

    pub(crate) fn write_block(&mut self, is_last: bool, output: &mut Vec<u8>) {
        let (literals, distances) = self.build_codes();
        let values: [(u32, u8); 512] = std::array::from_fn(|value| {
            let (symbol, extra_bits) = symbol_of_value(value);
            let extra = value as u32 & ((1 << extra_bits) - 1);
            let length = literals.lengths[symbol];
            (
                u32::from(literals.words[symbol]) | extra << length,
                length + extra_bits,
            )
        });
        let distance_bits: [u8; 32] =
            std::array::from_fn(|symbol| match distances.lengths[symbol] {
                0 => 0,
                length => length + (symbol as u8 / 2).saturating_sub(1),
            });

        let capacity = self.tokens.len() * TOKEN_BYTES_MAX + HEADER_BYTES_MAX;
        self.scratch.resize(capacity.max(self.scratch.len()), 0);
        let (pending, pending_bits) = self.carry;
        let mut bits = BitWriter {
            buffer: &mut self.scratch,
            written: 0,
            pending,
            pending_bits,
        };

        bits.write(0b100 | u64::from(is_last), 3);
        let literal_lengths = &literals.lengths[..literals.used_symbols()];
        write_code_lengths(
            literal_lengths,
            &distances.lengths[..distances.used_symbols()],
            &mut bits,
        );

        for token in self.tokens.drain(..) {
            let (word, word_bits) = values[token.value()];
            let symbol = token.distance_symbol();
            let distance = u64::from(distances.words[symbol])
                | token.distance_extra() << distances.lengths[symbol];
            bits.write(
                u64::from(word) | distance << word_bits,
                word_bits + distance_bits[symbol],
            );
        }
        bits.write(
            literals.words[END_OF_BLOCK].into(),
            literals.lengths[END_OF_BLOCK],
        );
        if is_last {
            bits.write(0, (8 - bits.pending_bits) % 8);
        }

        self.carry = (bits.pending, bits.pending_bits);
        output.extend_from_slice(&bits.buffer[..bits.written]);
    }

    fn build_codes(&self) -> (HuffmanCode<LITERAL_SYMBOLS>, HuffmanCode<32>) {
        let mut values = [0; 512];
        let mut distances = [0; 32];
        for token in &self.tokens {
            values[token.value()] += 1;
            distances[token.distance_symbol()] += 1;
        }
        distances[NO_DISTANCE] = 0;

        let mut literals = [0; LITERAL_SYMBOLS];
        literals[END_OF_BLOCK] = 1;
        for (value, count) in values.into_iter().enumerate() {
            literals[symbol_of_value(value).0] += count;
        }

        (
            HuffmanCode::new(&literals, WORD_BITS_MAX),
            HuffmanCode::new(&distances, WORD_BITS_MAX),
        )
    }
}

/// The symbol for a [`Token::value`], and the number of the value's low bits that follow it.
fn symbol_of_value(value: usize) -> (usize, u8) {
    match value.checked_sub(256) {
        None => (value, 0),
        Some(255) => (285, 0),
        Some(offset) => {
            let extra_bits = (offset | 4).ilog2() as usize - 2;
            (
                257 + 4 * extra_bits + (offset >> extra_bits),
                extra_bits as u8,
            )
        }
    }
}

#[inline]
fn write_code_lengths(literals: &[u8], distances: &[u8], bits: &mut BitWriter<'_>) {
    let runs = encode_runs(&[literals, distances].concat());
    let mut frequencies = [0; HEADER_ORDER.len()];
    for (symbol, ..) in &runs {
        frequencies[*symbol] += 1;
    }
    let code = HuffmanCode::new(&frequencies, 7);

    bits.write(literals.len() as u64 - 257, 5);
    bits.write(distances.len() as u64 - 1, 5);
    bits.write(HEADER_ORDER.len() as u64 - 4, 4);
    for symbol in HEADER_ORDER {
        bits.write(code.lengths[symbol].into(), 3);
    }

    for (symbol, extra, extra_bits) in runs {
        bits.write(code.words[symbol].into(), code.lengths[symbol]);
        bits.write(extra as u64, extra_bits);
    }
}

/// Run-length encodes code lengths as symbols, each with the value and number of its extra bits.
fn encode_runs(lengths: &[u8]) -> Vec<(usize, usize, u8)> {
    let mut symbols = Vec::with_capacity(lengths.len());
    for run in lengths.chunk_by(u8::eq) {
        let length = usize::from(run[0]);
        let mut remaining = run.len();
        while remaining > 0 {
            let (symbol, counts, extra_bits) = match (length, remaining) {
                (0, 11..) => (18, 11..=138, 7),
                (0, 3..) => (17, 3..=10, 3),
                (_, 3..) if remaining < run.len() => (16, 3..=6, 2),
                _ => (length, 1..=1, 0),
            };
            let count = remaining.min(*counts.end());
            symbols.push((symbol, count - counts.start(), extra_bits));
            remaining -= count;
        }
    }
    symbols
}

struct BitWriter<'a> {
    buffer: &'a mut [u8],
    written: usize,
    pending: u64,
    pending_bits: u8,
}

impl BitWriter<'_> {
    /// Writes up to 56 bits.
    #[inline]
    fn write(&mut self, value: u64, bits: u8) {
        self.pending |= value << self.pending_bits;
        self.pending_bits += bits;
        self.buffer[self.written..self.written + 8].copy_from_slice(&self.pending.to_le_bytes());

        self.written += usize::from(self.pending_bits / 8);
        self.pending >>= self.pending_bits & !7;
        self.pending_bits &= 7;
    }
}
