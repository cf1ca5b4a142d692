//! The names in the monitors' key-value store that another component writes and the monitors read.

/// The URL of the active manager's dashboard.
pub const DASHBOARD_URL: &str = "mgr/dashboard/url";

/// Exists while the S3 index pool has reached `s3_inline_pool_bytes`. Since release 5.
pub const S3_INLINE_LIMIT: &str = "s3/inline-limit";

/// The number of listed S3 versions whose data is missing, while there are any. Since release 7.
pub const S3_MISSING_DATA: &str = "s3/missing-data";

/// Begins the name of each S3 master key. The key's id follows, as 16 hexadecimal digits.
pub const S3_MASTER_KEY_PREFIX: &str = "s3/master-key/";
