//! Request errors and their HTTP responses. Eureka clients parse an error body as a document, so only errors
//! caused by an invalid request have a body.

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::IntoResponse;
use rs_registry_core::eureka::{
    InvalidRegistration, MetadataNameTooLong, RequestFormat, UnsupportedMediaType, WireFormat,
    cannot_parse_body,
};
use rs_registry_core::registry::{
    MAX_INSTANCE_BYTES, MAX_OPERATOR_OVERRIDES, MAX_RESERVED_PER_OWNER, MAX_SHARED_OVERRIDES, NameError,
};

use crate::auth::Forbidden;
use crate::drain::guard::{BelowMinimum, TakeOutError};
use crate::http::eureka::register::DeniedAddressError;
use crate::http::path::PathError;
use crate::http::rejection::with_reason;
use crate::http::response::{HttpResponse, empty, json_error, text, with_header};
use crate::propose::ProposeError;
use crate::quota::QuotaExceeded;
use crate::serving::NoQuorum;

/// The error of the Eureka API.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    #[error(transparent)]
    BadPath(#[from] PathError),
    #[error("the Accept header allows neither JSON nor XML")]
    NotAcceptable,
    #[error("missing Content-Type; use application/json, or application/xml for an instance in XML")]
    NoContentType,
    #[error("{}", UnsupportedMediaType)]
    UnsupportedMediaType,
    #[error("unsupported Content-Encoding; send the body uncompressed or with gzip")]
    UnsupportedEncoding,
    #[error("missing or invalid parameter {0}; expected {expected}", expected = valid_values(.0))]
    BadParameter(&'static str),
    #[error(transparent)]
    BadName(#[from] NameError),
    #[error(transparent)]
    BadMetadata(#[from] MetadataNameTooLong),
    #[error("cannot parse request body: {reason}")]
    MalformedBody { format: RequestFormat, content_type: Option<HeaderValue>, reason: String },
    #[error("registration rejected: {rejection}")]
    InvalidRegistration { rejection: InvalidRegistration, format: WireFormat },
    #[error(
        "request too large: the body is limited to --max-body-bytes, and an instance's text fields to \
         {MAX_INSTANCE_BYTES} bytes"
    )]
    TooLarge,
    #[error(
        "too many overrides: the limit is {MAX_OPERATOR_OVERRIDES}, and beyond {MAX_SHARED_OVERRIDES} only users with fewer than \
         {MAX_RESERVED_PER_OWNER} may add one. List them with rs-registry get overrides, and remove some with rs-registry \
         put-status APP INSTANCE remove"
    )]
    TooManyOverrides,
    #[error(transparent)]
    BelowMinimum(BelowMinimum),
    /// Not a 5xx, which would let one client make a proxy eject every node.
    #[error(transparent)]
    QuotaExceeded(#[from] QuotaExceeded),
    #[error(transparent)]
    Forbidden(#[from] Forbidden),
    #[error("incomplete request body")]
    IncompleteBody,
    #[error("no leader with a quorum")]
    NoLeader,
    #[error("this node is overloaded")]
    Overloaded,
    #[error("this node has no registry data yet")]
    NoData,
    #[error("{0}")]
    NotServing(&'static str),
    #[error("the client has already read a newer version from another node")]
    BehindClient,
    #[error(transparent)]
    NoQuorum(#[from] NoQuorum),
    #[error("write not confirmed: {0}")]
    ProposalFailed(#[from] ProposeError),
    #[error(transparent)]
    AddressRejected(#[from] DeniedAddressError),
}

impl From<TakeOutError> for HttpError {
    fn from(error: TakeOutError) -> Self {
        match error {
            TakeOutError::Propose(error) => error.into(),
            TakeOutError::BelowMinimum(rejection) => Self::BelowMinimum(rejection),
        }
    }
}

impl IntoResponse for HttpError {
    fn into_response(self) -> HttpResponse {
        let response = self.response();
        match self {
            // Parser errors can quote the body.
            HttpError::MalformedBody { .. } => with_reason(response, "cannot parse request body"),
            error => with_reason(response, error),
        }
    }
}

impl HttpError {
    fn response(&self) -> HttpResponse {
        let with_message = |status| text(status, "text/plain", self.to_string());
        match self {
            HttpError::NotAcceptable => empty(StatusCode::NOT_ACCEPTABLE),
            HttpError::NoContentType | HttpError::UnsupportedMediaType | HttpError::UnsupportedEncoding => {
                with_message(StatusCode::UNSUPPORTED_MEDIA_TYPE)
            }
            HttpError::BadParameter(_)
            | HttpError::BadPath(_)
            | HttpError::BadName(_)
            | HttpError::BadMetadata(_)
            | HttpError::AddressRejected(_) => with_message(StatusCode::BAD_REQUEST),
            HttpError::MalformedBody { format, content_type, reason } => {
                let body = cannot_parse_body(*format, reason);
                let response = text(StatusCode::BAD_REQUEST, "application/json", body);
                match content_type {
                    Some(value) => with_header(response, header::CONTENT_TYPE, value.clone()),
                    None => response,
                }
            }
            HttpError::InvalidRegistration { rejection, format } => {
                text(StatusCode::BAD_REQUEST, format.media_type(), rejection.to_string())
            }
            HttpError::TooLarge => with_message(StatusCode::PAYLOAD_TOO_LARGE),
            HttpError::TooManyOverrides | HttpError::BelowMinimum(_) | HttpError::QuotaExceeded(_) => {
                with_message(StatusCode::CONFLICT)
            }
            HttpError::Forbidden(_) => with_message(StatusCode::FORBIDDEN),
            HttpError::IncompleteBody => empty(StatusCode::REQUEST_TIMEOUT),
            HttpError::ProposalFailed(_)
            | HttpError::NoQuorum(_)
            | HttpError::NoLeader
            | HttpError::Overloaded
            | HttpError::NoData
            | HttpError::NotServing(_)
            | HttpError::BehindClient => unavailable(),
        }
    }
}

/// The error of the admin API.
#[derive(Debug)]
pub(crate) enum ApiError {
    /// Gets the same response as in the Eureka API.
    Common(HttpError),
    /// A status with a JSON body.
    Rejected(StatusCode, String),
    MalformedJson(serde_json::Error),
    /// A 400 in plain text.
    InvalidFilter(String),
    /// A retryable 503 with a JSON body.
    Unavailable(&'static str),
    /// A retryable 503 without a body. The reason is only logged.
    Busy(&'static str),
    Internal,
}

impl ApiError {
    pub(crate) fn invalid(error: impl ToString) -> Self {
        Self::Rejected(StatusCode::BAD_REQUEST, error.to_string())
    }
}

impl<E: Into<HttpError>> From<E> for ApiError {
    fn from(error: E) -> Self {
        Self::Common(error.into())
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> HttpResponse {
        match self {
            Self::Common(error) => error.into_response(),
            Self::Rejected(status, message) => json_error(status, message),
            // Replace the logged reason: parser errors can quote the body.
            Self::MalformedJson(error) => {
                with_reason(json_error(StatusCode::BAD_REQUEST, error), "cannot parse request body")
            }
            Self::InvalidFilter(message) => {
                with_reason(text(StatusCode::BAD_REQUEST, "text/plain", format!("{message}\n")), message)
            }
            Self::Unavailable(reason) => {
                let response = json_error(StatusCode::SERVICE_UNAVAILABLE, reason);
                with_header(response, header::RETRY_AFTER, HeaderValue::from_static("1"))
            }
            Self::Busy(reason) => with_reason(unavailable(), reason),
            Self::Internal => empty(StatusCode::INTERNAL_SERVER_ERROR),
        }
    }
}

/// Describes the valid values of a parameter.
fn valid_values(parameter: &str) -> &'static str {
    match parameter {
        "lastDirtyTimestamp" => "epoch milliseconds, such as 1700000000000",
        "consistency" => "local or linearizable",
        "reason" => "a string of at most 300 bytes",
        "until" => "removed, or a duration of up to 365d, such as 2h",
        "wait" => "readers, together with value=OUT_OF_SERVICE",
        "keep_minimum" | "known_callers" => "yes or no",
        "settle" | "timeout" | "peer_wait" => "a duration of up to 60m, such as 900ms or 40s",
        _ => "UP, DOWN, STARTING, OUT_OF_SERVICE or UNKNOWN, in uppercase",
    }
}

/// A retryable 503: the client may try this node again or fail over.
fn unavailable() -> HttpResponse {
    with_header(empty(StatusCode::SERVICE_UNAVAILABLE), header::RETRY_AFTER, HeaderValue::from_static("1"))
}
