//! Reads plain or gzipped request bodies, with a size limit.

use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::{FromRequest, Request};
use axum::http::{HeaderMap, HeaderValue, header};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use rs_registry_core::eureka::{RequestFormat, request_format};
use rs_registry_support::input::gunzip;
use serde::de::DeserializeOwned;

use crate::http::error::{ApiError, HttpError};
use crate::http::extract::RequestContext;
use crate::http::request;
use crate::http::state::AppState;

/// Maximum length of a parse error in a response.
const MAX_REASON_CHARS: usize = 300;

/// A request body and the format given by its Content-Type.
pub(crate) struct RequestPayload {
    pub format: RequestFormat,
    pub bytes: Bytes,
}

/// Determines the body format from the Content-Type.
pub(crate) fn format(headers: &HeaderMap) -> Result<RequestFormat, HttpError> {
    let content_type =
        request::joined_header(headers, &header::CONTENT_TYPE).ok_or(HttpError::NoContentType)?;
    request_format(Some(&content_type)).map_err(|_| HttpError::UnsupportedMediaType)
}

/// Reads the entire body. The size limit applies both before and after decompression.
pub(crate) async fn read(
    state: &AppState,
    headers: &HeaderMap,
    body: Body,
) -> Result<RequestPayload, HttpError> {
    let format = format(headers)?;
    let max_bytes = state.config.max_body_bytes;
    let content_length =
        headers.get(header::CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
    if content_length.is_some_and(|length: u64| length > max_bytes as u64) {
        return Err(HttpError::TooLarge);
    }
    let read_timeout = Duration::from_millis(state.config.request_header_timeout_ms);
    let collecting = tokio::time::timeout(read_timeout, Limited::new(body, max_bytes).collect());
    let collected = collecting.await.map_err(|_| HttpError::IncompleteBody)?;
    let bytes = collected.map(|body| body.to_bytes()).map_err(|error| {
        let too_long = error.downcast_ref::<LengthLimitError>().is_some();
        if too_long { HttpError::TooLarge } else { HttpError::IncompleteBody }
    })?;
    let encoding = headers.get(header::CONTENT_ENCODING).map(|encoding| encoding.as_bytes());
    let is_encoding = |name: &[u8]| encoding.is_some_and(|encoding| encoding.eq_ignore_ascii_case(name));
    match encoding {
        None => Ok(RequestPayload { format, bytes }),
        // Some clients put the character set in this header, which Eureka ignores.
        Some(_) if is_encoding(b"identity") || is_encoding(b"utf-8") || is_encoding(b"utf8") => {
            Ok(RequestPayload { format, bytes })
        }
        // `x-gzip` is an alias of `gzip` (RFC 9110).
        Some(_) if is_encoding(b"gzip") || is_encoding(b"x-gzip") => {
            let to_parse_error = |error: std::io::Error| parse_error(headers, format, error);
            let bytes = gunzip(&bytes, max_bytes).map_err(to_parse_error)?.ok_or(HttpError::TooLarge)?;
            Ok(RequestPayload { format, bytes })
        }
        Some(_) => Err(HttpError::UnsupportedEncoding),
    }
}

/// Extracts a JSON body. Unlike axum's `Json`, it accepts gzip and has a read timeout.
pub(crate) struct Json<T>(pub T);

impl<T: DeserializeOwned> FromRequest<RequestContext> for Json<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, context: &RequestContext) -> Result<Self, ApiError> {
        let (head, body) = request.into_parts();
        if !matches!(format(&head.headers), Ok(RequestFormat::Json)) {
            return Err(HttpError::UnsupportedMediaType.into());
        }
        let payload = read(&context.state, &head.headers, body).await?;
        serde_json::from_slice(&payload.bytes).map(Self).map_err(ApiError::MalformedJson)
    }
}

/// Builds the error for an unparsable body. The response echoes the request's media type, without parameters.
pub(crate) fn parse_error(headers: &HeaderMap, format: RequestFormat, reason: impl ToString) -> HttpError {
    let content_type = headers.get(header::CONTENT_TYPE).map(|value| value.as_bytes());
    let media_type = content_type.and_then(|value| value.split(|byte| *byte == b';').next());
    let media_type = media_type.and_then(|value| HeaderValue::from_bytes(value).ok());
    // Parser errors can quote arbitrarily long input.
    let reason = reason.to_string().chars().take(MAX_REASON_CHARS).collect();
    HttpError::MalformedBody { format, content_type: media_type, reason }
}
