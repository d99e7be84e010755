//! Images from and to archives and containers: save, load, import and commit.

use std::io;

use axum::{
    body::Body,
    extract::{Request, State},
    http::header,
    response::IntoResponse as _,
};
use futures::{StreamExt as _, stream};
use serde_json::json;
use swarm_api::{
    HttpError,
    image::{
        self,
        pull::PullMessage,
        request::{self, NewImage, new_name},
    },
    system::events::Event,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::{Parameters, announce};
use crate::{
    Api, FileStream, ImportSource,
    access::audit,
    http::{
        error::ApiError,
        request::{HandlerResult, created, json_lines, json_request, now},
    },
    routes::containers::find,
};

/// Chunks of an upload that wait until the earlier ones are stored.
const CHUNKS: usize = 4;

pub(super) async fn save_several(State(api): State<Api>, parameters: Parameters) -> HandlerResult {
    save(&api, &parameters.all("names"), &parameters).await
}

/// A repository without a tag stands for all its tags.
pub(super) async fn save(api: &Api, names: &[String], parameters: &Parameters) -> HandlerResult {
    if names.is_empty() {
        return Err(HttpError::invalid("name at least one image to save").into());
    }
    audit::named(&names.join(","));
    let images = api.images.images().await?;
    let (mut references, mut ids) = (Vec::new(), Vec::new());
    for name in names {
        let tags = request::all_tags(&images, name);
        let untagged = tags.is_empty().then(|| name.clone());
        for reference in tags.into_iter().chain(untagged) {
            if !references.contains(&reference) {
                ids.push(&image::find(&images, &reference)?.id);
                references.push(reference);
            }
        }
    }
    let platform = parameters.platform()?;
    let archive = api.images.save_images(&references, &platform).await?;
    ids.sort_unstable();
    ids.dedup();
    for id in ids {
        announce(api, "save", id, id);
    }
    let headers = [(header::CONTENT_TYPE, "application/x-tar")];
    Ok((headers, Body::from_stream(archive)).into_response())
}

/// As in Docker, a failure is a message under the status 200. There are no progress messages that
/// `quiet` could suppress.
pub(super) async fn load(
    State(api): State<Api>,
    parameters: Parameters,
    request: Request,
) -> HandlerResult {
    let (archive, receiving) = upload(request);
    let loading = async {
        let platform = parameters.platform()?;
        Ok::<_, ApiError>(api.images.load_images(archive, &platform).await)
    };
    let mut messages = Vec::new();
    match tokio::join!(loading, receiving).0? {
        Ok(images) => {
            for image in images {
                announce(&api, "load", &image.id, &image.id);
                messages.push(PullMessage::loaded(&image));
            }
        }
        Err(error) => messages.push(PullMessage::failure(error.to_string())),
    }
    Ok(json_lines(stream::iter(messages)))
}

pub(super) async fn import(api: &Api, parameters: &Parameters, request: Request) -> HandlerResult {
    let (archive, receiving) = upload(request);
    let importing = async {
        let from = parameters.text("fromSrc");
        let new = NewImage {
            name: new_name(parameters.text("repo"), parameters.text("tag"))?,
            comment: match parameters.text("message") {
                "" => format!("Imported from {from}"),
                message => message.to_owned(),
            },
            ..NewImage::imported(&parameters.all("changes"))?
        };
        let source = match from {
            "-" => ImportSource::Upload(archive),
            url => {
                drop(archive);
                let scheme = if url.contains("://") { "" } else { "http://" };
                ImportSource::Url(format!("{scheme}{url}"))
            }
        };
        let platform = parameters.text("platform");
        let id = api.images.import_image(source, &new, platform).await?;
        announce_name(api, &id, &new);
        announce(api, "import", &id, &id);
        Ok::<_, ApiError>(id)
    };
    let id = tokio::join!(importing, receiving).0?;
    Ok(json_lines(stream::iter([PullMessage::of(id)])))
}

pub(super) async fn commit(
    State(api): State<Api>,
    parameters: Parameters,
    request: Request,
) -> HandlerResult {
    let (_, body) = json_request(request).await?;
    let container = find(&*api.containers, parameters.text("container")).await?;
    let new = NewImage {
        name: new_name(parameters.text("repo"), parameters.text("tag"))?,
        author: parameters.text("author").to_owned(),
        comment: parameters.text("comment").to_owned(),
        ..NewImage::committed(&container, &body, &parameters.all("changes"))?
    };
    let pause = parameters.text("pause").is_empty() || parameters.flag("pause");
    let id = api.images.commit(&container.id, &new, pause).await?;
    let name = announce_name(&api, &id, &new);
    announce(&api, "create", &id, &id);
    let event = Event::of_container(&container, "commit", None, now());
    let event = event.with("comment", new.comment).with("imageID", &id);
    api.events.publish(event.with("imageRef", name));
    created(&json!({ "Id": id }))
}

/// Returns the name of a new image; empty if it has none.
fn announce_name(api: &Api, id: &str, new: &NewImage) -> String {
    let Some(name) = &new.name else {
        return String::new();
    };
    announce(api, "tag", id, &name.familiar());
    name.familiar()
}

/// The body of a request, and the future that receives it. After the stream is dropped the rest is
/// read, too: a client that cannot write its whole request does not read the response.
pub(in crate::routes) fn upload(request: Request) -> (FileStream, impl Future<Output = ()>) {
    let (sender, receiver) = mpsc::channel(CHUNKS);
    let mut chunks = request.into_body().into_data_stream();
    let receiving = async move {
        while let Some(chunk) = chunks.next().await {
            let is_broken = chunk.is_err();
            drop(sender.send(chunk.map_err(io::Error::other)).await);
            if is_broken {
                break;
            }
        }
    };
    (ReceiverStream::new(receiver).boxed(), receiving)
}
