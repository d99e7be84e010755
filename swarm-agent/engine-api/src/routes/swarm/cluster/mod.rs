//! `/swarm` and below: making, joining, leaving and changing the cluster.

pub(super) mod backup;
mod forced;
mod ingress_address;
pub(super) mod off_site;
pub(crate) mod problems;

use axum::{
    extract::{Request, State},
    http::StatusCode,
};
use swarm_api::{
    HttpError,
    json::{self, enum_names::EnumName as _},
    logs::flag,
    swarm::{
        address,
        cluster::{ClusterInfo, ClusterSpec, InitRequest, JoinRequest, Swarm, UnlockKey},
    },
    system::facts::MembershipState,
};
use swarm_model::{
    autolock::{InvalidUnlockKey, NOT_LOCKED, SecretKey},
    error::{Code, ControlError},
    requests::{ClusterChange, TokenRotation},
    types::{self, Availability},
};

use crate::{
    Api, HostError, HostInit, HostJoin,
    access::audit,
    http::{
        error::ApiError,
        request::{HandlerResult, Query, empty, json_request, object_version, ok},
    },
    preconditions,
    routes::lookup::manager,
};

pub(crate) async fn inspect(State(api): State<Api>) -> HandlerResult {
    manager(&api).await?;
    ok(&Swarm::from_core(&api.control.cluster_view().await?))
}

/// Reads an availability; without one a node is active.
pub(crate) fn availability(text: &str) -> Result<Availability, ApiError> {
    match text {
        "" => Ok(Availability::Active),
        text => Ok(Availability::from_api_name(text)?),
    }
}

pub(crate) async fn init(State(api): State<Api>, request: Request) -> HandlerResult {
    let (_, body) = json_request(request).await?;
    let request = InitRequest::from_json(&body)?;
    let membership = api.swarm.membership().await;
    preconditions::check_init(&membership, request.force_new_cluster)?;
    let is_rebuilt = request.force_new_cluster && membership.state != MembershipState::Inactive;
    if is_rebuilt {
        forced::check(&request)?;
    }

    let addresses = api.swarm.addresses().await?;
    let listen = address::listen_address(&request.listen_addr, &addresses)?;
    let init = HostInit {
        listen,
        advertise: address::advertise_address(&request.advertise_addr, listen, &addresses)?,
        data_path: address::data_path_address(&request.data_path_addr, &addresses)?,
        data_path_port: request.port()?,
        availability: availability(&request.availability)?,
        address_pools: request.pools()?,
        subnet_size: request.subnet_size(),
        spec: (request.spec.clone()).into_core(&types::ClusterSpec::default())?,
        force_new_cluster: request.force_new_cluster,
    };
    let availability = (!request.availability.is_empty()).then_some(init.availability);
    let node = api.swarm.init(init).await?;
    api.events.new_manager.notify_one();

    if is_rebuilt {
        let applied = forced::apply(&api, request, &node, availability).await;
        applied.map_err(|ApiError(error)| {
            let text = format!("the new cluster runs, but lacks the given settings: {error}");
            HttpError::new(error.status(), text)
        })?;
    }
    ok(&node)
}

/// A manager's error for a token without a secret.
const NO_TOKEN: &str = "A valid join token is necessary to join this cluster";

pub(crate) async fn join(State(api): State<Api>, request: Request) -> HandlerResult {
    let (_, body) = json_request(request).await?;
    let membership = api.swarm.membership().await;
    if membership.state == MembershipState::Active {
        let join = read_join(&api, &body, true).await;
        let join = join.map_err(|_| HostError::AlreadyMember)?;
        api.swarm.rejoin(join).await?;
    } else {
        preconditions::check_not_member(&membership)?;
        let join = read_join(&api, &body, false).await?;
        api.swarm.join(join).await?;
    }
    api.events.new_manager.notify_one();
    empty(StatusCode::OK)
}

