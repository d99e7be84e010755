//! Images and registries. The crate knows nothing of containerd, for which the executor implements
//! [`ImageStore`] and [`ImageOperations`].
//!
//! A module imports only from the rows below its own.
//!
//! | module | subject |
//! |---|---|
//! | `registry` | the registry client |
//! | `store`, `operations` | the traits |
//! | `image`, `request` | configurations, archives and retention; what to pull and as whom |

pub mod image;
mod operations;
pub mod registry;
mod request;
mod store;

pub use image::compose::NewImage;
pub use image::retention::ImageRetention;
pub use image::{BlobInfo, Image, ImageBlobs, PullOutcome, PullProgress, PullStep};
pub use operations::{ByteStream, ImageOperations, PushStep};
pub use request::{PullRequest, RegistryCredentials};
pub use store::{BlobSource, BlobStream, ImageStore};
