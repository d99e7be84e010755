//! Log streams as response bodies.

use core::convert::Infallible;

use axum::{
    body::Body,
    http::header,
    response::{IntoResponse, Response},
};
use futures::StreamExt as _;
use swarm_api::logs::{self, LogOptions};

use crate::LogStream;

/// A response with the lines of a log. An error ends it, and clients show it after the lines.
pub(crate) fn stream(lines: LogStream, options: LogOptions, terminal: bool) -> Response {
    let content_type = if terminal {
        logs::RAW
    } else {
        logs::MULTIPLEXED
    };
    let bytes = lines.map(move |line| {
        Ok::<_, Infallible>(match line {
            Ok(line) => options.encode(&line, terminal),
            Err(error) => logs::encode_error(&error.rpc_text(), terminal),
        })
    });
    let headers = [(header::CONTENT_TYPE, content_type)];
    (headers, Body::from_stream(bytes)).into_response()
}
