//! Pull, push and search.

use std::future::ready;

use axum::{extract::State, http::HeaderMap};
use futures::{Stream, StreamExt as _, stream};
use swarm_api::{
    HttpError, filters,
    image::{
        pull::PullMessage,
        repository,
        request::{Search, all_tags},
    },
};
use swarm_model::image_reference::ImageReference;

use super::{Parameters, announce};
use crate::{
    Api, PullEvent, PushEvent,
    http::request::{HandlerResult, json_lines, ok, registry_auth},
};

/// Pulls an image, or all tags of a repository. A pull that fails before anything has arrived has
/// an HTTP status of its own; later failures are part of the stream.
pub(super) async fn pull(api: Api, parameters: &Parameters, auth: String) -> HandlerResult {
    let wanted = reference(parameters.text("fromImage"), parameters.text("tag"))?;
    let mut references = vec![wanted.clone()];
    if wanted.tag().is_none() && wanted.digest().is_none() {
        let name = wanted.to_string();
        let tags = api.images.remote_tags(&name, &auth).await?;
        let tagged = tags.iter().map(|tag| reference(&name, tag));
        references = tagged.collect::<Result<_, _>>()?;
    }
    let (host, platform) = (api.images.clone(), parameters.text("platform").to_owned());
    let events = stream::iter(references).flat_map(move |reference| {
        let events = host.pull_image(&reference.to_string(), &auth, &platform);
        let events = events.enumerate();
        events.map(move |(position, event)| (reference.clone(), position == 0, event))
    });
    let mut events = events.boxed();
    let first = match events.next().await {
        Some((_, _, PullEvent::Failed(error))) => return Err(error.into()),
        None => return Err(HttpError::new(404, format!("{wanted} has no tags")).into()),
        first => first,
    };
    let events = stream::iter(first).chain(events);
    let messages = events.flat_map(move |(reference, is_first, event)| {
        let begin = is_first.then(|| PullMessage::begin(&reference));
        let messages = match event {
            PullEvent::Layer(digest, step) => vec![PullMessage::layer(&digest, step)],
            PullEvent::Done { digest, is_new } => {
                announce(&api, "pull", &reference.familiar(), &reference.familiar());
                PullMessage::end(&reference, &digest, is_new).to_vec()
            }
            PullEvent::Failed(error) => vec![PullMessage::failure(error.to_string())],
        };
        stream::iter(begin.into_iter().chain(messages))
    });
    Ok(json_lines(until_failure(messages)))
}

/// Pushes a tag, or all tags of a repository. Failures are part of the stream.
pub(super) async fn push(
    api: Api,
    name: &str,
    parameters: &Parameters,
    auth: String,
) -> HandlerResult {
    let wanted = reference(name, parameters.text("tag"))?;
    if wanted.digest().is_some() {
        return Err(HttpError::invalid("cannot push a digest reference").into());
    }
    let (platform, repository) = (parameters.platform()?, wanted.familiar_name());
    let mut tags = all_tags(&api.images.images().await?, &repository);
    tags.retain(|tag| wanted.tag().is_none() || *tag == wanted.familiar());
    let missing = tags.is_empty().then(|| {
        let text = format!("An image does not exist locally with the tag: {repository}");
        PullMessage::failure(text)
    });
    let pushes = stream::iter(tags).flat_map(move |tag| {
        let (events, api) = (api.images.push_image(&tag, &auth, &platform), api.clone());
        events.flat_map(move |event| {
            stream::iter(match event {
                PushEvent::Layer(digest, step) => vec![PullMessage::push_layer(&digest, &step)],
                PushEvent::Done { digest, size } => {
                    announce(&api, "push", &tag, &tag);
                    PullMessage::push_end(&tag, &digest, size).to_vec()
                }
                PushEvent::Failed(error) => vec![PullMessage::failure(error.to_string())],
            })
        })
    });
    let begin = stream::iter(
        [PullMessage::push_begin(&wanted)]
            .into_iter()
            .chain(missing),
    );
    Ok(json_lines(until_failure(begin.chain(pushes))))
}

/// Ends with the first failure, and starts nothing after it.
fn until_failure(
    messages: impl Stream<Item = PullMessage> + Send + 'static,
) -> impl Stream<Item = PullMessage> {
    let marked = messages.flat_map(|message| {
        let end = (!message.error.is_empty()).then_some(None);
        stream::iter([Some(message)].into_iter().chain(end))
    });
    marked.scan((), |(), message| ready(message))
}

pub(super) async fn search(
    State(api): State<Api>,
    parameters: Parameters,
    headers: HeaderMap,
) -> HandlerResult {
    let wanted = parameters.filters(filters::SEARCH)?;
    let search = Search::new(parameters.text("term"), parameters.text("limit"))?;
    let results = api.images.search(&search, &registry_auth(&headers)).await?;
    ok(&filters::search(&wanted, &results)?)
}

/// What a name and the parameter `tag`, which may be a digest, mean together.
fn reference(image: &str, tag: &str) -> Result<ImageReference, HttpError> {
    let text = match tag {
        "" => image.to_owned(),
        digest if digest.contains(':') => format!("{image}@{digest}"),
        tag => {
            let pinned = image.find('@').map_or("", |at| &image[at..]);
            format!("{}:{tag}{pinned}", repository(image))
        }
    };
    let invalid = |_| HttpError::invalid(format!("invalid reference format: {text}"));
    ImageReference::as_written(&text).map_err(invalid)
}
