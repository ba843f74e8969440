//! Recognises members of earlier releases by the version that they gossip.

use super::ClusterNode;

impl ClusterNode {
    /// Whether a member's major and minor version are below `release`, or unknown.
    pub(crate) fn runs_release_before(&self, member: &str, release: (u64, u64)) -> bool {
        let version = self.node.as_ref().and_then(|node| {
            let view = node.shared.view();
            parse_release(&view.member(member)?.version)
        });
        version.is_none_or(|version| version < release)
    }
}

fn parse_release(version: &str) -> Option<(u64, u64)> {
    let mut numbers = version.split('.').map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn release_ignores_the_patch_and_the_commit() {
        assert_eq!(parse_release("0.2.0+99e5d7c05"), Some((0, 2)));
        assert_eq!(parse_release("0.10.1-rc.1"), Some((0, 10)));
        assert_eq!(parse_release(""), None);
    }
}
