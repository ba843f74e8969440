//! Builds the length-limited, canonical Huffman codes of RFC 1951.

/// A code for `N` symbols.
pub(crate) struct HuffmanCode<const N: usize> {
    /// In bits, or 0 for an unused symbol.
    pub(crate) lengths: [u8; N],
    /// Bit-reversed, because deflate writes the least significant bit first.
    pub(crate) words: [u16; N],
}

impl<const N: usize> HuffmanCode<N> {
    pub(crate) fn new(frequencies: &[u32; N], length_max: u8) -> Self {
        let mut code = Self {
            lengths: [0; N],
            words: [0; N],
        };
        assign_lengths(frequencies, length_max, &mut code.lengths);
        assign_words(&code.lengths, &mut code.words);
        code
    }

    /// The number of symbols up to the last one in use.
    pub(crate) fn used_symbols(&self) -> usize {
        self.lengths
            .iter()
            .rposition(|length| *length > 0)
            .map_or(0, |last| last + 1)
    }
}

fn assign_lengths(frequencies: &[u32], length_max: u8, lengths: &mut [u8]) {
    let symbols = frequencies.iter().copied().zip(0_u16..);
    let mut leaves: Vec<(u32, u16)> = symbols.clone().filter(|(weight, _)| *weight > 0).collect();
    // Some decoders reject an incomplete code, and a complete one has at least two symbols.
    let missing = 2_usize.saturating_sub(leaves.len());
    leaves.extend(symbols.filter(|(weight, _)| *weight == 0).take(missing));
    leaves.sort_unstable_by_key(|(weight, symbol)| u64::from(*weight) << 16 | u64::from(*symbol));

    // Raising the weight of the rarest symbols flattens the tree, at a negligible cost in size.
    let mut weight_min = 1;
    let depths = loop {
        let depths = leaf_depths(
            leaves
                .iter()
                .map(|(weight, _)| weight_min.max(*weight))
                .collect(),
        );
        if depths.iter().all(|depth| *depth <= length_max) {
            break depths;
        }
        weight_min *= 2;
    };

    for ((_, symbol), depth) in leaves.into_iter().zip(depths) {
        lengths[usize::from(symbol)] = depth;
    }
}

/// The depth of each leaf in a Huffman tree. The weights must be ascending.
fn leaf_depths(mut weights: Vec<u32>) -> Vec<u8> {
    let leaves = weights.len();
    let root = 2 * leaves - 2;
    weights.resize(root + 1, u32::MAX);

    let mut parents = vec![0; root];
    let mut next_leaf = 0;
    let mut next_inner = leaves;
    for parent in leaves..=root {
        let mut weight = 0;
        for _ in 0..2 {
            let is_leaf = next_leaf < leaves && weights[next_leaf] <= weights[next_inner];
            let child = if is_leaf {
                &mut next_leaf
            } else {
                &mut next_inner
            };
            weight += weights[*child];
            parents[*child] = parent;
            *child += 1;
        }
        weights[parent] = weight;
    }

    let mut depths = vec![0; root + 1];
    for node in (0..root).rev() {
        depths[node] = depths[parents[node]] + 1;
    }
    depths.truncate(leaves);
    depths
}

fn assign_words(lengths: &[u8], words: &mut [u16]) {
    let mut counts = [0_u32; 16];
    for length in lengths {
        counts[usize::from(*length)] += 1;
    }

    let mut next_words = [0_u32; 16];
    for length in 2..16 {
        next_words[length] = (next_words[length - 1] + counts[length - 1]) << 1;
    }

    for (word, length) in words
        .iter_mut()
        .zip(lengths)
        .filter(|(_, length)| **length > 0)
    {
        let next_word = &mut next_words[usize::from(*length)];
        *word = (next_word.reverse_bits() >> (32 - length)) as u16;
        *next_word += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_complete_and_within_the_limit() {
        let skewed: [u32; 24] = std::array::from_fn(|symbol| 1 << symbol);
        let single = std::array::from_fn(|symbol| u32::from(symbol == 5));
        for frequencies in [skewed, single, [0; 24], [1; 24]] {
            for limit in [7, 15] {
                let lengths = HuffmanCode::new(&frequencies, limit).lengths;
                let used = lengths.iter().filter(|length| **length > 0);
                assert_eq!(
                    used.map(|length| 1 << (limit - length)).sum::<u32>(),
                    1 << limit
                );
                assert!(
                    frequencies
                        .iter()
                        .zip(lengths)
                        .all(|(count, length)| *count == 0 || length > 0)
                );
            }
        }
    }
}
