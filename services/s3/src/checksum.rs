//! Checksums in requests and replies.

use hyper::header::HeaderValue;
use s3_http::{
    errors::{invalid_request, not_implemented, refuse},
    head::Head,
    payload::Trailers,
};
use s3_store::{
    body::Digests,
    checksum::{ALL, Algorithm, Checksum, from_base64},
};
use s3s::{S3ErrorCode, S3Result};

pub(crate) fn parse_algorithm(name: &str) -> S3Result<Algorithm> {
    ALL.into_iter().find(|known| known.name().eq_ignore_ascii_case(name)).ok_or_else(|| {
        invalid_request(format!(
            "Invalid checksum algorithm `{name}`: expected CRC32, CRC32C, CRC64NVME, SHA1 or SHA256."
        ))
    })
}

/// The header or trailer that carries a checksum.
fn header_of(algorithm: Algorithm) -> String {
    format!("x-amz-checksum-{}", algorithm.name().to_ascii_lowercase())
}

fn algorithm_of_header(name: &str) -> Option<Algorithm> {
    ALL.into_iter().find(|known| header_of(*known).eq_ignore_ascii_case(name.trim()))
}

/// What a client states about the hashes of a body.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Claim {
    pub algorithm: Option<Algorithm>,
    /// The checksum in base64, if a header has it.
    pub value: Option<String>,
    /// Whether a trailer must have the checksum.
    in_trailer: bool,
    md5: Option<[u8; 16]>,
}

impl Claim {
    /// From `Content-MD5` alone.
    pub fn md5_of(head: &Head) -> S3Result<Self> {
        let decode = |text: &HeaderValue| <[u8; 16]>::try_from(from_base64(text.to_str().ok()?)?).ok();
        let invalid = || refuse(S3ErrorCode::InvalidDigest, "The Content-MD5 you specified is not valid.");
        let md5 = head.headers.get("content-md5").map(|text| decode(text).ok_or_else(invalid)).transpose()?;
        Ok(Self { md5, ..Self::default() })
    }

    /// From `Content-MD5`, the checksum headers, the announced trailer and the named algorithm.
    pub fn of(head: &Head) -> S3Result<Self> {
        let mut stated: Vec<(Algorithm, Option<String>)> = ALL
            .into_iter()
            .filter_map(|algorithm| Some((algorithm, Some(head.header(&header_of(algorithm))?))))
            .collect();
        if let Some(name) = head.header("x-amz-trailer") {
            let unsupported = || not_implemented(format!("The trailer `{name}` is not supported."));
            stated.push((algorithm_of_header(&name).ok_or_else(unsupported)?, None));
        }
        if stated.len() > 1 {
            return Err(invalid_request("A request may have only one x-amz-checksum- header or trailer."));
        }
        let named = head.header("x-amz-sdk-checksum-algorithm").or_else(|| head.header("x-amz-checksum-algorithm"));
        let named = named.as_deref().map(parse_algorithm).transpose()?;
        // A checksum takes precedence over the named algorithm, as on AWS.
        Ok(match stated.pop() {
            Some((algorithm, value)) => {
                Self { algorithm: Some(algorithm), in_trailer: value.is_none(), value, ..Self::md5_of(head)? }
            }
            None => Self { algorithm: named, ..Self::md5_of(head)? },
        })
    }

    /// Refuses a body that does not match. `digests` must have a checksum of the claim's algorithm.
    pub fn verify(&self, digests: &Digests, trailers: &Trailers) -> S3Result<()> {
        if self.md5.is_some_and(|md5| md5 != digests.md5) {
            return Err(refuse(
                S3ErrorCode::BadDigest,
                "The Content-MD5 you specified did not match what we received.",
            ));
        }
        let announced = self.algorithm.filter(|_| self.in_trailer).map(header_of);
        if !trailers.keys().eq(&announced) {
            return Err(invalid_request("The body's trailers are not those that x-amz-trailer announces."));
        }
        match (self.value.as_ref().or(trailers.values().next()), &digests.checksum) {
            (Some(claimed), Some(computed)) => verify_checksum(computed, claimed),
            _ => Ok(()),
        }
    }
}

/// Clients state a composite checksum with or without the number of parts.
pub(crate) fn verify_checksum(checksum: &Checksum, claimed: &str) -> S3Result<()> {
    if claimed == checksum.value || claimed == checksum.digest() {
        return Ok(());
    }
    let message = format!("The {} you specified did not match the calculated checksum.", checksum.algorithm.name());
    Err(refuse(S3ErrorCode::BadDigest, message))
}

/// Puts a checksum into an output that has the five fields.
macro_rules! show_checksum {
    ($output:expr, $checksum:expr) => {
        if let Some(checksum) = $checksum {
            let value = Some(checksum.value.clone());
            match checksum.algorithm {
                ::s3_store::checksum::Algorithm::Crc32 => $output.checksum_crc32 = value,
                ::s3_store::checksum::Algorithm::Crc32c => $output.checksum_crc32c = value,
                ::s3_store::checksum::Algorithm::Crc64Nvme => $output.checksum_crc64nvme = value,
                ::s3_store::checksum::Algorithm::Sha1 => $output.checksum_sha1 = value,
                ::s3_store::checksum::Algorithm::Sha256 => $output.checksum_sha256 = value,
            }
        }
    };
}

pub(crate) use show_checksum;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stated_checksum_is_always_verified() {
        let claim = |headers: &[(&str, &str)]| Claim::of(&Head::for_test("PUT", "/b/k", headers));
        let checksum = Checksum {
            algorithm: Algorithm::Crc32c,
            scope: s3_store::checksum::Scope::Whole,
            value: "AAAA".to_owned(),
        };
        let digests = Digests { size: 0, md5: [0; 16], checksum: Some(checksum) };
        let trailers = |value: &str| Trailers::from([("x-amz-checksum-crc32c".to_owned(), value.to_owned())]);
        let announced = claim(&[("x-amz-trailer", "x-amz-checksum-crc32c")]).unwrap();
        assert!(announced.verify(&digests, &trailers("AAAA")).is_ok());
        assert_eq!(*announced.verify(&digests, &trailers("AAAB")).unwrap_err().code(), S3ErrorCode::BadDigest);
        assert!(announced.verify(&digests, &Trailers::new()).is_err(), "the trailer is missing");
        assert!(claim(&[]).unwrap().verify(&digests, &trailers("AAAA")).is_err(), "the trailer is not announced");
        assert!(claim(&[("x-amz-checksum-crc32", "AAAA"), ("x-amz-checksum-sha1", "AAAA")]).is_err());
        assert!(claim(&[("x-amz-sdk-checksum-algorithm", "MD4")]).is_err());
        assert!(claim(&[("x-amz-trailer", "x-amz-checksum-md4")]).is_err());
    }
}
