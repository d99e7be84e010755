//! `/images` and `/distribution/{name}/json`. Names of images contain slashes, so their routes take
//! the whole rest of the path.

use std::sync::Arc;

use axum::{
    Router,
    extract::{Path, Request, State},
    http::HeaderMap,
    routing::{get, post},
};
use futures::{StreamExt as _, stream};
use swarm_api::{
    HttpError, filters,
    image::{
        self, DistributionInspect, Image, ImageSummary, ImagesPruned, Removal, is_prunable,
        login::LoggedIn, pull::PullMessage,
    },
    json,
    logs::flag,
    system::events::Event,
    unsupported_routes,
};
use swarm_core::image_reference::ImageReference;

use crate::{
    Api, Containers, Images, PullEvent,
    http::{
        error::ApiError,
        request::{
            HandlerResult, Query, json_lines, json_request, now, ok, parse_filters, registry_auth,
        },
    },
    state::event_bus::EventBus,
};

pub(super) fn routes() -> Router<Api> {
    Router::new()
        .route("/auth", post(log_in))
        .route("/images/json", get(list))
        .route("/images/create", post(pull))
        .route("/images/prune", post(prune))
        .route("/images/{*rest}", get(inspect).delete(remove))
        .route("/distribution/{*rest}", get(distribution))
}

async fn list(State(image_host): State<Arc<dyn Images>>, query: Query) -> HandlerResult {
    let filters = parse_filters(&query, filters::IMAGES)?;
    let images = image_host.images().await?;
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

async fn inspect(
    State(image_host): State<Arc<dyn Images>>,
    Path(rest): Path<String>,
) -> HandlerResult {
    // Paths without a handler of their own arrive here, too.
    let unsupported = || unsupported_routes::error_for(&format!("/images/{rest}"));
    let (name, wanted) = rest.rsplit_once('/').ok_or_else(unsupported)?;
    if !matches!(wanted, "json" | "history") {
        return Err(unsupported().into());
    }
    let images = image_host.images().await?;
    let image = image::find(&images, name)?;
    match wanted {
        "history" => ok(&image::history(image)),
        _ => ok(&image::inspect(image)),
    }
}

/// Clients ask for an image's digest before they create a service, and put it into the
/// specification.
async fn distribution(
    State(image_host): State<Arc<dyn Images>>,
    Path(rest): Path<String>,
    headers: HeaderMap,
) -> HandlerResult {
    let name = rest.strip_suffix("/json").ok_or_else(HttpError::no_route)?;
    let image = image_host
        .image_digest(name, &registry_auth(&headers))
        .await?;
    ok(&DistributionInspect::from_digest(&image))
}

async fn log_in(State(image_host): State<Arc<dyn Images>>, request: Request) -> HandlerResult {
    let (_, body) = json_request(request).await?;
    image_host.log_in(&json::parse(&body)?).await?;
    ok(&LoggedIn::new())
}

/// Pulls an image. A pull that fails before anything has arrived has an HTTP status of its own;
/// later failures are part of the stream.
async fn pull(
    State(image_host): State<Arc<dyn Images>>,
    State(events): State<EventBus>,
    query: Query,
    headers: HeaderMap,
) -> HandlerResult {
    let text = |name: &str| query.get(name).map_or("", String::as_str);
    if !text("fromSrc").is_empty() {
        return Err(HttpError::unsupported("fromSrc (importing an archive)").into());
    }
    if !text("platform").is_empty() {
        return Err(HttpError::unsupported("platform (an image of another platform)").into());
    }
    let reference = reference(text("fromImage"), text("tag"))?;
    let auth = registry_auth(&headers);
    let mut progress = image_host.pull_image(&reference.to_string(), &auth);
    let first = match progress.next().await {
        Some(PullEvent::Failed(error)) => return Err(error.into()),
        first => first,
    };
    let begin = PullMessage::begin(&reference);
    let messages = stream::iter(first).chain(progress).flat_map(move |event| {
        stream::iter(match event {
            PullEvent::Layer(digest, step) => vec![PullMessage::layer(&digest, step)],
            PullEvent::Done { digest, is_new } => {
                events.publish(Event::of_host(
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

/// The image that `fromImage` and `tag` name together. The tag may be a digest.
fn reference(image: &str, tag: &str) -> Result<ImageReference, HttpError> {
    let text = match tag {
        "" => image.to_owned(),
        digest if digest.contains(':') => format!("{image}@{digest}"),
        tag => format!("{image}:{tag}"),
    };
    let invalid = |_| HttpError::invalid(format!("invalid reference format: {text}"));
    ImageReference::parse(&text).map_err(invalid)
}

async fn remove(
    State(container_host): State<Arc<dyn Containers>>,
    State(image_host): State<Arc<dyn Images>>,
    State(events): State<EventBus>,
    Path(name): Path<String>,
    query: Query,
) -> HandlerResult {
    let images = image_host.images().await?;
    let containers = container_host.containers().await?;
    let image = image::find(&images, &name)?;
    let removal = Removal::new(image, &name, &containers, flag(&query, "force"))?;
    remove_image(&*image_host, &events, &removal).await?;
    ok(&removal.report())
}

async fn remove_image(
    image_host: &dyn Images,
    events: &EventBus,
    removal: &Removal,
) -> Result<(), ApiError> {
    for name in &removal.names {
        image_host.remove_image(name).await?;
        events.publish(Event::of_host("image", "untag", name, now()));
    }
    if let Some(id) = &removal.id {
        image_host.remove_image(id).await?;
        events.publish(Event::of_host("image", "delete", id, now()));
    }
    Ok(())
}

async fn prune(
    State(container_host): State<Arc<dyn Containers>>,
    State(image_host): State<Arc<dyn Images>>,
    State(events): State<EventBus>,
    query: Query,
) -> HandlerResult {
    let filters = parse_filters(&query, filters::PRUNE)?;
    let all = filters
        .values("dangling")
        .is_some_and(|mut values| values.any(|value| matches!(value, "false" | "0")));
    let images = image_host.images().await?;
    let containers = container_host.containers().await?;
    let mut pruned = ImagesPruned::default();
    let mut kept: Vec<&Image> = images.iter().collect();
    for image in &images {
        let wanted = is_prunable(image, &containers, all)
            && filters::prunable(&filters, &image.labels, image.created_at, now())?;
        if !wanted {
            continue;
        }
        let removal = Removal::new(image, &image.id, &containers, true)?;
        remove_image(&*image_host, &events, &removal).await?;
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
