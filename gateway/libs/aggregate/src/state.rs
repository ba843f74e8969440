//! The format in which groups are saved and transferred: a sequence of a version byte and a
//! MessagePack pair of the key and the group. A pair without a group records its removal.

use crate::{GroupKey, group::Group};

const VERSION: u8 = 1;

/// Saved or transferred groups that cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    /// A newer version wrote them.
    #[error("aggregation state has format {0}, which needs a newer version of Corten")]
    Version(u8),
    /// They cannot be decoded.
    #[error("aggregation state is corrupt: {0}")]
    Malformed(#[from] rmp_serde::decode::Error),
    /// A group refers to a series that it does not have.
    #[error("aggregation state is corrupt: a series index is out of range")]
    Inconsistent,
}

pub(crate) fn encode(key: GroupKey, group: Option<&Group>, out: &mut Vec<u8>) {
    out.push(VERSION);
    rmp_serde::encode::write(out, &(key, group)).expect("plain data can be written to memory");
}

pub(crate) fn decode(mut state: &[u8]) -> Result<Vec<(GroupKey, Option<Group>)>, StateError> {
    let mut groups = Vec::new();
    while let Some(&version) = state.split_off_first() {
        if version != VERSION {
            return Err(StateError::Version(version));
        }
        let (key, group): (GroupKey, Option<Group>) = rmp_serde::from_read(&mut state)?;
        if !group.as_ref().is_none_or(Group::is_consistent) {
            return Err(StateError::Inconsistent);
        }
        groups.push((key, group));
    }
    Ok(groups)
}
