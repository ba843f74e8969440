//! Parses container image references.

/// An image reference from a pod spec or container status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ImageReference<'a> {
    /// Includes the registry.
    pub(super) repository: &'a str,
    pub(super) tag: Option<&'a str>,
    /// Includes the algorithm.
    pub(super) digest: Option<&'a str>,
}

impl<'a> ImageReference<'a> {
    /// Returns `None` if the reference is invalid.
    pub(super) fn parse(text: &'a str) -> Option<Self> {
        let (name, digest) = match text.split_once('@') {
            Some((name, digest)) => (name, Some(digest)),
            None => (text, None),
        };
        // A colon before the last slash introduces the registry's port.
        let last = name.rfind('/').map_or(0, |slash| slash + 1);
        let (repository, tag) = match name[last..].split_once(':') {
            Some((end, tag)) => (&name[..last + end.len()], Some(tag)),
            None => (name, None),
        };
        let is_digest = |text: &str| {
            text.split_once(':')
                .is_some_and(|(_, hash)| !hash.is_empty())
        };
        let is_whole = !repository.is_empty()
            && !repository.ends_with('/')
            && !repository.contains("://")
            && tag != Some("")
            && digest.is_none_or(is_digest);
        is_whole.then_some(Self {
            repository,
            tag,
            digest,
        })
    }

    /// Returns the tag, the digest or both.
    pub(super) fn version(&self) -> Option<String> {
        match (self.tag, self.digest) {
            (Some(tag), Some(digest)) => Some(format!("{tag}@{digest}")),
            (one, other) => one.or(other).map(str::to_owned),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_image_references() {
        let digest = "sha256:430ac608abaa332de4ce45d68534447c7a206edc5e98aaff9923ecc12f8a80d9";
        let with_digest = |name: &str| format!("{name}@{digest}");
        for (text, repository, tag, version) in [
            ("alpine".to_owned(), "alpine", None, None),
            (
                "alpine:v1".to_owned(),
                "alpine",
                Some("v1"),
                Some("v1".to_owned()),
            ),
            ("h:5000/a/b".to_owned(), "h:5000/a/b", None, None),
            (
                "h:5000/a/b:1".to_owned(),
                "h:5000/a/b",
                Some("1"),
                Some("1".to_owned()),
            ),
            (
                with_digest("h:81/b"),
                "h:81/b",
                None,
                Some(digest.to_owned()),
            ),
            (
                with_digest("b:1.0"),
                "b",
                Some("1.0"),
                Some(with_digest("1.0")),
            ),
        ] {
            let image = ImageReference::parse(&text).unwrap();
            assert_eq!((image.repository, image.tag), (repository, tag), "{text}");
            assert_eq!(image.version(), version, "{text}");
        }

        for text in [
            "",
            "a:",
            "a/",
            "@sha256:1",
            "a@",
            "docker-pullable://a@sha256:1",
        ] {
            assert_eq!(ImageReference::parse(text), None, "{text}");
        }
        // Runtimes report locally built images by ID.
        assert!(ImageReference::parse(digest).is_some_and(|image| image.digest.is_none()));
    }
}
