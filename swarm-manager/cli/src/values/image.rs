//! Image references as the command line sends them and as tables show them. A text that is not a
//! reference stays as it is: the server says why it refuses it.

use swarm_model::image_reference::ImageReference;

/// Adds `:latest` when neither tag nor digest is given.
pub(crate) fn with_tag(text: &str) -> String {
    ImageReference::parse(text).map_or_else(|_| text.to_owned(), |image| image.familiar())
}

/// Pins a reference to a digest, unless it has one.
pub(crate) fn with_digest(text: &str, digest: &str) -> String {
    match ImageReference::as_written(text) {
        Ok(image) if image.digest().is_none() => image.with_digest(Some(digest)).familiar(),
        Ok(_) | Err(_) => text.to_owned(),
    }
}

/// The reference as tables show it: without its digest when it has a tag.
pub(crate) fn for_table(text: &str) -> String {
    match ImageReference::as_written(text) {
        Ok(image) if image.tag().is_some() => image.with_digest(None).familiar(),
        Ok(_) | Err(_) => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DIGEST: &str = "sha256:2414600c5d61c114cad87e4ec8cf936881a0bcdd7924febc7bb2f91bf39260da";

    #[test]
    fn tags_and_digests_are_added_and_hidden() {
        assert_eq!(with_tag("docker.io/library/busybox"), "busybox:latest");
        assert_eq!(with_tag("BAD:::"), "BAD:::");
        let pinned = format!("busybox:1@{DIGEST}");
        assert_eq!(with_digest("busybox:1", DIGEST), pinned);
        assert_eq!(with_digest(&pinned, "sha256:0"), pinned);
        assert_eq!(for_table(&pinned), "busybox:1");
        assert_eq!(for_table("busybox"), "busybox");
        let untagged = format!("busybox@{DIGEST}");
        assert_eq!(for_table(&untagged), untagged);
    }
}
