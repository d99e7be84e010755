//! `/swarm.v1/users`.

use std::{
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use axum::{
    Extension,
    extract::{Path, Request, State},
    http::StatusCode,
};
use swarm_agent_core::host_root::host_root;
use swarm_api::{
    HttpError,
    swarm::extensions::user::{
        DEFAULT_PORT, UserCreated, UserInfo, UserRenewal, UserRequest, UserUpdate,
    },
};
use swarm_model::requests::ServiceSelection;
use swarm_model::types::{Service, UserSpec};

use crate::{
    Api,
    access::{Caller, audit},
    http::request::{HandlerResult, created, empty, json_request, ok},
    routes::lookup::manager,
};

pub(crate) async fn list(State(api): State<Api>) -> HandlerResult {
    manager(&api).await?;
    let users = api.control.users().await?.into_iter();
    ok(&users.map(UserInfo::from).collect::<Vec<_>>())
}

pub(crate) async fn create(State(api): State<Api>, request: Request) -> HandlerResult {
    let (_, body) = json_request(request).await?;
    let request: UserRequest = serde_json::from_slice(&body).map_err(HttpError::invalid_json)?;
    manager(&api).await?;
    let (mut spec, host) = request.to_core(own_port(&api).await)?;
    let services = api.control.services(ServiceSelection::ALL).await?;
    for reference in &mut spec.services {
        if let Some(service) = services.iter().find(|it| it.id.as_str() == reference) {
            reference.clone_from(&service.spec.annotations.name);
        }
    }
    note_rights(&spec);
    let mut warnings = service_warnings(&spec, &services);
    if api.tls_address.is_none() {
        warnings.push(format!(
            "this manager has no TLS port: start the agent of a manager with --tls-addr 0.0.0.0:{DEFAULT_PORT}"
        ));
    }
    let csr_pem = request.certificate_request;
    let signed = api.control.create_user(&spec, &csr_pem).await?;
    created(&UserCreated {
        name: spec.name,
        host,
        certificate: signed.cert_pem,
        root_certificate: signed.ca_pem,
        warnings,
    })
}

fn note_rights(user: &UserSpec) {
    audit::named(&user.name);
    audit::granted(user.role.name(), &user.services);
    let consents = [
        (user.allows_host_root, "AllowHostRoot"),
        (user.allows_logs, "AllowLogs"),
    ];
    let given = consents.into_iter().filter(|(is_given, _)| *is_given);
    audit::fields(&given.map(|(_, name)| name.to_owned()).collect::<Vec<_>>());
}

pub(crate) async fn renew(
    State(api): State<Api>,
    Path(name): Path<String>,
    request: Request,
) -> HandlerResult {
    audit::named(&name);
    let (_, body) = json_request(request).await?;
    let UserRenewal { lifetime } =
        serde_json::from_slice(&body).map_err(HttpError::invalid_json)?;
    manager(&api).await?;
    audit::fields(&["ExpiresAt".to_owned()]);
    api.control
        .renew_user(&name, Duration::from_nanos(lifetime))
        .await?;
    empty(StatusCode::OK)
}

pub(crate) async fn update(
    State(api): State<Api>,
    Path(name): Path<String>,
    request: Request,
) -> HandlerResult {
    audit::named(&name);
    let (_, body) = json_request(request).await?;
    let UserUpdate { allow_host_root } =
        serde_json::from_slice(&body).map_err(HttpError::invalid_json)?;
    manager(&api).await?;
    audit::fields(&["AllowHostRoot".to_owned()]);
    api.control.update_user(&name, allow_host_root).await?;
    empty(StatusCode::OK)
}

/// Where other machines reach this manager's TLS port, or would reach it.
async fn own_port(api: &Api) -> SocketAddr {
    let anywhere = SocketAddr::from((Ipv4Addr::UNSPECIFIED, DEFAULT_PORT));
    let bound = api.tls_address.unwrap_or(anywhere);
    let advertised = api.swarm.membership().await.node_addr;
    let advertised = advertised.filter(|_| bound.ip().is_unspecified());
    SocketAddr::new(advertised.unwrap_or_else(|| bound.ip()), bound.port())
}

fn service_warnings(user: &UserSpec, services: &[Service]) -> Vec<String> {
    let exists = |name: &String| services.iter().any(|it| it.spec.annotations.name == *name);
    let missing = user.services.iter().filter(|name| !exists(name));
    let missing = missing.map(|name| format!("there is no service {name} yet"));
    let inherited = (!user.services.is_empty()).then(|| {
        let (name, services) = (&user.name, user.services.join(", "));
        format!(
            "{name} reads the environment of {services}, and an image that it releases gets their secrets and mounts"
        )
    });
    let own = services
        .iter()
        .filter(|it| user.services.contains(&it.spec.annotations.name));
    let rooted = own.filter_map(|it| Some((&it.spec.annotations.name, host_root(&it.spec)?)));
    let name = &user.name;
    let rooted = rooted.map(|(service, reason)| {
        if user.allows_host_root {
            format!("{service} {reason}, so {name} can become root on its nodes")
        } else {
            format!("{name} cannot change {service}, which {reason}: see --allow-host-root")
        }
    });
    missing.chain(inherited).chain(rooted).collect()
}

pub(crate) async fn remove(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
) -> HandlerResult {
    audit::named(&name);
    manager(&api).await?;
    // The connection would end before the reply.
    if name == caller.name {
        let text = format!("user {name} cannot remove itself: connect as another user");
        return Err(HttpError::new(409, text).into());
    }
    api.control.remove_user(&name).await?;
    empty(StatusCode::OK)
}
