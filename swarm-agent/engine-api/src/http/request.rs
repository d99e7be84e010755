//! Helpers of all handlers: parameters, bodies, JSON responses, identifiers in paths.

use std::{
    collections::BTreeMap,
    time::{SystemTime, UNIX_EPOCH},
};

use axum::{
    Extension,
    body::{Body, Bytes},
    extract::Request,
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
};
use futures::StreamExt as _;
use http_body_util::BodyExt;
use serde::Serialize;
use swarm_api::{HttpError, filters::Filters};
use swarm_model::{
    limits::{MAX_BODY_BYTES, MAX_JSON_DEPTH, MAX_JSON_VALUES},
    time::Timestamp,
    types::Version,
};

use crate::{HostError, http::error::ApiError};

/// Query parameters; the last of equal names wins.
pub(crate) type Query = axum::extract::Query<BTreeMap<String, String>>;

/// Result of a handler.
pub(crate) type HandlerResult = Result<Response, ApiError>;

/// How much of a body that is too large is read before the reply is sent.
const MAX_DISCARDED_BYTES: usize = 32 * MAX_BODY_BYTES;

/// A JSON response. It ends with a newline, as Go's encoder writes it.
pub(crate) fn json_body(status: StatusCode, value: &impl Serialize) -> Response {
    match serde_json::to_vec(value) {
        Ok(mut bytes) => {
            bytes.push(b'\n');
            let content_type = [(header::CONTENT_TYPE, "application/json")];
            (status, content_type, bytes).into_response()
        }
        Err(error) => {
            tracing::error!(%error, "cannot encode a response");
            StatusCode::INTERNAL_SERVER_ERROR.into_response()
        }
    }
}

/// A successful JSON response.
#[expect(clippy::unnecessary_wraps, reason = "the last expression of handlers")]
pub(crate) fn ok(value: &impl Serialize) -> HandlerResult {
    Ok(json_body(StatusCode::OK, value))
}

/// The identifier of a new object, which a reply passes to the audit log.
#[derive(Clone, Debug)]
pub(crate) struct CreatedId(pub(crate) String);

/// A successful JSON response to a creation.
#[expect(clippy::unnecessary_wraps, reason = "the last expression of handlers")]
pub(crate) fn created(value: &impl Serialize) -> HandlerResult {
    let members = serde_json::to_value(value).unwrap_or_default();
    let id = ["ID", "Id"]
        .into_iter()
        .find_map(|name| members.get(name)?.as_str());
    let id = CreatedId(id.unwrap_or_default().to_owned());
    Ok((Extension(id), json_body(StatusCode::CREATED, value)).into_response())
}

/// Success without a body.
#[expect(clippy::unnecessary_wraps, reason = "the last expression of handlers")]
pub(crate) fn empty(status: StatusCode) -> HandlerResult {
    Ok(status.into_response())
}

/// The whole body of a request that must be JSON.
pub(crate) async fn json_request(request: Request) -> Result<(HeaderMap, Vec<u8>), ApiError> {
    let (parts, body) = request.into_parts();
    let body = read_body(body).await?;
    let content_type = parts
        .headers
        .get(header::CONTENT_TYPE)
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default();
    let essence = content_type.split(';').next().unwrap_or_default().trim();
    if !body.is_empty() && !essence.eq_ignore_ascii_case("application/json") {
        let text =
            format!("unsupported Content-Type header ({content_type}): must be 'application/json'");
        return Err(HttpError::invalid(text).into());
    }
    check_shape(&body)?;
    Ok((parts.headers, body))
}

