//! Metrics of the size of each S3 bucket.

use super::exposition::{Exposition, Kind};
use crate::buckets::BucketList;

/// The keys of the usage figures, which end the names of their metrics, with the help texts.
const FIGURES: [(&str, &str); 11] = [
    ("objects", "Object versions"),
    ("bytes", "Bytes of versions and uploaded parts"),
    ("current_bytes", "Bytes of current versions"),
    ("noncurrent_objects", "Noncurrent versions"),
    ("noncurrent_bytes", "Bytes of noncurrent versions"),
    ("uploads", "Unfinished multipart uploads"),
    ("upload_bytes", "Bytes of unfinished multipart uploads"),
    ("idle_uploads", "Uploads without a new part for 14 days"),
    ("idle_upload_bytes", "Bytes of uploads without a new part for 14 days"),
    ("unmeasured_buckets", "Buckets without a usage record"),
    ("damaged_indexes", "Damaged indexes among the listed and the unmeasured buckets"),
];

pub(crate) fn text(BucketList { rows: buckets, total, usage }: &BucketList) -> String {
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
        family.sample(&[("bucket", &bucket.row.name)], bucket.row.bytes);
    }
    let mut family = text.family("ika_s3_bucket_objects", Kind::Gauge, "Object versions in a bucket");
    for bucket in buckets {
        family.sample(&[("bucket", &bucket.row.name)], bucket.row.objects);
    }
    for (key, help) in FIGURES {
        if let Some(sum) = usage.get(key) {
            text.family(&format!("ika_s3_usage_{key}"), Kind::Gauge, &format!("{help}, of all users")).sample(&[], sum);
        }
        let mut samples =
            buckets.iter().filter_map(|bucket| Some((&bucket.row.name, bucket.figures.get(key)?))).peekable();
        if samples.peek().is_some() {
            let mut family = text.family(&format!("ika_s3_bucket_{key}"), Kind::Gauge, help);
            for (name, value) in samples {
                family.sample(&[("bucket", name)], value);
            }
        }
    }
    text.finish()
}
