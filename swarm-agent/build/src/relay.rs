//! `/grpc`: passes every call on to BuildKit. Only `Solve` is looked at.

use std::sync::Arc;

use futures::{FutureExt as _, future::ready};
use hyper::upgrade::Upgraded;

use crate::{
    backend::{Backend, refusal},
    grpc::{self, Channel, HttpRequest, HttpResponse, control},
};

/// Serves one client. When BuildKit ends, its calls fail; its next connection starts another one.
pub(crate) async fn serve(backend: Arc<Backend>, connection: Upgraded) {
    match backend.connect().await {
        Ok(channel) => {
            let handle = move |request| relay(backend.clone(), channel.clone(), request).boxed();
            grpc::serve(connection, handle).await;
        }
        Err(error) => {
            let refuse = move |_| ready(refusal(&error).into_http()).boxed();
            grpc::serve(connection, refuse).await;
        }
    }
}

async fn relay(backend: Arc<Backend>, channel: Channel, request: HttpRequest) -> HttpResponse {
    if request.uri().path() != control("Solve") {
        return channel.forward(request).await;
    }
    grpc::respond(request, move |request| {
        let (backend, channel) = (Arc::clone(&backend), channel.clone());
        async move { Ok(backend.solve(&channel, request).await?.response) }.boxed()
    })
    .await
}
