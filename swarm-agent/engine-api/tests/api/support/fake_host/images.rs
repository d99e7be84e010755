//! A fake of [`Images`].

use async_trait::async_trait;
use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use serde_json::json;
use swarm_agent_engine_api::{HostError, Images, PullEvent};
use swarm_api::{
    HttpError,
    image::{Image, ImageDigest, login::Login, pull::LayerStep},
};
use swarm_core::{
    model::{Labels, Platform},
    time::Timestamp,
};

use super::{FakeHost, Result};

#[async_trait]
impl Images for FakeHost {
    async fn images(&self) -> Result<Vec<Image>> {
        Ok(vec![Image {
            id: "sha256:2414600c5d61".to_owned(),
            tags: vec!["busybox:latest".to_owned()],
            digests: Vec::new(),
            created_at: Timestamp(0),
            size: 1_000_000,
            labels: Labels::new(),
            layers: vec![("sha256:aa".to_owned(), 1_000_000)],
            configuration: json!({"os": "linux", "config": {"Cmd": ["sh"]}}),
        }])
    }

    fn pull_image(&self, reference: &str, _auth: &str) -> BoxStream<'static, PullEvent> {
        self.record(format!("pull {reference}"));
        if reference.contains("nosuch") {
            let error = HttpError::new(404, format!("No such image: {reference}"));
            return stream::iter([PullEvent::Failed(error.into())]).boxed();
        }
        let layer = |step| PullEvent::Layer(format!("sha256:{}", "ab".repeat(32)), step);
        let done = PullEvent::Done {
            digest: format!("sha256:{}", "cd".repeat(32)),
            is_new: true,
        };
        stream::iter([layer(LayerStep::Complete), done]).boxed()
    }

    async fn remove_image(&self, name: &str) -> Result<()> {
        self.record(format!("remove image {name}"));
        Ok(())
    }

    async fn image_digest(&self, reference: &str, auth: &str) -> Result<ImageDigest> {
        self.record(format!("digest of {reference} auth={auth}"));
        if reference.starts_with("nosuch") {
            return Err(HttpError::new(404, format!("No such image: {reference}")).into());
        }
        if reference.starts_with("unreachable") {
            return Err(HostError::Failed {
                what: "cannot ask the registry".to_owned(),
                reason: "connection refused".to_owned(),
            });
        }
        Ok(ImageDigest {
            media_type: "application/vnd.oci.image.manifest.v1+json".to_owned(),
            digest: format!("sha256:{}", "ab".repeat(32)),
            size: 610,
            platforms: vec![Platform {
                architecture: "amd64".to_owned(),
                os: "linux".to_owned(),
            }],
        })
    }

    async fn log_in(&self, login: &Login) -> Result<()> {
        if login.password == "right" {
            return Ok(());
        }
        let text = format!("{} does not know {}", login.registry(), login.username);
        Err(HttpError::new(401, text).into())
    }
}
