//! Signatures against the worked examples of the S3 API reference, and what a signature must not permit.

use bytes::Bytes;

use super::*;
use crate::payload::chunked::ChunkDecoder;

const SECRET: &str = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY";
const CREDENTIAL: &str = "AKIAIOSFODNN7EXAMPLE/20130524/us-east-1/s3/aws4_request";
/// 2013-05-24T00:00:00Z.
const NOW: i64 = 1_369_353_600;

fn code<T>(result: S3Result<T>) -> String {
    result.map_or_else(|error| error.code().as_str().to_owned(), |_| "ok".to_owned())
}

fn presigned(expires: i64, query: &str, header: (&str, &str), now: i64) -> String {
    let uri = format!(
        "/test.txt?X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential={CREDENTIAL}&X-Amz-Date=20130524T000000Z\
         &X-Amz-Expires={expires}&X-Amz-SignedHeaders=host{query}\
         &X-Amz-Signature=aeeed9bbccd4d02ee5c0109b86d86835f995330da4c265957d157751f604d404"
    );
    let mut head = Head::for_test("GET", &uri, &[("host", "examplebucket.s3.amazonaws.com"), header]);
    code(sigv4::Signed::from_query(&head, now).and_then(|signed| signed.verify(&mut head, SECRET)))
}

#[test]
fn a_presigned_url_permits_only_what_was_signed_and_only_for_its_lifetime() {
    let harmless = ("accept", "*/*");
    assert_eq!(presigned(86_400, "", harmless, NOW + 86_400), "ok");
    assert_eq!(presigned(86_400, "", harmless, NOW + 86_401), "AccessDenied");
    assert_eq!(presigned(86_400, "", harmless, NOW - 901), "AccessDenied");
    assert_eq!(presigned(604_801, "", harmless, NOW), "AuthorizationQueryParametersError");
    assert_eq!(presigned(86_400, "", ("x-amz-copy-source", "/b/k"), NOW), "AccessDenied");
    assert_eq!(presigned(86_400, "&x-amz-copy-source=/b/k", harmless, NOW), "SignatureDoesNotMatch");
}

#[test]
fn signed_chunks_are_verified_however_the_network_splits_them() {
    let decode = |body: &[u8], step: usize| -> S3Result<usize> {
        let authorization = format!(
            "AWS4-HMAC-SHA256 Credential={CREDENTIAL},SignedHeaders=content-encoding;content-length;host;\
             x-amz-content-sha256;x-amz-date;x-amz-decoded-content-length;x-amz-storage-class,\
             Signature=4f232c4386841ef735655705268965c44a0e4690baa4adea153f7db9fa80a0a9"
        );
        let headers = [
            ("host", "s3.amazonaws.com"),
            ("x-amz-date", "20130524T000000Z"),
            ("x-amz-storage-class", "REDUCED_REDUNDANCY"),
            ("x-amz-content-sha256", "STREAMING-AWS4-HMAC-SHA256-PAYLOAD"),
            ("content-encoding", "aws-chunked"),
            ("x-amz-decoded-content-length", "66560"),
            ("content-length", "66824"),
        ];
        let mut head = Head::for_test("PUT", "/examplebucket/chunkObject.txt", &headers);
        let verifier = sigv4::Signed::from_header(&head, &authorization, NOW)?.verify(&mut head, SECRET)?;
        let mut decoder = ChunkDecoder::new(Some(verifier));
        let mut size = 0;
        for mut input in body.chunks(step).map(Bytes::copy_from_slice) {
            while let Some(data) = decoder.decode(&mut input)? {
                size += data.len();
            }
        }
        decoder.finish().map(|_| size)
    };
    let body = format!(
        "10000;chunk-signature=ad80c730a21e5b8d04586a2213dd63b9a0e99e0e2307b0ade35a65485a288648\r\n{}\r\n\
         400;chunk-signature=0055627c9e194cb4542bae2aa5492e3c1575bbb81b612b7d234b86a503ef5497\r\n{}\r\n\
         0;chunk-signature=b6c6ea8a5354eaf15b3cb7646744f4275b71ea724fed81ceb9323e279d449df9\r\n\r\n",
        "a".repeat(65_536),
        "a".repeat(1024)
    );
    for step in [7, 4096, body.len()] {
        assert_eq!(decode(body.as_bytes(), step).unwrap(), 66_560);
    }
    assert_eq!(code(decode(body.replacen("aaaa", "aaab", 1).as_bytes(), 4096)), "SignatureDoesNotMatch");
    assert_eq!(code(decode(&body.as_bytes()[..body.len() - 86], 4096)), "IncompleteBody", "the final chunk is missing");
}

#[test]
fn sigv2_requests_cannot_be_replayed_or_extended() {
    const DATE: &str = "Fri, 24 May 2013 00:00:00 +0000";
    let sign = |text: &str| {
        let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, SECRET.as_bytes());
        base64::Engine::encode(&base64::engine::general_purpose::STANDARD, ring::hmac::sign(&key, text.as_bytes()))
    };
    let verify = |uri: &str, headers: &[(&str, &str)], now: i64| {
        let mut head = Head::for_test("PUT", uri, headers);
        code(sigv2::Signed::take(&mut head, now).and_then(|signed| signed.verify(&head, SECRET)))
    };
    let authorization = format!("AWS key:{}", sign(&format!("PUT\n\n\n\nx-amz-date:{DATE}\n/bucket/k")));
    let headers = [("authorization", &*authorization), ("x-amz-date", DATE), ("date", "Sat, 25 May 2013 00:00:00 GMT")];
    assert_eq!(verify("/bucket/k", &headers, NOW + 900), "ok");
    assert_eq!(verify("/bucket/k", &headers, NOW + 86_400), "RequestTimeTooSkewed", "Date is not signed here");
    let signature = crate::head::encode_component(&sign(&format!("PUT\n\n\n{NOW}\n/bucket/k")));
    let url = format!("/bucket/k?AWSAccessKeyId=key&Expires={NOW}&Signature={signature}");
    assert_eq!(verify(&url, &[], NOW - 604_800), "ok");
    assert_eq!(verify(&url, &[], NOW + 1), "AccessDenied");
    assert_eq!(verify(&url, &[], NOW - 8 * 86_400), "AccessDenied");
    assert_eq!(verify(&url, &[("x-amz-copy-source", "/b/k")], NOW), "SignatureDoesNotMatch");
    for added in ["x-amz-copy-source=/b/k", "X-Amz-Acl=public-read", "tagging", "content-type=text/html"] {
        assert_eq!(verify(&format!("{url}&{added}"), &[], NOW), "SignatureDoesNotMatch", "{added}");
    }
}
