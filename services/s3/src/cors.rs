//! Cross-origin resource sharing (CORS): a bucket's rules, and the reply headers that they give to a browser.

use hyper::{HeaderMap, StatusCode, header::HeaderValue};
use s3_http::{
    errors::{custom, invalid_request, refuse},
    head::Head,
};
use s3_store::cors::Rule;
use s3s::{S3ErrorCode, S3Result, dto::CORSRule};

/// CORS rules of a bucket, as on AWS.
const RULES_MAX: usize = 100;
/// Bytes of a CORS configuration's XML, as on AWS.
pub(crate) const DOCUMENT_BYTES_MAX: usize = 64 << 10;
const METHODS: [&str; 5] = ["GET", "PUT", "POST", "DELETE", "HEAD"];

/// Validates the rules of PutBucketCors.
pub(crate) fn rules_of(rules: Vec<CORSRule>) -> S3Result<Vec<Rule>> {
    if !(1..=RULES_MAX).contains(&rules.len()) {
        return Err(refuse(S3ErrorCode::MalformedXML, format!("A CORS configuration has 1 to {RULES_MAX} rules.")));
    }
    rules.into_iter().map(validate).collect()
}

/// A rule that permits these origins every request. As in MinIO, `*` also permits requests with credentials.
pub(crate) fn open_rule(origins: &[String]) -> Rule {
    const EXPOSED: &str = "ETag Date Accept-Ranges Content-Range Content-Encoding Content-Disposition \
                           x-amz-request-id x-amz-version-id *";
    let expand = |origin: &String| match origin.as_str() {
        "*" => vec!["https://*".to_owned(), "http://*".to_owned(), origin.clone()],
        _ => vec![origin.clone()],
    };
    Rule {
        origins: origins.iter().flat_map(expand).collect(),
        methods: METHODS.map(str::to_owned).into(),
        headers: vec!["*".to_owned()],
        exposed: EXPOSED.split(' ').map(str::to_owned).collect(),
        ..Rule::default()
    }
}

fn matches(pattern: &str, text: &str) -> bool {
    let (pattern, text) = (pattern.to_ascii_lowercase(), text.to_ascii_lowercase());
    match pattern.split_once('*') {
        Some((prefix, suffix)) => text.strip_prefix(prefix).is_some_and(|rest| rest.ends_with(suffix)),
        None => pattern == text,
    }
}

/// The reply headers of the first rule that permits the request, or `None`. `headers` is a comma-separated list.
fn grant(rules: &[Rule], origin: &str, method: &str, headers: &str) -> Option<HeaderMap> {
    let headers: Vec<&str> = headers.split(',').map(str::trim).filter(|name| !name.is_empty()).collect();
    let (rule, pattern) = rules.iter().find_map(|rule| {
        let pattern = rule.origins.iter().find(|pattern| matches(pattern, origin))?;
        let permits = |name: &&str| rule.headers.iter().any(|pattern| matches(pattern, name));
        (rule.methods.iter().any(|listed| listed == method) && headers.iter().all(permits)).then_some((rule, pattern))
    })?;
    let is_public = pattern == "*";
    let granted = [
        ("access-control-allow-origin", if is_public { "*" } else { origin }.to_owned()),
        ("access-control-allow-credentials", if is_public { "" } else { "true" }.to_owned()),
        ("access-control-allow-methods", rule.methods.join(", ")),
        ("access-control-allow-headers", headers.join(", ")),
        ("access-control-expose-headers", rule.exposed.join(", ")),
        ("access-control-max-age", rule.max_age_seconds.map(|seconds| seconds.to_string()).unwrap_or_default()),
    ];
    let mut reply = HeaderMap::new();
    for (name, value) in granted.into_iter().filter(|(_, value)| !value.is_empty()) {
        reply.insert(name, HeaderValue::try_from(value).ok()?);
    }
    Some(reply)
}

