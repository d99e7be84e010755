//! Finds an image by an ID or a digest. Pure.

use swarm_model::image_reference::ImageReference;

use super::Image;

/// `sha256:HEX` for a whole image ID, which may be written without `sha256:`.
pub fn whole_id(text: &str) -> Option<String> {
    let digits = hex_digits(text).filter(|digits| digits.len() == 64)?;
    Some(format!("sha256:{digits}"))
}

fn hex_digits(text: &str) -> Option<&str> {
    let digits = text.strip_prefix("sha256:").unwrap_or(text);
    let is_hex = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    (!digits.is_empty() && digits.bytes().all(is_hex)).then_some(digits)
}

/// Whether the image called `name` is of the repository in `reference`.
pub fn is_in_repository(name: &str, reference: &ImageReference) -> bool {
    let is_same =
        |own: ImageReference| own.domain() == reference.domain() && own.path() == reference.path();
    ImageReference::parse(name).is_ok_and(is_same)
}

/// The position of the image that has the digest in `reference`, or of the only one whose ID begins
/// with `reference`. An image is not found under the name of another repository.
pub fn by_digest(images: &[&Image], reference: &str) -> Option<usize> {
    if let Some(id) = whole_id(reference) {
        return images.iter().position(|image| has_digest(image, &id));
    }
    if let Ok(name) = ImageReference::parse(reference)
        && let Some(digest) = name.digest()
    {
        return images.iter().position(|image| {
            let names = [&image.reference, &image.former_reference];
            has_digest(image, digest) && names.iter().any(|own| is_in_repository(own, &name))
        });
    }
    let prefix = format!("sha256:{}", hex_digits(reference)?);
    let begins = |image: &&Image| image.config_digest.starts_with(&prefix);
    let first = images.iter().position(begins)?;
    let is_same = |image: &Image| image.config_digest == images[first].config_digest;
    let mut matches = images.iter().copied().filter(begins);
    matches.all(is_same).then_some(first)
}

fn has_digest(image: &Image, digest: &str) -> bool {
    image.config_digest == digest
        || image.manifest_digest == digest
        || image.stored_digests.iter().any(|stored| stored == digest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_is_found_by_any_of_its_digests_or_an_unambiguous_prefix_of_its_id() {
        let digest = |start: &str| format!("sha256:{start:0<64}");
        let image = |id, registry, stored| Image {
            config_digest: digest(id),
            manifest_digest: digest(registry),
            stored_digests: vec![digest(stored)],
            former_reference: "docker.io/library/app:1".to_owned(),
            ..Image::default()
        };
        let (one, other) = (image("ab1", "c1", "d1"), image("ab2", "c2", "d2"));
        for (reference, expected) in [
            (digest("ab2"), Some(2)),
            (digest("ab2")[7..].to_owned(), Some(2)),
            (digest("c2"), Some(2)),
            (format!("app:1@{}", digest("d2")), Some(2)),
            ("ab1".to_owned(), Some(0)),
            ("sha256:ab2".to_owned(), Some(2)),
            ("ab".to_owned(), None),
            ("c1".to_owned(), None),
            ("sha256:".to_owned(), None),
            ("app".to_owned(), None),
        ] {
            let found = by_digest(&[&one, &one, &other], &reference);
            assert_eq!(found, expected, "{reference}");
        }
    }

    #[test]
    fn an_image_is_not_found_by_its_digest_in_another_repository() {
        let digest = format!("sha256:{:0<64}", "a");
        for (stored, pullable, wanted, expected) in [
            ("docker.io/library/app:1", true, "app:2", Some(0)),
            ("docker.io/library/app:1", true, "other", None),
            (
                "docker.io/library/app:1",
                true,
                "example.org/library/app",
                None,
            ),
            ("docker.io/library/app:1", false, "other", None),
            ("docker.io/library/app:1", false, "app", Some(0)),
            ("", true, "other", None),
        ] {
            let image = Image {
                reference: stored.to_owned(),
                manifest_digest: digest.clone(),
                pullable,
                ..Image::default()
            };
            let found = by_digest(&[&image], &format!("{wanted}@{digest}"));
            assert_eq!(found, expected, "{stored} as {wanted}");

            let untagged = Image {
                reference: String::new(),
                former_reference: stored.to_owned(),
                ..image
            };
            let found = by_digest(&[&untagged], &format!("{wanted}@{digest}"));
            assert_eq!(found, expected, "the former {stored} as {wanted}");
        }
    }
}
