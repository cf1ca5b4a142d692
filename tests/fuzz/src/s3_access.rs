//! What S3 users write: policies, and the parameters of IAM and SNS calls.

use s3_policy::{Account, BucketAccess, Call, Caller, Context, Policy, PolicyKind, Resource, authorize};

/// A policy, which is then evaluated.
pub(crate) fn policy(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    for kind in [PolicyKind::Identity, PolicyKind::Trust, PolicyKind::Bucket] {
        let Ok(policy) = Policy::parse(&text, kind) else { continue };
        assert_eq!(Policy::try_from(policy.text().to_owned()).as_ref(), Ok(&policy), "a stored policy is unreadable");
        let is_public = policy.is_public();
        let bucket = BucketAccess { policy: Some(policy), ..BucketAccess::private("photos", "owner") };
        let (caller, mut context) = (Caller::default(), Context::default());
        caller.describe(&mut context);
        for (key, value) in [("aws:SourceIp", "192.0.2.1"), ("aws:EpochTime", "1800000000"), ("s3:max-keys", "-1.5")] {
            context.add(key, value);
        }
        let decision = authorize(&caller, "s3:GetObject", Resource::Object(&bucket, "home/ü", None), &context);
        let restricts = ["aws:sourceip", "anonymous"].iter().any(|word| text.to_ascii_lowercase().contains(word));
        let is_open = kind == PolicyKind::Bucket && decision.is_allowed() && !restricts && !text.contains('\\');
        assert!(!is_open || is_public, "a policy that admits everyone does not count as public");
    }
}

/// One call per line: the action, then `Name=value` parameters, separated by spaces.
pub(crate) fn calls(bytes: &[u8]) {
    let mut account = Account::from_records("owner", std::iter::empty()).expect("an empty account is valid");
    for (number, line) in (0..32).zip(String::from_utf8_lossy(bytes).lines()) {
        let (action, rest) = line.split_once(' ').unwrap_or((line, ""));
        let pairs = rest.split(' ').filter_map(|word| word.split_once('='));
        let parameters = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let call =
            Call { action: action.to_owned(), parameters, now_ms: 1, region: "r".to_owned(), random: [number; 64] };
        let mut changed = account.clone();
        if changed.execute(&Caller::root("owner"), &Context::default(), &call).is_ok() {
            account = changed;
        }
    }
    let records = account.records();
    let read = Account::from_records("owner", records.iter().map(|(key, json)| (key.as_str(), json.as_slice())));
    assert_eq!(read, Ok(account), "a stored account is unreadable");
}
