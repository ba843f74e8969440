//! The IDs in object names, which start with the time at which the data was accepted.

use uuid::Uuid;

const TIME_DIGITS: usize = 13;
const HASH_DIGITS: usize = 20;

/// The bits of a version 7 UUID that follow its Unix milliseconds.
const BITS_AFTER_TIME: u32 = 80;

/// Formats a version 7 UUID as a number of fixed length.
pub fn format_number(id: Uuid) -> String {
    let milliseconds = id.as_u128() >> BITS_AFTER_TIME;
    let (_, hash) = id.as_u64_pair();

    format!("{milliseconds:0TIME_DIGITS$}{hash:0HASH_DIGITS$}")
}

/// The Unix milliseconds in an object's key, unless its ID is random.
pub fn parse_time(key: &str) -> Option<i64> {
    let (_, name) = key.rsplit_once('_')?;
    let (id, _) = name.split_once('.')?;
    if id.len() == TIME_DIGITS + HASH_DIGITS {
        return id.get(..TIME_DIGITS)?.parse().ok();
    }

    let id = Uuid::try_parse(id)
        .ok()
        .filter(|id| id.get_version_num() == 7)?;
    Some((id.as_u128() >> BITS_AFTER_TIME) as i64)
}
