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

/// The position of the image that has the digest in `reference`, or of the only one whose ID begins
/// with `reference`.
pub fn by_digest(images: &[&Image], reference: &str) -> Option<usize> {
    let pinned = || Some(ImageReference::parse(reference).ok()?.digest()?.to_owned());
    if let Some(digest) = whole_id(reference).or_else(pinned) {
        return images.iter().position(|image| {
            image.config_digest == digest
                || image.manifest_digest == digest
                || image.stored_digests.contains(&digest)
        });
    }
    let prefix = format!("sha256:{}", hex_digits(reference)?);
    let begins = |image: &&Image| image.config_digest.starts_with(&prefix);
    let first = images.iter().position(begins)?;
    let is_same = |image: &Image| image.config_digest == images[first].config_digest;
    let mut matches = images.iter().copied().filter(begins);
    matches.all(is_same).then_some(first)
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
}
