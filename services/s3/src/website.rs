//! Static websites. A request to a website endpoint becomes anonymous reads, which are authorized like any other.

use std::sync::Arc;

use hyper::{
    Method, StatusCode,
    header::{ALLOW, CONTENT_TYPE, HOST, HeaderValue, LOCATION},
};
use s3_http::{
    errors::{invalid_argument, invalid_request, no_such_bucket, refuse},
    head::{Head, encode_path, header_text},
};
use s3_policy::text_element;
use s3s::{
    HttpResponse, S3ErrorCode, S3Result,
    dto::{Protocol, RoutingRule, WebsiteConfiguration},
    path::S3Path,
};

use crate::{
    access::settings::AccessSettings,
    auth::Identity,
    errors::of_cluster,
    pipeline::{Pipeline, error_code, error_response},
    request::{Content, Exchange, Request},
};

/// Routing rules of a website, as on AWS.
const RULES_MAX: usize = 50;
const KEY_BYTES_MAX: usize = 1024;
/// Request headers that policies may test.
const DESCRIBING_HEADERS: [&str; 2] = ["referer", "user-agent"];
/// Request headers that apply to the requested document, and not to an error document.
const SELECTING_HEADERS: [&str; 6] =
    ["range", "if-range", "if-match", "if-none-match", "if-modified-since", "if-unmodified-since"];

/// Refuses a configuration that AWS refuses.
pub(crate) fn check(site: &WebsiteConfiguration) -> S3Result<()> {
    let check_target = |protocol: Option<&Protocol>, host: Option<&str>| {
        if protocol.is_some_and(|protocol| !["http", "https"].contains(&protocol.as_str())) {
            return Err(invalid_request("The Protocol of a redirect must be http or https."));
        }
        if host.is_some_and(|host| {
            host.is_empty() || host.len() > 255 || !host.bytes().all(|byte| byte.is_ascii_graphic())
        }) {
            return Err(invalid_request("The HostName of a redirect must have 1 to 255 ASCII characters."));
        }
        Ok(())
    };
    if let Some(target) = &site.redirect_all_requests_to {
        if site.index_document.is_some() || site.error_document.is_some() || site.routing_rules.is_some() {
            return Err(invalid_argument("RedirectAllRequestsTo cannot be combined with other elements."));
        }
        return check_target(target.protocol.as_ref(), Some(&target.host_name));
    }
    let is_key = |key: &str| (1..=KEY_BYTES_MAX).contains(&key.len());
    if !site.index_document.as_ref().is_some_and(|index| is_key(&index.suffix) && !index.suffix.contains('/')) {
        return Err(invalid_argument("A website needs an IndexDocument whose Suffix is a name without a slash."));
    }
    if site.error_document.as_ref().is_some_and(|document| !is_key(&document.key)) {
        return Err(invalid_argument("The Key of the ErrorDocument must have 1 to 1024 bytes."));
    }
    let rules = site.routing_rules.as_deref().unwrap_or_default();
    if rules.len() > RULES_MAX {
        return Err(invalid_request("A website may have at most 50 routing rules."));
    }
    let is_outside = |code: Option<&String>, range: std::ops::Range<u16>| {
        code.is_some_and(|code| !code.parse().is_ok_and(|code| range.contains(&code)))
    };
    for RoutingRule { condition, redirect } in rules {
        check_target(redirect.protocol.as_ref(), redirect.host_name.as_deref())?;
        if redirect.replace_key_with.is_some() && redirect.replace_key_prefix_with.is_some() {
            return Err(invalid_request("A redirect may have ReplaceKeyWith or ReplaceKeyPrefixWith, not both."));
        }
        let error = condition.as_ref().and_then(|condition| condition.http_error_code_returned_equals.as_ref());
        if is_outside(redirect.http_redirect_code.as_ref(), 301..400) || is_outside(error, 400..600) {
            return Err(invalid_request(
                "HttpRedirectCode must be 301 to 399, and HttpErrorCodeReturnedEquals 4xx or 5xx.",
            ));
        }
    }
    Ok(())
}

fn redirect(status: u16, location: &str) -> S3Result<HttpResponse> {
    let mut response = HttpResponse::default();
    *response.status_mut() = StatusCode::from_u16(status).unwrap_or(StatusCode::MOVED_PERMANENTLY);
    let location =
        HeaderValue::from_bytes(location.as_bytes()).map_err(|_| invalid_request("The redirect is not a URL."))?;
    response.headers_mut().insert(LOCATION, location);
    Ok(response)
}

/// Replaces an XML error by an HTML page.
fn error_page(failed: &HttpResponse) -> HttpResponse {
    let (status, code) = (failed.status(), error_code(failed).unwrap_or_default());
    let (title, heading) = (text_element("title", status), text_element("h1", status));
    let page = format!(
        "<html><head>{title}</head><body>{heading}<ul>{}</ul></body></html>\n",
        text_element("li", format!("Code: {code}"))
    );
    let mut response = HttpResponse::new(page.into());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8"));
    if let Ok(code) = code.try_into() {
        response.headers_mut().insert("x-amz-error-code", code);
    }
    if status == StatusCode::METHOD_NOT_ALLOWED {
        response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
    }
    response
}

