//! Metrics of the size of each S3 bucket.

use super::exposition::{Exposition, Kind};
use crate::buckets::BucketList;

pub(crate) fn text(BucketList { rows: buckets, total }: &BucketList) -> String {
    let mut text = Exposition::default();
    if buckets.is_empty() {
        return text.finish();
    }
    text.family("ika_s3_buckets", Kind::Gauge, "Buckets of all users").sample(&[], total);
    text.family("ika_s3_buckets_omitted", Kind::Gauge, "Buckets without series of their own")
        .sample(&[], total - buckets.len());
    let mut family =
        text.family("ika_s3_bucket_size_bytes", Kind::Gauge, "Bytes of a bucket's versions and uploaded parts");
    for bucket in buckets {
        family.sample(&[("bucket", &bucket.name)], bucket.bytes);
    }
    let mut family = text.family("ika_s3_bucket_objects", Kind::Gauge, "Object versions in a bucket");
    for bucket in buckets {
        family.sample(&[("bucket", &bucket.name)], bucket.objects);
    }
    text.finish()
}
