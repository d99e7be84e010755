//! `/plugins`. Names of plugins contain slashes, so their routes take the whole rest of the path.

use axum::{
    extract::{Path, Request, State},
    http::{HeaderMap, HeaderValue, StatusCode},
};
use futures::{StreamExt as _, stream};
use swarm_api::{
    HttpError,
    image::pull::PullMessage,
    json,
    logs::flag,
    plugin::{self, Plugin, PluginPrivilege},
    system::events::Event,
};

use super::images::upload;
use crate::{
    Api, PluginChange, PluginTarget, Plugins, PullEvent, PushEvent,
    access::{
        Audit::{Changes, Reads},
        Permission::Admin,
        Routes, Subject, audit,
    },
    http::request::{
        HandlerResult, Query, empty, json_lines, json_request, now, ok, parse_filters,
        registry_auth,
    },
};

#[rustfmt::skip]
pub(super) fn routes() -> Routes {
    Routes::default()
        .get("/plugins", Admin, Reads(Subject::Plugin), list)
        .post("/plugins/create", Admin, Changes(Subject::Plugin), create)
        .get("/plugins/privileges", Admin, Reads(Subject::Plugin), privileges)
        .post("/plugins/pull", Admin, Changes(Subject::Plugin), install)
        .get("/plugins/{*rest}", Admin, Reads(Subject::Plugin), inspect)
        .post("/plugins/{*rest}", Admin, Changes(Subject::Plugin), act)
        .delete("/plugins/{*rest}", Admin, Changes(Subject::Plugin), remove)
}

fn text<'a>(query: &'a Query, name: &str) -> &'a str {
    query.get(name).map_or("", String::as_str)
}

fn host(api: &Api) -> Result<&dyn Plugins, HttpError> {
    let plugins = api.plugins.as_deref();
    plugins.ok_or_else(|| HttpError::unsupported("managed plugins"))
}

fn installed(api: &Api) -> Vec<Plugin> {
    host(api).map_or_default(Plugins::plugins)
}

fn find(api: &Api, name: &str) -> Result<Plugin, HttpError> {
    let found = plugin::find(installed(api), name)?;
    audit::found(Subject::Plugin, &found.id, &found.name);
    Ok(found)
}

fn announce(api: &Api, action: &str, id: &str, name: &str) {
    let event = Event::of_host("plugin", action, id, now());
    api.events.publish(event.with("name", name));
}

async fn list(State(api): State<Api>, query: Query) -> HandlerResult {
    let filters = parse_filters(&query, plugin::FILTERS)?;
    ok(&plugin::filter(installed(&api), &filters)?)
}

async fn inspect(State(api): State<Api>, Path(rest): Path<String>) -> HandlerResult {
    let name = rest.strip_suffix("/json").ok_or_else(HttpError::no_route)?;
    ok(&find(&api, name)?)
}

async fn privileges(State(api): State<Api>, query: Query, headers: HeaderMap) -> HandlerResult {
    let remote = plugin::reference(text(&query, "remote"))?;
    let auth = registry_auth(&headers);
    ok(&host(&api)?.privileges(&remote, &auth).await?)
}

async fn create(State(api): State<Api>, query: Query, request: Request) -> HandlerResult {
    let (archive, receiving) = upload(request);
    let creating = async {
        let name = plugin::local_name(text(&query, "name"))?;
        audit::named(&name);
        let id = host(&api)?.create(&name, archive).await?;
        announce(&api, "create", &id, &name);
        empty(StatusCode::NO_CONTENT)
    };
    tokio::join!(creating, receiving).0
}

async fn install(State(api): State<Api>, query: Query, request: Request) -> HandlerResult {
    let remote = text(&query, "remote");
    let name = match text(&query, "name") {
        "" => plugin::local_name(remote.split('@').next().unwrap_or_default())?,
        alias => plugin::local_name(alias)?,
    };
    audit::named(&name);
    pull(api, remote, name.clone(), PluginTarget::New(name), request).await
}

