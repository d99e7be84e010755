//! Images that enter and leave the store other than by a pull. Layers are streamed, never held in
//! memory, and nothing but containerd's content store holds an archive's files.

mod ingest;
mod load;
mod new_image;
pub(crate) mod push;
mod save;
mod tree;