/// The CORS headers for the reply to a request with an `Origin`. Fails for a preflight request that no rule permits.
pub(crate) fn reply_headers(rules: &[Rule], head: &Head) -> S3Result<HeaderMap> {
    let origin = head.header("origin").unwrap_or_default();
    let method = head.header("access-control-request-method");
    let mut reply = if head.method == hyper::Method::OPTIONS {
        let method = method.ok_or_else(not_a_preflight)?;
        let headers = head.header("access-control-request-headers").unwrap_or_default();
        let message = "No CORS rule of the bucket permits this origin, method and headers.";
        grant(rules, &origin, &method, &headers)
            .ok_or_else(|| custom("AccessForbidden", StatusCode::FORBIDDEN, message))?
    } else {
        // Ceph: a named method selects the rule here too. Browsers send that header only in a preflight request.
        grant(rules, &origin, method.as_deref().unwrap_or(head.method.as_str()), "").unwrap_or_default()
    };
    let vary = "Origin, Access-Control-Request-Headers, Access-Control-Request-Method";
    reply.insert(hyper::header::VARY, HeaderValue::from_static(vary));
    Ok(reply)
}

pub(crate) fn not_a_preflight() -> s3s::S3Error {
    let message = "An OPTIONS request needs a bucket and the headers Origin and Access-Control-Request-Method.";
    custom("BadRequest", StatusCode::BAD_REQUEST, message)
}

fn validate(rule: CORSRule) -> S3Result<Rule> {
    let CORSRule { id, allowed_origins, allowed_methods, allowed_headers, expose_headers, max_age_seconds } = rule;
    let (headers, exposed) = (allowed_headers.unwrap_or_default(), expose_headers.unwrap_or_default());
    if let Some(method) = allowed_methods.iter().find(|method| !METHODS.contains(&method.as_str())) {
        return Err(invalid_request(format!("Invalid AllowedMethod `{method}`: expected {}.", METHODS.join(", "))));
    }
    if let Some(pattern) = allowed_origins.iter().chain(&headers).find(|pattern| pattern.matches('*').count() > 1) {
        return Err(invalid_request(format!("Invalid pattern `{pattern}`: expected at most one `*`.")));
    }
    let is_name = |name: &str| hyper::header::HeaderName::try_from(name).is_ok();
    if let Some(name) = exposed.iter().find(|name| !is_name(name)) {
        return Err(invalid_request(format!("Invalid ExposeHeader `{name}`: expected a header name.")));
    }
    if max_age_seconds.is_some_and(i32::is_negative) {
        return Err(invalid_request("MaxAgeSeconds must not be negative."));
    }
    Ok(Rule { id, origins: allowed_origins, methods: allowed_methods, headers, exposed, max_age_seconds })
}

pub(crate) fn show(rule: Rule) -> CORSRule {
    let present = |list: Vec<String>| Some(list).filter(|list| !list.is_empty());
    CORSRule {
        id: rule.id,
        allowed_origins: rule.origins,
        allowed_methods: rule.methods,
        allowed_headers: present(rule.headers),
        expose_headers: present(rule.exposed),
        max_age_seconds: rule.max_age_seconds,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_rule_that_matches_origin_method_and_headers_applies() {
        let list = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
        let rules = [
            Rule {
                origins: list("https://*.a.test"),
                methods: list("PUT"),
                headers: list("x-amz-*"),
                ..Rule::default()
            },
            Rule { origins: list("*"), methods: list("GET"), ..Rule::default() },
        ];
        let allowed = |origin, method, headers| {
            grant(&rules, origin, method, headers).map(|reply| {
                let origin = reply["access-control-allow-origin"].to_str().unwrap().to_owned();
                (origin, reply.contains_key("access-control-allow-credentials"))
            })
        };
        assert_eq!(
            allowed("https://x.a.test", "PUT", "X-Amz-Meta-A, x-amz-acl"),
            Some(("https://x.a.test".into(), true))
        );
        assert_eq!(allowed("https://b.test", "GET", ""), Some(("*".into(), false)));
        assert_eq!(allowed("https://x.a.test", "PUT", "x-amz-acl, content-type"), None);
        assert_eq!(allowed("https://x.a.test.b.test", "PUT", ""), None);
        assert_eq!(allowed("https://x.a.test", "DELETE", ""), None);
        assert!(!matches("ab*ba", "aba"), "the prefix and the suffix must not overlap");
    }
}