/// A pull that fails before anything has arrived has an HTTP status of its own; later failures are
/// part of the stream.
async fn pull(
    api: Api,
    remote: &str,
    name: String,
    target: PluginTarget,
    request: Request,
) -> HandlerResult {
    let (headers, body) = json_request(request).await?;
    let granted: Option<Vec<PluginPrivilege>> = json::parse(&body)?;
    let (remote, auth) = (plugin::reference(remote)?, registry_auth(&headers));
    let granted = granted.unwrap_or_default();
    let mut events = host(&api)?.pull(&remote, &auth, granted, target);
    let first = match events.next().await {
        Some(PullEvent::Failed(error)) => return Err(error.into()),
        first => first,
    };
    // Docker's client takes the name for its next requests from this header.
    let header = HeaderValue::from_str(&name).map_err(|it| HttpError::invalid(it.to_string()))?;
    let begin = stream::iter([PullMessage::begin(&remote)]);
    let messages = stream::iter(first).chain(events).flat_map(move |event| {
        stream::iter(match event {
            PullEvent::Layer(digest, step) => vec![PullMessage::layer(&digest, step)],
            PullEvent::Done { digest, is_new } => {
                announce(&api, "pull", &remote.familiar(), &name);
                PullMessage::end(&remote, &digest, is_new).to_vec()
            }
            PullEvent::Failed(error) => vec![PullMessage::failure(error.to_string())],
        })
    });
    let mut response = json_lines(begin.chain(messages));
    response.headers_mut().insert("docker-plugin-name", header);
    Ok(response)
}

fn push(api: Api, plugin: Plugin, auth: &str) -> HandlerResult {
    let begin = PullMessage::push_begin(&plugin::reference(&plugin.name)?);
    let events = host(&api)?.push(&plugin, auth);
    let messages = events.flat_map(move |event| {
        stream::iter(match event {
            PushEvent::Layer(digest, step) => vec![PullMessage::push_layer(&digest, &step)],
            PushEvent::Done { digest, size } => {
                announce(&api, "push", &plugin.id, &plugin.name);
                PullMessage::push_end(&plugin.name, &digest, size).to_vec()
            }
            PushEvent::Failed(error) => vec![PullMessage::failure(error.to_string())],
        })
    });
    Ok(json_lines(stream::iter([begin]).chain(messages)))
}

async fn act(
    State(api): State<Api>,
    Path(rest): Path<String>,
    query: Query,
    request: Request,
) -> HandlerResult {
    let (name, action) = rest.rsplit_once('/').ok_or_else(HttpError::no_route)?;
    let found = find(&api, name);
    match action {
        "enable" => {
            let timeout_seconds = timeout_seconds(&query)?;
            change(
                &api,
                &found?,
                action,
                PluginChange::Enable { timeout_seconds },
            )
            .await
        }
        "disable" => {
            let force = flag(&query, "force");
            change(&api, &found?, action, PluginChange::Disable { force }).await
        }
        "set" => {
            let (_, body) = json_request(request).await?;
            let arguments: Option<Vec<String>> = json::parse(&body)?;
            let (id, set) = (found?.id, PluginChange::Set(arguments.unwrap_or_default()));
            host(&api)?.change(&id, set).await?;
            empty(StatusCode::NO_CONTENT)
        }
        "push" => push(api, found?, &registry_auth(request.headers())),
        "upgrade" => {
            let Plugin { id, name, .. } = found?;
            let target = PluginTarget::Upgrade(id);
            pull(api, text(&query, "remote"), name, target, request).await
        }
        _ => Err(HttpError::no_route().into()),
    }
}

fn timeout_seconds(query: &Query) -> Result<u64, HttpError> {
    match text(query, "timeout") {
        "" => Ok(0),
        given => given
            .parse()
            .map_err(|_| HttpError::invalid_value("timeout", given)),
    }
}

async fn remove(State(api): State<Api>, Path(name): Path<String>, query: Query) -> HandlerResult {
    let (plugin, force) = (find(&api, &name)?, flag(&query, "force"));
    change(&api, &plugin, "remove", PluginChange::Remove { force }).await
}

async fn change(api: &Api, plugin: &Plugin, action: &str, change: PluginChange) -> HandlerResult {
    host(api)?.change(&plugin.id, change).await?;
    announce(api, action, &plugin.id, &plugin.name);
    empty(StatusCode::OK)
}