/// One request to a website.
pub(crate) struct Visit<'a> {
    pub pipeline: &'a Pipeline,
    pub head: &'a Head,
    pub bucket: &'a str,
    pub exchange: &'a Arc<Exchange>,
}

impl Visit<'_> {
    pub async fn serve(&self) -> HttpResponse {
        self.exchange.note(|notes| notes.is_website = true);
        self.route().await.unwrap_or_else(|error| error_page(&error_response(error)))
    }

    async fn route(&self) -> S3Result<HttpResponse> {
        if !matches!(self.head.method, Method::GET | Method::HEAD) {
            return Err(refuse(S3ErrorCode::MethodNotAllowed, "A website serves only GET and HEAD."));
        }
        let bucket = self.pipeline.gateway.storage.buckets.find(self.bucket).await.map_err(of_cluster)?;
        let settings = bucket.ok_or_else(no_such_bucket)?.access_settings()?;
        let site = settings.website.as_ref().ok_or_else(no_website)?;
        let path = self.head.path.strip_prefix('/').unwrap_or_default();
        if let Some(target) = &site.redirect_all_requests_to {
            return redirect(301, &self.url(target.protocol.as_ref(), Some(&target.host_name), path));
        }
        if let Some(response) = self.apply_rules(site, path, None) {
            return response;
        }
        let index = site.index_document.as_ref().map_or("", |index| &index.suffix);
        let is_directory = path.is_empty() || path.ends_with('/');
        let key = if is_directory { format!("{path}{index}") } else { path.to_owned() };
        let response = self.read(&key, self.head.method.clone(), &SELECTING_HEADERS).await?;
        let status = response.status();
        if let Some(location) = response.headers().get("x-amz-website-redirect-location") {
            return redirect(301, &header_text(location));
        }
        if status.as_u16() < 400 {
            return Ok(response);
        }
        let outcome = self.fall_back(site, path, (!is_directory).then_some(index), &response).await;
        self.exchange.note(|notes| notes.bucket.iter_mut().for_each(|(_, logged)| logged.clone_from(&key)));
        outcome
    }

    /// The reply when the document is unavailable. `index` is given if the path may be a directory without its slash.
    async fn fall_back(
        &self,
        site: &WebsiteConfiguration,
        path: &str,
        index: Option<&str>,
        failed: &HttpResponse,
    ) -> S3Result<HttpResponse> {
        let status = failed.status();
        let is_missing = matches!(status, StatusCode::NOT_FOUND | StatusCode::FORBIDDEN);
        if let Some(index) = index.filter(|_| is_missing && !path.starts_with('/'))
            && self.read(&format!("{path}/{index}"), Method::HEAD, &[]).await?.status().is_success()
        {
            return redirect(302, &format!("/{}/", encode_path(path)));
        }
        if let Some(response) = self.apply_rules(site, path, Some(status)) {
            return response;
        }
        if let Some(document) = site.error_document.as_ref().filter(|_| is_missing) {
            let mut response = self.read(&document.key, self.head.method.clone(), &[]).await?;
            if response.status().is_success() {
                *response.status_mut() = status;
                return Ok(response);
            }
        }
        Ok(error_page(failed))
    }

    fn apply_rules(
        &self,
        site: &WebsiteConfiguration,
        path: &str,
        error: Option<StatusCode>,
    ) -> Option<S3Result<HttpResponse>> {
        site.routing_rules.iter().flatten().find_map(|RoutingRule { condition, redirect: target }| {
            let prefix = condition.as_ref().and_then(|condition| condition.key_prefix_equals.as_deref());
            let code = condition.as_ref().and_then(|condition| condition.http_error_code_returned_equals.as_deref());
            let rest = path
                .strip_prefix(prefix.unwrap_or_default())
                .filter(|_| code == error.as_ref().map(StatusCode::as_str))?;
            let key = match (&target.replace_key_with, &target.replace_key_prefix_with) {
                (Some(key), _) => key.clone(),
                (None, Some(prefix)) => format!("{prefix}{rest}"),
                (None, None) => path.to_owned(),
            };
            let status = target.http_redirect_code.as_ref().and_then(|code| code.parse().ok()).unwrap_or(301);
            Some(redirect(status, &self.url(target.protocol.as_ref(), target.host_name.as_deref(), &key)))
        })
    }

    fn url(&self, protocol: Option<&Protocol>, host: Option<&str>, key: &str) -> String {
        let protocol = protocol.map_or(if self.exchange.is_secure { "https" } else { "http" }, Protocol::as_str);
        let own = self.head.header(HOST.as_str()).unwrap_or_default();
        format!("{protocol}://{}/{}", host.unwrap_or(&own), encode_path(key))
    }

    async fn read(&self, key: &str, method: Method, selecting: &[&str]) -> S3Result<HttpResponse> {
        let mut head = Head::internal(method);
        for name in DESCRIBING_HEADERS.iter().chain(selecting) {
            if let Some(value) = self.head.header(name) {
                head.add_header(name, &value)?;
            }
        }
        let target = S3Path::object(self.bucket, key);
        self.pipeline.execute(Request::new(head, target, Identity::default(), Content::empty(), self.exchange)).await
    }
}

pub(crate) fn no_website() -> s3s::S3Error {
    refuse(S3ErrorCode::NoSuchWebsiteConfiguration, "The bucket has no website configuration.")
}
