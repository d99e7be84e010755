//! `/images`, `/commit` and `/distribution/{name}/json`. Names of images contain slashes, so their
//! routes take the whole rest of the path.

mod archives;
mod registry;

use axum::{
    Extension,
    extract::{self, FromRequestParts, Path, Request, State},
    http::{HeaderMap, StatusCode},
};
use swarm_api::{
    HttpError,
    filters::{self, Filters},
    image::{
        self, DistributionInspect, Image, ImageSummary, ImagesPruned, Removal, is_prunable,
        login::{LoggedIn, Login},
        request,
    },
    json,
    logs::flag,
    system::events::Event,
};

pub(super) use self::archives::upload;
use crate::{
    Api,
    access::{
        Audit::{Changes, Discloses, Reads},
        Caller,
        Permission::{Admin, Release},
        Routes, Subject, audit,
    },
    http::{
        error::ApiError,
        request::{HandlerResult, empty, json_request, now, ok, registry_auth},
    },
    routes::release,
    routes::swarm::services::local_images,
};

#[rustfmt::skip]
pub(super) fn routes() -> Routes {
    Routes::default()
        .post("/auth", Release, Changes(Subject::Registry), log_in)
        .post("/commit", Admin, Changes(Subject::Container), archives::commit)
        .get("/images/json", Admin, Reads(Subject::Image), list)
        .post("/images/create", Admin, Changes(Subject::Image), create)
        .get("/images/get", Admin, Discloses(Subject::Image), archives::save_several)
        .post("/images/load", Admin, Changes(Subject::Image), archives::load)
        .post("/images/prune", Admin, Changes(Subject::Image), prune)
        .get("/images/search", Admin, Reads(Subject::Image), registry::search)
        .get("/images/{*rest}", Admin, Discloses(Subject::Image), read)
        .post("/images/{*rest}", Admin, Changes(Subject::Image), act)
        .delete("/images/{*rest}", Admin, Changes(Subject::Image), remove)
        .get("/distribution/{*rest}", Release, Reads(Subject::Image), distribution)
}

/// Query parameters, of which some may be repeated.
struct Parameters(Vec<(String, String)>);

impl<S: Send + Sync> FromRequestParts<S> for Parameters {
    type Rejection = ApiError;

    async fn from_request_parts(
        parts: &mut axum::http::request::Parts,
        state: &S,
    ) -> Result<Self, ApiError> {
        let query = extract::Query::from_request_parts(parts, state).await;
        Ok(Self(
            query
                .map_err(|error| HttpError::invalid(error.body_text()))?
                .0,
        ))
    }
}

impl Parameters {
    /// The last value; empty if there is none.
    fn text(&self, name: &str) -> &str {
        let found = self.0.iter().rfind(|(key, _)| key == name);
        found.map_or("", |(_, value)| value)
    }

    /// The values that are not empty.
    fn all(&self, name: &str) -> Vec<String> {
        let found = self
            .0
            .iter()
            .filter(|(key, value)| key == name && !value.is_empty());
        found.map(|(_, value)| value.clone()).collect()
    }

    fn flag(&self, name: &str) -> bool {
        flag(&self.0.iter().cloned().collect(), name)
    }

    fn filters(&self, known: &[&str]) -> Result<Filters, HttpError> {
        Filters::parse(Some(self.text("filters")), known)
    }

    fn platform(&self) -> Result<String, HttpError> {
        request::platform(&self.all("platform"))
    }
}

fn announce(api: &Api, action: &str, id: &str, name: &str) {
    let event = Event::of_host("image", action, id, now());
    api.events.publish(event.with("name", name));
}

async fn list(State(api): State<Api>, parameters: Parameters) -> HandlerResult {
    let filters = parameters.filters(filters::IMAGES)?;
    let mut images = api.images.images().await?;
    images.sort_by_key(|image| std::cmp::Reverse(image.created_at));
    let built = |kind: &str| {
        let reference = filters.values(kind).and_then(|mut values| values.next());
        let found = reference.map(|reference| image::find(&images, reference));
        found
            .transpose()
            .map(|found| found.map(|image| image.created_at))
    };
    let (before, since) = (built("before")?, built("since")?);
    let containers = api.containers.containers().await?;
    let (mut listed, wants_shared_size) = (Vec::new(), parameters.flag("shared-size"));
    for image in images.iter().filter_map(|it| filters::image(&filters, it)) {
        if before.is_none_or(|at| image.created_at < at)
            && since.is_none_or(|at| image.created_at > at)
            && filters::prunable(&filters, &image.labels, image.created_at, now())?
        {
            let mut summary = ImageSummary::with_sizes(&image, &images, &containers);
            if !wants_shared_size {
                summary.shared_size = -1;
            }
            listed.push(summary);
        }
    }
    ok(&listed)
}

