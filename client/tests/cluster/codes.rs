//! Each failure has its kind and its precise code.

use std::time::Duration;

use client::{Comparison, ErrorCode, ErrorKind, OpBuilder, classes::lock::LockRequest};

use crate::rights::cluster_with_two_pools;

#[tokio::test]
async fn failures_of_one_kind_have_different_codes() {
    use ErrorCode::*;
    use ErrorKind::{Exists, Invalid, NotFound};

    let memory = cluster_with_two_pools().await;
    let cluster = memory.connect().await.unwrap();
    let pool = cluster.pool("own").await.unwrap();
    let object = pool.object("object");
    let version = object.update().create().run().await.unwrap().user_version;
    let op = OpBuilder::new;
    for (operation, kind, code) in [
        (op().create_exclusive(), Exists, None),
        (op().compare_xattr_equal("name", "other"), Exists, Some(CompareFailed)),
        (op().compare_omap("key", Comparison::Equal, "other").create(), Exists, Some(CompareFailed)),
        (op().compare_extent(0, "contest"), Exists, Some(ExtentMismatch)),
        (op().assert_version(version - 1), Exists, Some(VersionTooOld)),
        (op().assert_version(version + 1), Exists, Some(VersionTooNew)),
        (op().get_xattr("absent"), NotFound, Some(NoAttribute)),
        (op().call("absent", "method", ""), Invalid, Some(Unsupported)),
        (op().call("lock", "absent", ""), Invalid, Some(Unsupported)),
        (op().truncate(1 << 40), Invalid, Some(TooLarge)),
        (op().get_xattr([b'x'; 300]), Invalid, Some(NameTooLong)),
    ] {
        let error = object.operate(operation.clone()).await.unwrap_err().error;
        assert_eq!((error.kind, error.code()), (kind, code), "{operation:?}: {error}");
    }
    assert_eq!(pool.object("absent").stat().await.unwrap_err().code(), None);
    assert_eq!(pool.object([b'x'; 3000]).stat().await.unwrap_err().code(), Some(NameTooLong));
    assert_eq!(cluster.pool("absent").await.unwrap_err().code(), Some(NoPool));

    object.lock(&LockRequest::exclusive("owner")).await.unwrap();
    let rival = cluster.connect_again().await.unwrap().pool("own").await.unwrap().object("object");
    assert_eq!(rival.lock(&LockRequest::exclusive("owner")).await.unwrap_err().code(), Some(LockBusy));

    let past = pool.at(pool.snapshots().create("past").await.unwrap().id).object("object");
    assert_eq!(past.write_full("new").await.unwrap_err().code(), Some(ReadOnly));
    pool.snapshots().remove("past").await.unwrap();
    assert_eq!(past.stat().await.unwrap_err().code(), Some(NoSnapshot));

    memory.kill_osd(0).await.unwrap();
    let late = object.update().stat().timeout(Duration::from_millis(50)).run().await.unwrap_err();
    assert_eq!(late.error.code(), Some(TimedOut));
}
