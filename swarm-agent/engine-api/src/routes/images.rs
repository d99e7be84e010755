//! `/images` and `/distribution/{name}/json`. Names of images contain slashes, so their routes take the whole rest of the path.

use axum::{
    body::{Body, Bytes},
    extract::{Path, Request, State},
    http::{HeaderMap, header},
    response::{IntoResponse, Response},
};
use futures::{StreamExt as _, stream};
use swarm_api::{
    Refusal,
    filters::{self, Filters},
    image::{
        self, DistributionInspect, Image, ImageSummary, ImagesPruned, Removal, is_prunable,
        login::LoggedIn, pull::PullMessage,
    },
    json,
    logs::flag,
    system::events::Event,
    unsupported_routes,
};
use swarm_core::image::ImageReference;

use crate::{
    Api, PullEvent,
    http::{
        error::ApiError,
        request::{Answer, Query, json_request, now, ok, registry_auth},
    },
};

pub(crate) async fn list(State(api): State<Api>, query: Query) -> Answer {
    let filters = parse(&query, filters::IMAGES)?;
    let images = api.host.images().await?;
    let built = |kind: &str| {
        let reference = filters.values(kind).and_then(|mut values| values.next());
        let found = reference.map(|reference| image::find(&images, reference));
        found
            .transpose()
            .map(|found| found.map(|image| image.created_at))
    };
    let (before, since) = (built("before")?, built("since")?);
    let listed: Vec<ImageSummary> = images
        .iter()
        .filter(|image| filters::image(&filters, image))
        .filter(|image| before.is_none_or(|at| image.created_at < at))
        .filter(|image| since.is_none_or(|at| image.created_at > at))
        .map(ImageSummary::from_image)
        .collect();
    ok(&listed)
}

/// The filters of a request.
pub(crate) fn parse(query: &Query, known: &[&str]) -> Result<Filters, Refusal> {
    Filters::parse(query.get("filters").map(String::as_str), known)
}

pub(crate) async fn inspect(State(api): State<Api>, Path(rest): Path<String>) -> Answer {
    // Paths without a handler of their own arrive here, too.
    let absent = || unsupported_routes::refusal(&format!("/images/{rest}"));
    let (name, wanted) = rest.rsplit_once('/').ok_or_else(absent)?;
    if !matches!(wanted, "json" | "history") {
        return Err(absent().into());
    }
    let images = api.host.images().await?;
    let image = image::find(&images, name)?;
    match wanted {
        "history" => ok(&image::history(image)),
        _ => ok(&image::inspect(image)),
    }
}

/// Clients ask for an image's digest before they create a service, and put it into the specification.
pub(crate) async fn distribution(
    State(api): State<Api>,
    Path(rest): Path<String>,
    headers: HeaderMap,
) -> Answer {
    let name = rest.strip_suffix("/json").ok_or_else(Refusal::no_route)?;
    let image = api
        .host
        .image_digest(name, &registry_auth(&headers))
        .await?;
    ok(&DistributionInspect::from_digest(&image))
}

pub(crate) async fn log_in(State(api): State<Api>, request: Request) -> Answer {
    let (_, body) = json_request(request).await?;
    api.host.log_in(&json::parse(&body)?).await?;
    ok(&LoggedIn::new())
}

/// Pulls an image. A pull that fails before anything has arrived has an HTTP status of its own; later failures are part of the
/// stream.
pub(crate) async fn pull(State(api): State<Api>, query: Query, headers: HeaderMap) -> Answer {
    let text = |name: &str| query.get(name).map_or("", String::as_str);
    if !text("fromSrc").is_empty() {
        return Err(Refusal::unsupported("fromSrc (importing an archive)").into());
    }
    if !text("platform").is_empty() {
        return Err(Refusal::unsupported("platform (an image of another platform)").into());
    }
    let reference = reference(text("fromImage"), text("tag"))?;
    let auth = registry_auth(&headers);
    let mut events = api.host.pull_image(&reference.to_string(), &auth);
    let first = match events.next().await {
        Some(PullEvent::Failed(error)) => return Err(error.into()),
        first => first,
    };
    let begin = PullMessage::begin(&reference);
    let messages = stream::iter(first).chain(events).flat_map(move |event| {
        stream::iter(match event {
            PullEvent::Layer(digest, step) => vec![PullMessage::layer(&digest, step)],
            PullEvent::Done { digest, is_new } => {
                api.events.tell(Event::of_host(
                    "image",
                    "pull",
                    &reference.familiar(),
                    now(),
                ));
                PullMessage::end(&reference, &digest, is_new).to_vec()
            }
            PullEvent::Failed(error) => vec![PullMessage::failure(error.to_string())],
        })
    });
    Ok(json_lines(stream::iter([begin]).chain(messages)))
}

/// A response of one JSON value per line.
pub(crate) fn json_lines<T: serde::Serialize>(
    values: impl futures::Stream<Item = T> + Send + 'static,
) -> Response {
    let lines = values.map(|value| {
        let line = serde_json::to_vec(&value);
        line.map(|mut line| {
            line.extend_from_slice(b"\r\n");
            Bytes::from(line)
        })
    });
    let headers = [(header::CONTENT_TYPE, "application/json")];
    (headers, Body::from_stream(lines)).into_response()
}

/// The image that `fromImage` and `tag` name together. The tag may be a digest.
fn reference(image: &str, tag: &str) -> Result<ImageReference, Refusal> {
    let text = match tag {
        "" => image.to_owned(),
        digest if digest.contains(':') => format!("{image}@{digest}"),
        tag => format!("{image}:{tag}"),
    };
    let invalid = |_| Refusal::invalid(format!("invalid reference format: {text}"));
    ImageReference::parse(&text).map_err(invalid)
}

pub(crate) async fn remove(
    State(api): State<Api>,
    Path(name): Path<String>,
    query: Query,
) -> Answer {
    let images = api.host.images().await?;
    let containers = api.host.containers().await?;
    let image = image::find(&images, &name)?;
    let removal = Removal::new(image, &name, &containers, flag(&query, "force"))?;
    carry_out(&api, &removal).await?;
    ok(&removal.report())
}

async fn carry_out(api: &Api, removal: &Removal) -> Result<(), ApiError> {
    for name in &removal.names {
        api.host.remove_image(name).await?;
        api.events
            .tell(Event::of_host("image", "untag", name, now()));
    }
    if let Some(id) = &removal.id {
        api.events
            .tell(Event::of_host("image", "delete", id, now()));
    }
    Ok(())
}

pub(crate) async fn prune(State(api): State<Api>, query: Query) -> Answer {
    let filters = parse(&query, filters::PRUNE)?;
    let all = filters
        .values("dangling")
        .is_some_and(|mut values| values.any(|value| matches!(value, "false" | "0")));
    let images = api.host.images().await?;
    let containers = api.host.containers().await?;
    let mut pruned = ImagesPruned::default();
    let mut kept: Vec<&Image> = images.iter().collect();
    for image in &images {
        let wanted = is_prunable(image, &containers, all)
            && filters::prunable(&filters, &image.labels, image.created_at, now())?;
        if !wanted {
            continue;
        }
        let removal = Removal::new(image, &image.id, &containers, true)?;
        carry_out(&api, &removal).await?;
        pruned
            .images_deleted
            .get_or_insert_default()
            .extend(removal.report());
        kept.retain(|other| other.id != image.id);
        pruned.space_reclaimed += image
            .layers
            .iter()
            .filter(|(digest, _)| !kept.iter().any(|other| other.has_layer(digest)))
            .map(|(_, size)| size)
            .sum::<u64>();
    }
    ok(&pruned)
}
