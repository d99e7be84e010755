//! Turns errors of handlers into responses.

use axum::{
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use swarm_api::{HttpError, error::ErrorResponse, logs};

use crate::http::request::json_body;

/// Why a request failed. Handlers return every kind of error with `?`.
#[derive(Debug)]
pub(crate) struct ApiError(pub(crate) HttpError);

impl<E: Into<HttpError>> From<E> for ApiError {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl ApiError {
    /// The response of a route that would have hijacked the connection. Clients print its body.
    pub(crate) fn into_plain_text(self) -> Response {
        let status =
            StatusCode::from_u16(self.0.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let headers = [
            (header::CONTENT_TYPE, logs::RAW),
            (header::CONNECTION, "close"),
        ];
        (status, headers, format!("{}\r\n", self.0)).into_response()
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let status =
            StatusCode::from_u16(self.0.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let mut message = self.0.to_string();
        swarm_model::limits::shorten(&mut message);
        if status.is_server_error() {
            tracing::warn!(%status, %message, "request failed");
        }
        json_body(status, &ErrorResponse { message })
    }
}
