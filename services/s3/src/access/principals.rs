//! Looks up the principals of a new resource policy (decision 0310).

use s3_policy::{Policy, PrincipalIds, parse_arn};
use s3_store::Storage;
use types::Release;

/// The ids to store with the policy, or else the reason to refuse it.
pub(crate) async fn resolve(storage: &Storage, policy: &Policy) -> client::Result<Result<PrincipalIds, String>> {
    let mut ids = PrincipalIds::new();
    for principal in policy.principals() {
        let name = storage.accounts.by_name(principal).await?;
        let name = name.strip_prefix("arn:aws:iam:::user/").unwrap_or(&name);
        let id = match parse_arn(name) {
            Some((_, account, _)) => storage.accounts.load(account).await?.account.principal_id(name),
            None => storage.users.account_id(name).await?,
        };
        let Some(id) = id else { return Ok(Err(format!("the principal `{principal}` does not exist"))) };
        ids.insert(principal.to_owned(), id);
    }
    if !storage.cluster.map().daemons_support(Release::FOURTH) {
        ids.clear();
    }
    Ok(Ok(ids))
}
