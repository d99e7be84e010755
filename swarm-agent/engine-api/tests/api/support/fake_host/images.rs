//! A fake of [`Images`].

use async_trait::async_trait;
use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use serde_json::{Value, json};
use swarm_agent_engine_api::{FileStream, HostError, Images, ImportSource, PullEvent, PushEvent};
use swarm_api::{
    HttpError,
    image::{
        Image, ImageDigest,
        login::Login,
        pull::{LayerStep, PushStep},
        request::{NewImage, Search},
    },
};
use swarm_model::{image_reference::ImageReference, types::Platform};

use super::{FakeHost, Result};

#[async_trait]
impl Images for FakeHost {
    async fn images(&self) -> Result<Vec<Image>> {
        Ok(vec![Image {
            id: "sha256:2414600c5d61".to_owned(),
            tags: vec!["busybox:latest".to_owned()],
            size: 1_000_000,
            layers: vec![("sha256:aa".to_owned(), 1_000_000)],
            configuration: json!({"os": "linux", "config": {"Cmd": ["sh"]}}),
            ..Image::default()
        }])
    }

    fn standby_images(&self) -> Vec<String> {
        Vec::new()
    }

    fn assigned_digests(&self) -> Option<std::collections::BTreeSet<String>> {
        Some([].into())
    }

    fn pull_image(&self, reference: &str, _auth: &str, _: &str) -> BoxStream<'static, PullEvent> {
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

    fn push_image(&self, name: &str, _: &str, _: &str) -> BoxStream<'static, PushEvent> {
        self.record(format!("push {name}"));
        let layer = PushEvent::Layer("sha256:aa".to_owned(), PushStep::Mounted("a/b".to_owned()));
        let (digest, size) = ("sha256:cd".to_owned(), 7);
        stream::iter([layer, PushEvent::Done { digest, size }]).boxed()
    }

    async fn tag_image(&self, reference: &str, name: &ImageReference) -> Result<()> {
        self.record(format!("tag {reference} {name}"));
        Ok(())
    }

    async fn keep_image(&self, id: &str) -> Result<()> {
        self.record(format!("keep image {id}"));
        Ok(())
    }

    async fn save_images(&self, references: &[String], _: &str) -> Result<FileStream> {
        Ok(stream::iter([Ok(references.join(" ").into())]).boxed())
    }

    async fn load_images(&self, _: FileStream, _: &str) -> Result<Vec<Image>> {
        Err(HttpError::invalid("invalid archive").into())
    }

    async fn import_image(&self, source: ImportSource, new: &NewImage, _: &str) -> Result<String> {
        self.record(format!("import {source:?} {}", json!(new.settings)));
        Ok("sha256:ef".to_owned())
    }

    async fn commit(&self, container: &str, _: &NewImage, pause: bool) -> Result<String> {
        self.record(format!("commit {container} pause={pause}"));
        Ok("sha256:ef".to_owned())
    }

    async fn remote_tags(&self, _: &str, _: &str) -> Result<Vec<String>> {
        Ok(vec!["1".to_owned(), "2".to_owned()])
    }

    async fn search(&self, search: &Search, _: &str) -> Result<Value> {
        Ok(json!([{"name": search.term, "star_count": 3}, {"name": "other"}]))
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