async fn read_join(api: &Api, body: &[u8], is_member: bool) -> Result<HostJoin, ApiError> {
    let request: JoinRequest = json::parse(body)?;
    if request.remote_addrs.is_empty() {
        return Err(HttpError::invalid("at least 1 RemoteAddr is required to join").into());
    }
    if request.join_token.is_empty() {
        // A manager would return the same error, so no request is sent.
        return Err(ControlError::new(Code::InvalidArgument, NO_TOKEN).into());
    }
    let addresses = api.swarm.addresses().await?;
    let listen = address::listen_address(&request.listen_addr, &addresses)?;
    // Without a given address, the one from which this host reaches the remote manager is
    // advertised.
    let advertise = match address::advertise_address(&request.advertise_addr, listen, &addresses) {
        Ok(_) if is_member && request.advertise_addr.is_empty() => None, // it keeps its own
        Ok(address) => Some(address),
        Err(_) if request.advertise_addr.is_empty() => None,
        Err(refusal) => return Err(refusal.into()),
    };
    Ok(HostJoin {
        listen,
        advertise,
        data_path: address::data_path_address(&request.data_path_addr, &addresses)?,
        remotes: request
            .remote_addrs
            .iter()
            .map(|remote| address::remote_address(remote))
            .collect::<Result<_, _>>()?,
        token: request.join_token,
        availability: availability(&request.availability)?,
    })
}

pub(crate) async fn leave(State(api): State<Api>, query: Query) -> HandlerResult {
    let membership = api.swarm.membership().await;
    let force = flag(&query, "force");
    let nodes = if membership.manager && !force {
        api.control.nodes().await.ok()
    } else {
        None
    };
    preconditions::check_leave(&membership, nodes.as_deref(), force)?;
    api.swarm.leave().await?;
    empty(StatusCode::OK)
}

pub(crate) async fn update(
    State(api): State<Api>,
    query: Query,
    request: Request,
) -> HandlerResult {
    let (_, body) = json_request(request).await?;
    let version = object_version(&query, "swarm")?;
    let spec: ClusterSpec = json::parse(&body)?;
    manager(&api).await?;
    let mut view = api.control.cluster_view().await?;
    let rotation = TokenRotation {
        worker: flag(&query, "rotateWorkerToken"),
        manager: flag(&query, "rotateManagerToken"),
        unlock_key: flag(&query, "rotateManagerUnlockKey"),
    };
    let root = spec.signing_root();
    let spec = spec.into_core(&view.cluster.spec)?;
    ingress_address::probe_new(&api, &view.cluster.spec, &spec).await?;
    let before = ClusterInfo::from_core(&view).spec;
    view.cluster.spec.clone_from(&spec);
    let mut fields = json::changed_members(&before, &ClusterInfo::from_core(&view).spec);
    let replaced = [
        (rotation.worker, "JoinTokens.Worker"),
        (rotation.manager, "JoinTokens.Manager"),
        (rotation.unlock_key, "UnlockKey"),
        (root.is_some(), "CAConfig.SigningCACert"),
    ];
    let replaced = replaced.into_iter().filter(|(is_replaced, _)| *is_replaced);
    fields.extend(replaced.map(|(_, name)| name.to_owned()));
    audit::fields(&fields);

    let change = ClusterChange {
        version,
        spec,
        rotation,
        root,
    };
    api.control.update_cluster(&change).await?;
    empty(StatusCode::OK)
}

/// The body is the number.
pub(crate) async fn data_path_port(State(api): State<Api>, request: Request) -> HandlerResult {
    let (_, body) = json_request(request).await?;
    let port = json::parse(&body)?;
    manager(&api).await?;
    api.control.change_data_path_port(port).await?;
    empty(StatusCode::OK)
}

/// The key that unlocks a restarted manager; empty while managers are not locked.
pub(crate) async fn unlock_key(State(api): State<Api>) -> HandlerResult {
    manager(&api).await?;
    let key = api.control.unlock_key().await?;
    ok(&UnlockKey {
        unlock_key: key.map_or_default(|key| key.to_human()),
    })
}

/// Gives a locked manager its key. Like Docker, it first checks whether the manager is locked, then
/// the key.
pub(crate) async fn unlock(State(api): State<Api>, request: Request) -> HandlerResult {
    let (_, body) = json_request(request).await?;
    let given: UnlockKey = json::parse(&body)?;
    match preconditions::check_manager(&api.swarm.membership().await) {
        Err(preconditions::NotManager::Locked) => {}
        Err(refusal) => return Err(refusal.into()),
        Ok(()) => return Err(HttpError::new(409, NOT_LOCKED).into()),
    }
    let key: SecretKey = given.unlock_key.parse().map_err(|invalid| {
        let status = match invalid {
            InvalidUnlockKey::Form => 400,
            InvalidUnlockKey::Length => 401,
        };
        HttpError::new(status, invalid.to_string())
    })?;
    api.swarm.unlock(&key).await?;
    api.events.new_manager.notify_one();
    empty(StatusCode::OK)
}
