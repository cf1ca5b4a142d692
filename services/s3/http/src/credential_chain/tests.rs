//! Each test names its own server for every request. None uses the environment of the process.

use types::ErrorKind;

use super::*;
use crate::{scripted_server::ScriptedServer, times::format_iso_time};

const HOUR_MS: u64 = 3_600_000;

fn environment(variables: &[(&str, &str)]) -> Environment {
    Environment(variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect())
}

fn chain(variables: &[(&str, &str)]) -> Chain {
    Chain { environment: environment(variables), cached: Mutex::default() }
}

/// The access key or `role`, and the region; or else the error.
fn found(variables: &[(&str, &str)]) -> String {
    match environment(variables).find() {
        Ok((Source::Fixed(key), region)) => format!("{} {}", key.access_key, region.unwrap_or_default()),
        Ok((Source::Role(_), region)) => format!("role {}", region.unwrap_or_default()),
        Err(error) => error.message,
    }
}

fn json_key(access_key: &str, expiry_ms: u64) -> (u16, String) {
    let expiry = format_iso_time(expiry_ms).unwrap();
    (200, format!(r#"{{"AccessKeyId":"{access_key}","SecretAccessKey":"s","Token":"t","Expiration":"{expiry}"}}"#))
}

#[test]
fn the_variables_come_before_the_profiles_and_another_identity_is_never_substituted() {
    let home = tempfile::tempdir().unwrap();
    let directory = home.path().join(".aws");
    std::fs::create_dir(&directory).unwrap();
    let config = "[default]\nregion = north\n[profile west]\n# region = no\nregion=west\ns3 =\n  region = nested\n\
                  aws_access_key_id = old\n[profile sso]\nsso_session = a\n\
                  [profile web]\nrole_arn = a\nweb_identity_token_file = /token\n";
    let keys = "[default]\naws_access_key_id = first\naws_secret_access_key = s\n\
                [west] ; remark\r\n  aws_access_key_id = second\r\n  aws_secret_access_key = a=b\r\n";
    std::fs::write(directory.join("config"), config).unwrap();
    std::fs::write(directory.join("credentials"), keys).unwrap();
    let home = ("HOME", home.path().to_str().unwrap());

    assert_eq!(found(&[home, ("AWS_ACCESS_KEY_ID", "own"), ("AWS_SECRET_ACCESS_KEY", "s")]), "own ");
    assert_eq!(found(&[home, ("AWS_ACCESS_KEY_ID", ""), ("AWS_PROFILE", "default")]), "first north");
    assert!(found(&[home]).contains("needs a key"));
    assert_eq!(found(&[home, ("AWS_PROFILE", "west")]), "second west");
    assert_eq!(found(&[home, ("AWS_PROFILE", "web"), ("AWS_REGION", "south")]), "role south");
    for (variable, cause) in [
        (("AWS_ACCESS_KEY_ID", "own"), "needs both"),
        (("AWS_PROFILE", "none"), "no such profile"),
        (("AWS_PROFILE", "sso"), "uses `sso_session`"),
        (("AWS_WEB_IDENTITY_TOKEN_FILE", "/token"), "needs AWS_ROLE_ARN"),
    ] {
        assert!(found(&[home, variable]).contains(cause), "{variable:?}");
    }
    assert!(found(&[("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://outside.test/key")]).contains("expected HTTPS"));
}

#[test]
fn quoted_titles_colons_and_carriage_returns_are_accepted() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let text = "[profile \"q q\"]\naws_access_key_id: a=b\naws_secret_access_key : s\nregion = c:d\n\
                s3:\n  region: no\n[profile 'no key']\nregion = west\n";
    std::fs::write(file.path(), text).unwrap();
    let config = ("AWS_CONFIG_FILE", file.path().to_str().unwrap());
    assert_eq!(found(&[config, ("AWS_PROFILE", "q q")]), "a=b c:d");

    let keyless = ("AWS_PROFILE", "no key");
    assert!(found(&[config, keyless]).contains("aws_secret_access_key in the profile `no key`"));
    assert_eq!(found(&[config, keyless, ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://127.0.0.1/key")]), "role west");

    let variables = [("AWS_ACCESS_KEY_ID", "own\r"), ("AWS_SECRET_ACCESS_KEY", "s\r"), ("AWS_REGION", "south\r")];
    assert_eq!(found(&variables), "own south");
}

#[tokio::test]
async fn a_key_is_renewed_after_half_its_lifetime_and_outlasts_an_outage_until_it_expires() {
    let outage = (503, String::new());
    let replies = vec![json_key("first", 2 * HOUR_MS), json_key("second", 3 * HOUR_MS), outage.clone(), outage];
    let server = ScriptedServer::start(replies).await;
    let url = format!("{}/key?task=1", server.url);
    let chain = chain(&[("AWS_CONTAINER_CREDENTIALS_FULL_URI", &url), ("AWS_CONTAINER_AUTHORIZATION_TOKEN", "pass")]);
    let steps = [(0, "first", 1), (HOUR_MS - 1, "first", 1), (HOUR_MS, "second", 2), (2 * HOUR_MS, "second", 3)];
    for (now_ms, access_key, requests) in steps.into_iter().chain([(2 * HOUR_MS + 1, "second", 3)]) {
        assert_eq!(chain.key_at(now_ms).await.unwrap().access_key, access_key);
        assert_eq!(server.requests().len(), requests, "at {now_ms}");
    }
    assert_eq!(chain.key_at(3 * HOUR_MS).await.err().unwrap().kind, ErrorKind::Retry);
    let request = &server.requests()[0];
    assert!(request.starts_with("GET /key?task=1 ") && request.contains("authorization: pass\r\n"), "{request}");
}

#[tokio::test]
async fn a_web_identity_is_exchanged_with_its_current_token() {
    let granted = "<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>\
                   <AccessKeyId>a</AccessKeyId><SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken>\
                   <Expiration>1970-01-01T01:00:00Z</Expiration>\
                   </Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>";
    let refused = "<ErrorResponse><Error><Code>ExpiredToken</Code></Error></ErrorResponse>";
    let server = ScriptedServer::start(vec![(200, granted.to_owned()), (400, refused.to_owned())]).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    let chain = chain(&[
        ("AWS_WEB_IDENTITY_TOKEN_FILE", file.path().to_str().unwrap()),
        ("AWS_ROLE_ARN", "arn:role/a"),
        ("AWS_ENDPOINT_URL_STS", &server.url),
    ]);
    std::fs::write(file.path(), "one+1\n").unwrap();
    assert_eq!(chain.key_at(0).await.unwrap().session_token.unwrap(), "t");
    std::fs::write(file.path(), "two").unwrap();
    let error = chain.key_at(HOUR_MS).await.err().unwrap();
    assert!(error.kind == ErrorKind::Denied && error.message.contains("ExpiredToken"), "{error}");
    let requests = server.requests();
    assert!(requests[0].ends_with("RoleArn=arn%3Arole%2Fa&RoleSessionName=ika&WebIdentityToken=one%2B1"));
    assert!(requests[1].ends_with("=two"));
}

#[tokio::test]
async fn the_instance_metadata_is_read_only_if_it_is_enabled() {
    let replies = vec![(200, "session".to_owned()), (200, "backups\n".to_owned()), json_key("a", HOUR_MS)];
    let server = ScriptedServer::start(replies).await;
    let endpoint = ("AWS_EC2_METADATA_SERVICE_ENDPOINT", server.url.as_str());
    for disabled in ["", "true"] {
        let error = chain(&[endpoint, ("AWS_EC2_METADATA_DISABLED", disabled)]).key_at(0).await.err().unwrap();
        assert!(error.message.contains("needs a key") && server.requests().is_empty(), "{error}");
    }
    assert_eq!(chain(&[endpoint, ("AWS_EC2_METADATA_DISABLED", "false")]).key_at(0).await.unwrap().access_key, "a");
    let requests = server.requests();
    assert!(requests[0].starts_with("PUT /latest/api/token "));
    assert!(requests[2].starts_with("GET /latest/meta-data/iam/security-credentials/backups "));
    assert!(requests[2].contains("x-aws-ec2-metadata-token: session\r\n"));
}
