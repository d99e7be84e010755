//! The local images that `/distribution` has lately given to clients. Their next request has only
//! the digest, which does not show that no registry has it. If an entry is lost, the nodes try the
//! registry before they ask each other.

use std::{collections::VecDeque, sync::Arc};

use parking_lot::{Mutex, MutexGuard};
use swarm_model::{image_reference::ImageReference, types::LocalImage};

const CAPACITY: usize = 256;

type Entries = VecDeque<(ImageReference, LocalImage)>;

/// The images by their names, the latest first. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct ResolvedImages(Arc<Mutex<Entries>>);

impl ResolvedImages {
    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.0.lock()
    }

    /// Notes what a name means now; `None` if it is no local image.
    pub(crate) fn note(&self, name: ImageReference, image: Option<LocalImage>) {
        let mut entries = self.lock();
        entries.retain(|(other, _)| *other != name);
        if let Some(image) = image {
            entries.push_front((name, image));
            entries.truncate(CAPACITY);
        }
    }

    /// The image with the repository and the digest of this reference.
    pub(crate) fn find(&self, reference: &ImageReference) -> Option<LocalImage> {
        let entries = self.lock();
        let found = entries.iter().find(|(name, image)| {
            reference.digest() == Some(image.digest.as_str())
                && name.familiar_name() == reference.familiar_name()
        });
        found.map(|(_, image)| image.clone())
    }
}
