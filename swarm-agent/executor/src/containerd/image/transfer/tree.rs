//! Everything that a manifest or an index refers to.

use swarm_agent_images::registry::{Content, Manifest, Search, foreign_platform};

use crate::containerd::image::ImageStore;
use crate::containerd::image::records::target;
use crate::containerd::image::store::{LocalImage, unusable};
use crate::{BlobInfo, Error, ImageBlobs};

/// Whoever wrote an archive decides how its indexes are nested.
const MAX_MANIFESTS: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Tree {
    /// Those that are in the store; an index comes before its entries.
    pub(super) manifests: Vec<Manifest>,
    /// Their configurations and layers, each once.
    pub(super) blobs: Vec<BlobInfo>,
    /// A digest that is not in the store, or has another size there.
    pub(super) missing: Option<String>,
}

/// What is saved or pushed of an image.
pub(super) struct Export {
    pub(super) local: LocalImage,
    /// The first manifest of the tree.
    pub(super) top: BlobInfo,
    pub(super) tree: Tree,
    /// The image of one platform in the tree.
    pub(super) blobs: ImageBlobs,
}

/// The search for a platform that a user has named, or else for any.
pub(super) fn search_for(platform: &str) -> Result<Search, Error> {
    match platform {
        "" => Ok(Search::any()),
        named => Ok(Search::of(&foreign_platform(named)?)),
    }
}

impl ImageStore {
    pub(super) async fn tree(&self, top: &str) -> Result<Tree, Error> {
        let (mut tree, mut pending) = (Tree::default(), vec![top.to_owned()]);
        while let Some(digest) = pending.pop() {
            if tree.manifests.len() + pending.len() > MAX_MANIFESTS {
                return Err(unusable(top, &"its index has too many entries"));
            }
            let Some(bytes) = self.api.read_content(&digest).await? else {
                tree.missing = Some(digest);
                continue;
            };
            let manifest = Manifest::parse(bytes).map_err(|failure| unusable(top, &failure))?;
            match &manifest.content {
                Content::Index(entries) => {
                    pending.extend(entries.iter().map(|entry| entry.digest.clone()));
                }
                Content::Image(parts) => {
                    for blob in parts.layers.iter().chain([&parts.config]) {
                        self.add_blob(&mut tree, blob.into()).await?;
                    }
                }
            }
            tree.manifests.push(manifest);
        }
        Ok(tree)
    }

    async fn add_blob(&self, tree: &mut Tree, blob: BlobInfo) -> Result<(), Error> {
        let info = self.api.content_info(&blob.digest).await?;
        if info.is_none_or(|info| u64::try_from(info.size) != Ok(blob.size)) {
            tree.missing = Some(blob.digest);
        } else if !tree.blobs.iter().any(|known| known.digest == blob.digest) {
            tree.blobs.push(blob);
        }
        Ok(())
    }

    /// The whole index if all of it is here and no platform is named, else one platform's image.
    /// The lease keeps it if the image is removed meanwhile.
    pub(super) async fn export(
        &self,
        reference: &str,
        platform: &str,
        lease: &str,
    ) -> Result<Export, Error> {
        let search = search_for(platform)?;
        let local = self.find_image(reference).await?;
        self.api
            .keep(lease, target(&local.stored), "content")
            .await?;
        let blobs = self.image_blobs(&local, search).await?;
        let mut tree = self.tree(target(&local.stored)).await?;
        if tree.missing.is_some() || !platform.is_empty() {
            tree = self.tree(&blobs.manifest.digest).await?;
        }
        if let Some(digest) = &tree.missing {
            return Err(unusable(reference, &format!("{digest} is missing")));
        }
        Ok(Export {
            local,
            top: tree.manifests[0].info(),
            tree,
            blobs,
        })
    }
}
