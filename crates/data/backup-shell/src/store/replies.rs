//! Examines a server's replies before `object_store` sees them. That takes any XML for a listing and any 200 for
//! success, and repeats a request only because of its status.

use super::limit::Paced;
use super::trouble::code_in;
use futures_util::TryStreamExt;
use object_store::client::{
    HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
};
use reqwest::StatusCode;
use reqwest::header::{CONTENT_LENGTH, CONTENT_RANGE, HeaderValue, RANGE};
use std::error::Error;

/// A page of a listing has a thousand names of up to 1 KiB.
const BODY_BYTES_MAX: usize = 16 << 20;

/// Faults that pass, whatever their status: timeouts, uploads that were damaged on their way, and throttling.
const PASSING: [&str; 14] = [
    "BadDigest",
    "BandwidthLimitExceeded",
    "IDPCommunicationError",
    "IncompleteBody",
    "InternalError",
    "LimitExceededException",
    "OperationAborted",
    "PriorRequestNotComplete",
    "RequestLimitExceeded",
    "RequestTimeout",
    "RequestTimeoutException",
    "SlowDown",
    "TooManyRequestsException",
    "XAmzContentSHA256Mismatch",
];

/// An HTTP client that turns a false reply or a passing fault into a failure that `object_store` repeats.
#[derive(Debug)]
pub(super) struct Examined(pub(super) Paced);

#[async_trait::async_trait]
impl HttpService for Examined {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let range = request.headers().get(RANGE).cloned();
        let is_listing = parameter(&request, "list-type").is_some();
        let token = parameter(&request, "continuation-token");
        let (mut head, body) = self.0.call(request).await.map_err(repeat)?.into_parts();
        if let Some(range) = range.filter(|_| head.status.is_success()) {
            // Some servers ignore the range if the object is empty.
            let is_empty = head.headers.get(CONTENT_LENGTH).is_some_and(|length| length.as_bytes() == b"0");
            if head.status == StatusCode::PARTIAL_CONTENT || is_empty {
                return Ok(HttpResponse::from_parts(head, body));
            }
            let object = whole_object(&range, body).await?;
            let covered = format!("bytes 0-{}/{}", object.len() - 1, object.len());
            head.status = StatusCode::PARTIAL_CONTENT;
            head.headers.insert(CONTENT_LENGTH, object.len().into());
            head.headers.insert(CONTENT_RANGE, covered.try_into().expect("it is ASCII"));
            return Ok(HttpResponse::from_parts(head, object.into()));
        }
        let body = read(body, BODY_BYTES_MAX).await?;
        let found = fault(head.status, &String::from_utf8_lossy(&body), is_listing, token.as_deref());
        match found {
            Some(fault) => Err(repeat(format!("HTTP {}, {fault}", head.status.as_u16()))),
            None => Ok(HttpResponse::from_parts(head, body.into())),
        }
    }
}

/// RFC 9110, 14.2: a server may ignore a range, and some do if it covers the whole object. A proxy's page must not pass
/// for a damaged object, so text is refused.
async fn whole_object(range: &HeaderValue, body: HttpResponseBody) -> Result<Vec<u8>, HttpError> {
    const OTHER: &str = "the reply is not the part of the object that was asked for";
    let last = range.to_str().ok().and_then(|range| range.strip_prefix("bytes=0-")?.parse::<usize>().ok());
    let object = read(body, last.ok_or_else(|| repeat(OTHER))? + 1).await?;
    if !object.contains(&0) && str::from_utf8(&object).is_ok() { Err(repeat(OTHER)) } else { Ok(object) }
}

async fn read(body: HttpResponseBody, bytes_max: usize) -> Result<Vec<u8>, HttpError> {
    let mut parts = body.bytes_stream();
    let mut whole = Vec::new();
    while let Some(part) = parts.try_next().await.map_err(repeat)? {
        if whole.len() + part.len() > bytes_max {
            return Err(repeat("the reply is too long"));
        }
        whole.extend_from_slice(&part);
    }
    Ok(whole)
}

fn parameter(request: &HttpRequest, name: &str) -> Option<String> {
    let mut pairs = url::form_urlencoded::parse(request.uri().query()?.as_bytes());
    pairs.find(|(key, _)| key == name).map(|(_, value)| value.into_owned())
}

/// Each of our requests may be repeated, so every failure gets the kind for which `object_store` does that.
fn repeat(why: impl Into<Box<dyn Error + Send + Sync>>) -> HttpError {
    HttpError::new_boxed(HttpErrorKind::Request, why.into())
}

/// Why the request should be repeated. It quotes nothing but the code, because a reply may contain secrets.
fn fault(status: StatusCode, body: &str, is_listing: bool, token: Option<&str>) -> Option<String> {
    let found = if !status.is_success() {
        code_in(body).filter(|code| PASSING.contains(code) || code.contains("Throttl"))
    } else if is_listing {
        listing_fault(body, token)
    } else {
        let body = body.to_ascii_lowercase();
        (body.contains("<error") || body.contains("<html"))
            .then_some("but the reply is an error or a web page")
    };
    found.map(str::to_owned)
}

/// B3: a page must be the last one, or say where the next one begins. `token` has led to this one.
fn listing_fault(body: &str, token: Option<&str>) -> Option<&'static str> {
    const NO_LISTING: Option<&str> = Some("but the reply is not a listing");
    let Ok(document) = roxmltree::Document::parse(body.trim_start()) else { return NO_LISTING };
    let root = document.root_element();
    if !["ListBucket", "ListObjects"].into_iter().any(|start| root.tag_name().name().starts_with(start)) {
        return NO_LISTING;
    }
    let field = |name: &str| {
        let node = root.children().find(|node| node.tag_name().name() == name)?;
        node.text().map(str::trim).filter(|text| !text.is_empty())
    };
    match (field("IsTruncated"), field("NextContinuationToken")) {
        (_, Some(next)) if Some(next) == token => Some("but the listing does not advance"),
        (_, Some(_)) => None,
        (Some(flag), None) => (!flag.eq_ignore_ascii_case("false")).then_some("but the listing is cut off"),
        // A server may leave out a flag that is not set.
        (None, None) if field("Name").is_some() => None,
        (None, None) => NO_LISTING,
    }
}
