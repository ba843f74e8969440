//! Distinguishes words from random strings by their letter pair frequencies.

/// The rarity of each letter pair in prose, indexed by `a` to `z` and space. Each base-36 digit is
/// four times the negative logarithm of the pair's frequency.
const BIGRAM_COST: [[u8; 27]; 27] = [
    *b"xfcdulfwfzfbb8zgzaa7giopds9",
    *b"atoq4uvvgiuaqr9mvfjsavvv8uf",
    *b"atks7su7iybbtu5lyddbhswykyg",
    *b"elqf7pjrdwskmochxf9lgspygy3",
    *b"doeciglnjwveeaojh88ckilhiz5",
    *b"bwovdfrx7xnjpu6uxdmefxxwpx4",
    *b"crks6mmfawrjjfbnqadjcrswtp5",
    *b"6srz3xyyazyury9vzlnhpyxzmz9",
    *b"lhbfdegzyzqbf6ckzd76zftqzln",
    *b"akkk6ikkjkkkhk5kkk6kckkkkkj",
    *b"emrs3srratrltbnptq9rftruru8",
    *b"awhd7hwq9yo9qw8jylbfcmozfv9",
    *b"8cqj4wvxcxxnhobawvdmgwxwqx9",
    *b"byf88iaujynjoh8pxuc9hmszhz7",
    *b"ljffi9gzkxgeb7ggz8ebbjckjz9",
    *b"7rip8rrhetqanr7dt7cdeouujub",
    *b"ooonnooooooeooooonno0oooook",
    *b"crgf5ofsayllji9mzhbcggnzfz6",
    *b"dwho9rugezhnpqdhqoe8hyizlz3",
    *b"cujt9qv5czzjsucjzdbfnzlziy5",
    *b"ihef8lgvexxab8ndx987wxvrxxo",
    *b"7tqp1trsattrmpjkspprpsqtptk",
    *b"9xutbww38xxmtcdwxcfwxxuxxxa",
    *b"emekdnnlfoonlon5pjh5mkok8pb",
    *b"gmkndksrovpmjjjbvi8anpnvvs2",
    *b"7kkk4jkkbkkgkgakkkekbkkkjkd",
    *b"9ddgfdifaqjeecafoeb8jlbxpsa",
];

/// Maximum average rarity of the letter pairs in a word.
const MEAN_COST_MAX: u32 = 16;

/// Whether `text` looks like one or more words. Only letters and spaces are considered.
pub(crate) fn is_word(text: &str) -> bool {
    let letters = text.bytes().filter_map(|byte| match byte {
        b' ' => Some(26),
        byte if byte.is_ascii_alphabetic() => Some(usize::from(byte.to_ascii_lowercase() - b'a')),
        _ => None,
    });
    let mut before = None;
    let mut pairs = 0;
    let mut sum = 0;
    for letter in letters {
        if let Some(before) = before.replace(letter) {
            pairs += 1;
            sum += char::from(BIGRAM_COST[before][letter])
                .to_digit(36)
                .unwrap_or_default();
        }
    }
    sum <= pairs * MEAN_COST_MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_letters_are_not_words() {
        for word in [
            "",
            "a",
            "users",
            "getquote",
            "productcatalogservice",
            "Benutzer",
            "oteldemo",
        ] {
            assert!(is_word(word), "{word}");
        }
        for noise in ["fdklsd", "ljgdflgjf", "xkcdqwz", "zxcvbnm"] {
            assert!(!is_word(noise), "{noise}");
        }
    }
}
