//! The client of registries (OCI distribution specification). It knows nothing of containerd.
//!
//! | file | what |
//! |---|---|
//! | `settings`, `tls` | which servers are asked, and who is trusted |
//! | `transport` | one HTTP exchange: redirects, timeouts, the kinds of failure |
//! | `session`, `auth` | one server: its scheme, its tokens, its manifests and blobs |
//! | `repository`, `retry` | mirrors, then the registry; repetition after transient failures |
//! | `manifest`, `platform` | the documents, and this machine's entry of an index |
//! | `credential_helper` | the node's own credentials |
//! | `push` | uploads |
//! | `resolve`, `login`, `query` | the Engine API's queries that store nothing |

mod auth;
mod credential_helper;
mod login;
mod manifest;
mod platform;
mod push;
mod query;
mod repository;
mod resolve;
mod retry;
mod session;
mod settings;
mod tls;
mod transport;

pub use self::credential_helper::credentials_after;
pub use self::login::log_in;
pub use self::manifest::{
    Content, Descriptor, ImageManifest, MAX_BYTES, Manifest, is_digest, is_index, verify, version,
};
pub use self::platform::{Platform, Search, foreign_platform};
pub use self::push::Uploaded;
pub use self::query::{download, list_tags, search};
pub use self::repository::Repository;
pub use self::resolve::{ResolvedImage, resolve_image};
pub use self::retry::{Fault, Retry};
pub use self::session::Session;
pub use self::settings::{InsecureRegistry, InvalidRegistry, Mirror, Registries, RegistryTimeouts};