/// Refuses JSON with too many values or levels before it is parsed, which takes a hundred times the
/// memory of a value such as `{}`. The syntax is left to the parser.
fn check_shape(json: &[u8]) -> Result<(), HttpError> {
    let (mut values, mut depth, mut in_string) = (0, 0_usize, false);
    let mut bytes = json.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => in_string = !in_string,
            b'\\' if in_string => {
                bytes.next();
            }
            _ if in_string => {}
            b'[' | b'{' => (values, depth) = (values + 1, depth + 1),
            b']' | b'}' => depth = depth.saturating_sub(1),
            b',' => values += 1,
            _ => {}
        }
        if depth > MAX_JSON_DEPTH {
            let reason = format!("nested too deeply: the limit is {MAX_JSON_DEPTH} levels");
            return Err(HttpError::invalid_json(reason));
        }
        if values > MAX_JSON_VALUES {
            let text = format!("too many values in the request: the limit is {MAX_JSON_VALUES}");
            return Err(HttpError::new(413, text));
        }
    }
    Ok(())
}

async fn read_body(mut body: Body) -> Result<Vec<u8>, ApiError> {
    let mut bytes = Vec::new();
    let mut length = 0_usize;
    // The rest of a body that is too large is dropped: a client that cannot write its whole request
    // does not read the reply.
    while length <= MAX_DISCARDED_BYTES
        && let Some(frame) = body.frame().await
    {
        let frame = frame.map_err(HttpError::invalid_json)?;
        let data = frame.into_data().unwrap_or_default();
        length += data.len();
        if length <= MAX_BODY_BYTES {
            bytes.extend_from_slice(&data);
        }
    }
    if length > MAX_BODY_BYTES {
        let limit = MAX_BODY_BYTES >> 20;
        let text = format!("the request is too large: the limit is {limit} MiB");
        return Err(HttpError::new(413, text).into());
    }
    Ok(bytes)
}

/// Reads the body of a request that is refused whatever it says. A client that cannot write its
/// whole request does not read the response.
pub(crate) async fn discard_body(request: Request) {
    if let Err(error) = read_body(request.into_body()).await {
        tracing::debug!(?error, "the rest of a refused request was not read");
    }
}

/// The client's registry credentials; empty for none.
pub(crate) fn registry_auth(headers: &HeaderMap) -> String {
    headers
        .get("x-registry-auth")
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default()
        .to_owned()
}

/// The `version` parameter of an update.
pub(crate) fn object_version(
    query: &BTreeMap<String, String>,
    kind: &str,
) -> Result<Version, HttpError> {
    let value = query.get("version").map_or("", String::as_str);
    value.parse().map(Version).map_err(|_| {
        HttpError::invalid(format!(
            "invalid {kind} version '{value}': strconv.ParseUint: parsing \"{value}\": invalid syntax"
        ))
    })
}

/// The wall clock.
pub(crate) fn now() -> Timestamp {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    Timestamp::default() + since_epoch.unwrap_or_default()
}

/// Fills a buffer with random bytes.
fn random<const LEN: usize>() -> Result<[u8; LEN], HostError> {
    let mut bytes = [0; LEN];
    getrandom::fill(&mut bytes).map_err(|error| HostError::Failed {
        what: String::from("cannot generate an identifier"),
        reason: error.to_string(),
    })?;
    Ok(bytes)
}

/// A new identifier of Docker's form: 64 hexadecimal digits.
pub(crate) fn random_hex() -> Result<String, HostError> {
    Ok(hex::encode(random::<32>()?))
}

/// The filters of a request.
pub(crate) fn parse_filters(query: &Query, known: &[&str]) -> Result<Filters, HttpError> {
    Filters::parse(query.get("filters").map(String::as_str), known)
}

/// A response of one JSON value per line.
pub(crate) fn json_lines<T: Serialize>(
    values: impl futures::Stream<Item = T> + Send + 'static,
) -> Response {
    let lines = values.map(|value| {
        let line = serde_json::to_vec(&value);
        line.map(|mut line| {
            line.extend_from_slice(b"\r\n");
            Bytes::from(line)
        })
    });
    let headers = [(header::CONTENT_TYPE, "application/json")];
    (headers, Body::from_stream(lines)).into_response()
}
