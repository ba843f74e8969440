//! UUID generation.

use rand::Rng;

/// Returns a random (version 4) UUID.
pub fn uuid() -> String {
    let bits: u128 = rand::rng().random();
    let bits = bits & !(0xF << 76) & !(0x3 << 62) | 0x4 << 76 | 0x2 << 62;
    let hex = format!("{bits:032x}");
    format!(
        "{}-{}-{}-{}-{}",
        &hex[..8],
        &hex[8..12],
        &hex[12..16],
        &hex[16..20],
        &hex[20..]
    )
}