async fn read(
    State(api): State<Api>,
    Path(rest): Path<String>,
    parameters: Parameters,
) -> HandlerResult {
    let (name, wanted) = match rest.rsplit_once('/') {
        Some((name, "get")) => return archives::save(&api, &[name.to_owned()], &parameters).await,
        Some((name, wanted @ ("json" | "history"))) => (name, wanted),
        Some(_) | None => return Err(HttpError::no_route().into()),
    };
    // Only the archive has the image's files.
    audit::no_effect();
    let images = api.images.images().await?;
    let (image, platform) = (image::find(&images, name)?, parameters.platform()?);
    if !image.is_for(&platform) {
        let text = format!("No such image: {name} for the platform {platform}");
        return Err(HttpError::new(404, text).into());
    }
    match wanted {
        "history" => ok(&image::history(image, &images)),
        _ => ok(&image::inspect(image)),
    }
}

async fn act(
    State(api): State<Api>,
    Path(rest): Path<String>,
    parameters: Parameters,
    headers: HeaderMap,
) -> HandlerResult {
    match rest.rsplit_once('/') {
        Some((name, "tag")) => tag(&api, name, &parameters).await,
        Some((name, "push")) => {
            registry::push(api, name, &parameters, registry_auth(&headers)).await
        }
        Some(_) | None => Err(HttpError::no_route().into()),
    }
}

async fn tag(api: &Api, reference: &str, parameters: &Parameters) -> HandlerResult {
    let name = request::new_name(parameters.text("repo"), parameters.text("tag"))?;
    let name = name.ok_or_else(|| HttpError::invalid("the parameter repo is required"))?;
    let images = api.images.images().await?;
    let id = &image::find(&images, reference)?.id;
    audit::found(Subject::Image, id, &name.familiar());
    api.images.tag_image(reference, &name).await?;
    announce(api, "tag", id, &name.familiar());
    empty(StatusCode::CREATED)
}

async fn create(State(api): State<Api>, parameters: Parameters, request: Request) -> HandlerResult {
    if parameters.text("fromImage").is_empty() && !parameters.text("fromSrc").is_empty() {
        audit::named(parameters.text("repo"));
        return archives::import(&api, &parameters, request).await;
    }
    audit::named(parameters.text("fromImage"));
    let auth = registry_auth(request.headers());
    registry::pull(api, &parameters, auth).await
}

/// Clients ask for an image's digest before they create a service, and put it into the
/// specification.
async fn distribution(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path(rest): Path<String>,
    headers: HeaderMap,
) -> HandlerResult {
    let name = rest.strip_suffix("/json").ok_or_else(HttpError::no_route)?;
    release::check_image(&api, &caller, name).await?;
    let image = local_images::digest(&api, name, &registry_auth(&headers)).await?;
    ok(&DistributionInspect::from_digest(&image))
}

async fn log_in(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    request: Request,
) -> HandlerResult {
    let (_, body) = json_request(request).await?;
    let login: Login = json::parse(&body)?;
    // A URL can have a password before its host.
    audit::named(login.registry().rsplit('@').next().unwrap_or_default());
    release::check_registry(&api, &caller, login.registry()).await?;
    api.images.log_in(&login).await?;
    ok(&LoggedIn::new())
}

async fn remove(
    State(api): State<Api>,
    Path(name): Path<String>,
    parameters: Parameters,
) -> HandlerResult {
    if !parameters.all("platforms").is_empty() {
        return Err(HttpError::unsupported("platforms (removing a part of an image)").into());
    }
    let images = api.images.images().await?;
    let containers = api.containers.containers().await?;
    let image = image::find(&images, &name)?;
    audit::found(Subject::Image, &image.id, &image.tags.join(","));
    let removal = Removal::new(image, &name, &containers, parameters.flag("force"))?;
    remove_image(&api, image, &removal).await?;
    ok(&removal.report())
}

async fn remove_image(api: &Api, image: &Image, removal: &Removal) -> Result<(), ApiError> {
    if removal.leaves_untagged {
        api.images.keep_image(&image.id).await?;
    }
    for name in &removal.names {
        api.images.remove_image(name).await?;
        announce(api, "untag", &image.id, name);
    }
    if let Some(id) = &removal.id {
        api.images.remove_image(id).await?;
        announce(api, "delete", id, id);
    }
    Ok(())
}

async fn prune(State(api): State<Api>, parameters: Parameters) -> HandlerResult {
    let filters = parameters.filters(filters::PRUNE)?;
    let all = filters
        .values("dangling")
        .is_some_and(|mut values| values.any(|value| matches!(value, "false" | "0")));
    let images = api.images.images().await?;
    let containers = api.containers.containers().await?;
    let needed = local_images::needed(&api, &images).await;
    let mut pruned = ImagesPruned::default();
    let mut kept: Vec<&Image> = images.iter().collect();
    for image in &images {
        let wanted = is_prunable(image, &containers, all)
            && !needed.contains(&image.id)
            && filters::prunable(&filters, &image.labels, image.created_at, now())?;
        if !wanted {
            continue;
        }
        let removal = Removal::new(image, &image.id, &containers, true)?;
        remove_image(&api, image, &removal).await?;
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
    let event = Event::of_host("image", "prune", "", now());
    api.events
        .publish(event.with("reclaimed", pruned.space_reclaimed.to_string()));
    ok(&pruned)
}
