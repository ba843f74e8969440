//! Collects literals and matches, and writes them as a block with dynamic Huffman codes.

use crate::huffman::HuffmanCode;

/// A block ends soon after this many tokens, so that its codes follow changes in the data.
const BLOCK_TOKENS: u16 = 44 << 10;

/// Every `u16` is a valid index.
const TOKEN_CAPACITY: usize = 1 << 16;

const END_OF_BLOCK: usize = 256;
const LITERAL_SYMBOLS: usize = 286;

/// The [`Token::value`] of the first distance symbol.
const FIRST_DISTANCE: usize = 512;
const DISTANCE_SYMBOLS: usize = 30;

/// A power of two above every [`Token::value`].
const VALUES: usize = 1024;

const WORD_BITS_MAX: u8 = 15;
const TOKEN_BYTES_MAX: usize = 4;
const HEADER_BYTES_MAX: usize = 512;

/// The order in which a header lists the code that encodes the code lengths.
const HEADER_ORDER: [usize; 19] = [
    16, 17, 18, 0, 8, 7, 9, 6, 10, 5, 11, 4, 12, 3, 13, 2, 14, 1, 15,
];

/// A literal, a length or a distance. All have one form, so that writing them needs no branch.
#[derive(Clone, Copy)]
struct Token(u32);

impl Token {
    /// A literal, 253 plus a length, or [`FIRST_DISTANCE`] plus a distance symbol.
    fn value(self) -> usize {
        self.0 as usize % VALUES
    }

    /// The low bits of a distance.
    fn extra(self) -> u32 {
        self.0 >> 16
    }
}

/// Appends tokens to a block. A byte of input makes at most one token.
pub(crate) struct TokenSink<'a> {
    tokens: &'a mut [u32; TOKEN_CAPACITY],
    count: u16,
}

impl TokenSink<'_> {
    #[inline(always)]
    fn push(&mut self, token: Token) {
        self.tokens[usize::from(self.count)] = token.0;
        self.count += 1;
    }

    #[inline(always)]
    pub(crate) fn push_literal(&mut self, byte: u8) {
        self.push(Token(byte.into()));
    }

    /// Removes the last token if it is this literal, and returns whether it did.
    #[inline(always)]
    pub(crate) fn pop_literal(&mut self, byte: u8) -> bool {
        let is_last = self.count > 0 && self.tokens[usize::from(self.count - 1)] == u32::from(byte);
        if is_last {
            self.count -= 1;
        }
        is_last
    }

    #[inline(always)]
    pub(crate) fn push_match(&mut self, length: u16, distance: u16) {
        let offset = u32::from(distance - 1);
        let extra_bits = (offset >> 1 | 1).ilog2();
        let symbol = 2 * extra_bits + (offset >> extra_bits);
        let extra = offset & !(u32::MAX << extra_bits);
        self.push(Token(253 + u32::from(length)));
        self.push(Token(FIRST_DISTANCE as u32 | symbol | extra << 16));
    }
}

/// How a [`Token::value`] is written.
#[derive(Clone, Copy, Default)]
struct TokenCode {
    word: u32,
    /// Multiplying by this moves [`Token::extra`] behind the word.
    extra_factor: u16,
    /// At most 28, including the extra bits.
    bits: u8,
}

pub(crate) struct BlockWriter {
    tokens: Box<[u32; TOKEN_CAPACITY]>,
    count: u16,
    scratch: Vec<u8>,
    /// The bits of the previous block that did not fill a byte, and their number.
    carry: (u64, u8),
}

impl Default for BlockWriter {
    fn default() -> Self {
        let tokens = vec![0; TOKEN_CAPACITY].try_into();
        Self {
            tokens: tokens.expect("the lengths are equal"),
            count: 0,
            scratch: Vec::new(),
            carry: (0, 0),
        }
    }
}

impl BlockWriter {
    pub(crate) fn reset(&mut self) {
        self.count = 0;
        self.carry = (0, 0);
    }

    pub(crate) fn is_full(&self) -> bool {
        self.count >= BLOCK_TOKENS
    }

    /// Lets `fill` append the tokens of one chunk. The sink keeps their count in a register.
    #[inline(always)]
    pub(crate) fn append(&mut self, fill: impl FnOnce(&mut TokenSink<'_>)) {
        let mut sink = TokenSink {
            tokens: &mut self.tokens,
            count: self.count,
        };
        fill(&mut sink);
        self.count = sink.count;
    }

    pub(crate) fn write_block(&mut self, is_last: bool, output: &mut Vec<u8>) {
        let tokens = &self.tokens[..usize::from(std::mem::take(&mut self.count))];
        let (literals, distances) = build_codes(tokens);

        let capacity = tokens.len() * TOKEN_BYTES_MAX + HEADER_BYTES_MAX;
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

        write_tokens(tokens, &tabulate_codes(&literals, &distances), &mut bits);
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
}

fn build_codes(tokens: &[u32]) -> (HuffmanCode<LITERAL_SYMBOLS>, HuffmanCode<DISTANCE_SYMBOLS>) {
    let mut counts = [0; VALUES];
    for token in tokens {
        counts[Token(*token).value()] += 1;
    }

    let mut literals = [0; LITERAL_SYMBOLS];
    literals[END_OF_BLOCK] = 1;
    for (value, count) in counts[..FIRST_DISTANCE].iter().enumerate() {
        literals[symbol_of_value(value).0] += count;
    }
    let distances = std::array::from_fn(|symbol| counts[FIRST_DISTANCE + symbol]);

    (
        HuffmanCode::new(&literals, WORD_BITS_MAX),
        HuffmanCode::new(&distances, WORD_BITS_MAX),
    )
}

fn tabulate_codes(
    literals: &HuffmanCode<LITERAL_SYMBOLS>,
    distances: &HuffmanCode<DISTANCE_SYMBOLS>,
) -> [TokenCode; VALUES] {
    let mut codes = [TokenCode::default(); VALUES];
    for (value, code) in codes[..FIRST_DISTANCE].iter_mut().enumerate() {
        let (symbol, extra_bits) = symbol_of_value(value);
        let extra = value as u32 & ((1 << extra_bits) - 1);
        let length = literals.lengths[symbol];
        code.word = u32::from(literals.words[symbol]) | extra << length;
        code.bits = length + extra_bits;
    }

    for (symbol, length) in distances.lengths.into_iter().enumerate() {
        codes[FIRST_DISTANCE + symbol] = TokenCode {
            word: distances.words[symbol].into(),
            extra_factor: 1 << length,
            bits: length + (symbol as u8 / 2).saturating_sub(1),
        };
    }
    codes
}

#[inline(always)]
fn write_tokens(tokens: &[u32], codes: &[TokenCode; VALUES], bits: &mut BitWriter<'_>) {
    let encode = |token: Token| {
        let code = codes[token.value()];
        let extra = token.extra() * u32::from(code.extra_factor);
        (u64::from(code.word | extra), code.bits % 32)
    };

    let (pairs, odd) = tokens.as_chunks();
    for [first, second] in pairs {
        let (first, first_bits) = encode(Token(*first));
        let (second, second_bits) = encode(Token(*second));
        bits.write(first | second << first_bits, first_bits + second_bits);
    }
    for token in odd {
        let (word, word_bits) = encode(Token(*token));
        bits.write(word, word_bits);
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
