//! The services of our own session: the context and the credentials of a request. All other calls
//! go to the client's session, if it has one.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use futures::{
    FutureExt as _, StreamExt as _, TryStreamExt as _,
    future::{BoxFuture, ready},
};
use http::HeaderMap;
use swarm_api::{build::request::RegistryLogin, image::login::registry_of};
use tonic::{Request, Response, Status, Streaming};

use super::context::Context;
use crate::{
    grpc::{
        self, HttpRequest, HttpResponse, Raw, decode, encode,
        messages::{BytesMessage, CredentialsRequest, CredentialsResponse, HealthResponse},
    },
    session::{self, Client},
};

const UPLOAD: &str = "/moby.upload.v1.Upload/Pull";
const CREDENTIALS: &str = "/moby.filesync.v1.Auth/Credentials";
const HEALTH: &str = "/grpc.health.v1.Health/Check";

pub(super) struct Services {
    pub(super) context: Option<Context>,
    pub(super) logins: BTreeMap<String, RegistryLogin>,
    pub(super) client: Option<Client>,
}

impl Services {
    /// The headers that open the session. BuildKit looks up only the client's methods in them.
    pub(super) fn headers(&self, id: &str) -> Result<HeaderMap, Status> {
        let of_client = self.client.as_ref().map(|client| client.headers.clone());
        let mut headers = of_client.unwrap_or_default();
        let id = id
            .parse()
            .map_err(|_| Status::internal("invalid session"))?;
        headers.insert(session::ID, id);
        Ok(headers)
    }

    pub(super) fn handle(
        self: Arc<Self>,
        request: HttpRequest,
    ) -> BoxFuture<'static, HttpResponse> {
        let path = request.uri().path().to_owned();
        match (path.as_str(), self.client.clone()) {
            (UPLOAD, _) if self.context.is_some() => self.upload(request).boxed(),
            (CREDENTIALS, _) => {
                let find = move |call| Arc::clone(&self).credentials(call).boxed();
                grpc::respond(request, find).boxed()
            }
            (HEALTH, _) => {
                let serving = encode(&HealthResponse { status: 1 });
                let check = move |_| ready(Ok(Response::new(serving.clone()))).boxed();
                grpc::respond(request, check).boxed()
            }
            (_, Some(client)) => client.channel.forward(request).boxed(),
            (_, None) => ready(Status::unimplemented(&path).into_http()).boxed(),
        }
    }

    async fn upload(self: Arc<Self>, request: HttpRequest) -> HttpResponse {
        let send = tower::service_fn(move |_: Request<Streaming<Bytes>>| {
            let messages = self.context.as_ref().map(|context| {
                let messages = context.read().map_ok(|data| encode(&BytesMessage { data }));
                Response::new(messages.map_err(Status::from).boxed())
            });
            ready(messages.ok_or_else(|| Status::not_found("the build has no context")))
        });
        tonic::server::Grpc::new(Raw).streaming(send, request).await
    }

    async fn credentials(self: Arc<Self>, call: Request<Bytes>) -> Result<Response<Bytes>, Status> {
        let CredentialsRequest { host } = decode(call.get_ref().clone())?;
        let login = match (self.logins.get(registry_of(&host)), &self.client) {
            (None, Some(client)) => return client.channel.unary(CREDENTIALS, call).await,
            (login, _) => login.cloned().unwrap_or_default(),
        };
        Ok(Response::new(encode(&CredentialsResponse {
            username: login.username,
            secret: login.secret,
        })))
    }
}
