//! `/swarm.v1/stacks`: plans or deploys an uploaded stack file. The one Compose reader is the command
//! line's, so that runs as an unprivileged child. It calls the routes through a socket of its own, as
//! the client that has sent the file: rights and audit log are those of a `stack deploy`.

use std::{
    fs::{self, Permissions},
    io,
    os::unix::fs::PermissionsExt as _,
    process::{Output, Stdio},
    time::Duration,
};

use axum::{Router, extract::Request, http::Uri, routing::get};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use swarm_api::{
    HttpError,
    swarm::extensions::stack::{COMMAND, DEPLOY, StackReply, StackUpload},
    version,
};
use tokio::{io::AsyncWriteExt as _, net::UnixListener, process::Command, time::timeout};
use tower::ServiceExt as _;

use super::lookup;
use crate::{
    Api, CommandLine,
    access::{Caller, audit},
    http::request::{HandlerResult, json_request, ok},
};

/// Each image of a stack may wait for its registry.
const TIMEOUT: Duration = Duration::from_mins(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Goal {
    Plan,
    Deploy,
}

pub(super) async fn run(api: Api, routes: Router, request: Request, goal: Goal) -> HandlerResult {
    let caller = request.extensions().get::<Caller>().cloned();
    let (_, body) = json_request(request).await?;
    let upload: StackUpload = serde_json::from_slice(&body).map_err(HttpError::invalid_json)?;
    audit::named(&upload.name);
    lookup::manager(&api).await?;
    let (command_line, caller) = (api.command_line.zip(caller)).ok_or_else(HttpError::no_route)?;
    // A deployment goes on when its client leaves, so that none is half done.
    let child = async move { execute(&*command_line, routes, caller, &body, goal).await };
    let output = tokio::spawn(timeout(TIMEOUT, child)).await;
    let output = (output.map_err(io::Error::from)).and_then(|it| it?);
    let failed = |error| HttpError::new(500, format!("cannot run stack deploy: {error}"));
    let output = output.map_err(failed)?;
    let [out, err] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    if !output.status.success() {
        return Err(HttpError::invalid(format!("{out}{err}").trim_end()).into());
    }
    let lines = |text: &str| -> Vec<String> {
        let filled = text.lines().filter(|it| !it.is_empty());
        filled.map(str::to_owned).collect()
    };
    let mut reply = StackReply {
        warnings: lines(&err),
        ..StackReply::default()
    };
    match goal {
        Goal::Plan => reply.plan = serde_json::from_str(&out).map_err(|it| failed(it.into()))?,
        Goal::Deploy => reply.output = lines(&out),
    }
    ok(&reply)
}

async fn execute(
    command_line: &dyn CommandLine,
    routes: Router,
    caller: Caller,
    upload: &[u8],
    goal: Goal,
) -> io::Result<Output> {
    let directory = tempfile::Builder::new()
        .prefix("stack")
        .tempdir_in(command_line.socket_directory())?;
    let socket = directory.path().join("api");
    let listener = UnixListener::bind(&socket)?;
    // The child has another user. `serve` admits no other process.
    fs::set_permissions(&socket, Permissions::from_mode(0o666))?;
    fs::set_permissions(&directory, Permissions::from_mode(0o711))?;
    let mut child = Command::from(command_line.command()?)
        .arg(format!("--host=unix://{}", socket.display()))
        .arg(COMMAND)
        .args((goal == Goal::Deploy).then_some(DEPLOY))
        .env_clear()
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        // A child that does not read its input says why.
        drop(stdin.write_all(upload).await);
    }
    let pid = child.id().map(u32::cast_signed);
    tokio::select! {
        output = child.wait_with_output() => output,
        error = serve(listener, pid, routes, caller) => Err(error),
    }
}

/// Serves the process `pid` as `caller`.
async fn serve(
    listener: UnixListener,
    pid: Option<i32>,
    routes: Router,
    caller: Caller,
) -> io::Error {
    let ping = async || [("api-version", version::CURRENT.to_string())];
    let routes = Router::new()
        .route("/_ping", get(ping))
        .fallback_service(routes);
    loop {
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => return error,
        };
        if pid.is_none() || stream.peer_cred().ok().and_then(|it| it.pid()) != pid {
            continue;
        }
        let (routes, caller) = (routes.clone(), caller.clone());
        let service = service_fn(move |mut request: Request<Incoming>| {
            let target = request.uri().to_string();
            if let Ok((version, path)) = version::split_path(&target) {
                *request.uri_mut() = Uri::try_from(path).unwrap_or_default();
                request.extensions_mut().insert(version);
            }
            request.extensions_mut().insert(caller.clone());
            routes.clone().oneshot(request)
        });
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
    }
}
