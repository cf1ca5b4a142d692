//! `ika s3 bucket check`: names the listed versions whose data is missing.

use client::{Error, ErrorKind, Result};
use s3::{Administration, DamagedVersion, Repairs};
use serde_json::{Value, json};

use crate::console::Console;

const REMEDIES: &str = "`ika backup restore REMOTE bucket:NAME --path KEY --force` brings an object's data back; \
                        see also --fix and --remove-damaged";

/// The result for one bucket.
struct Checked {
    lines: Vec<String>,
    value: Value,
    is_consistent: bool,
}

async fn check(s3: &Administration, bucket: &str, repairs: Repairs) -> Result<Checked> {
    let report = s3.check_bucket(bucket, repairs).await?;
    let (mut lines, mut damaged) = (Vec::new(), Vec::new());
    for DamagedVersion { key, version_id, is_removed, .. } in &report.damaged {
        let removal = if *is_removed { "; removed" } else { "" };
        lines.push(format!("{key:?} version {version_id}: data is missing{removal}\n"));
        damaged.push(json!({ "key": key, "version_id": version_id, "removed": is_removed }));
    }
    let counters = match report.counter_excess {
        None => "changing",
        Some([0, 0]) => "right",
        Some(_) if repairs.counters => "corrected",
        Some(_) => "wrong",
    };
    let (versions, left) = (report.versions, report.damaged_left);
    lines.push(format!("checked {versions} versions; {left} damaged ones are left; the counters are {counters}\n"));
    let value = json!({ "versions": versions, "damaged": damaged, "damaged_left": left, "counters": counters });
    Ok(Checked { lines, value, is_consistent: left == 0 && counters != "wrong" })
}

pub(super) async fn one(s3: &Administration, bucket: &str, repairs: Repairs, console: Console) -> Result<()> {
    let Checked { lines, value, is_consistent } = check(s3, bucket, repairs).await?;
    console.show(|| lines.concat(), || value)?;
    if is_consistent {
        return Ok(());
    }
    Err(Error::damaged(format!("bucket `{bucket}` is inconsistent; {REMEDIES}")))
}

/// A bucket that cannot be checked is reported, and does not hide the others.
pub(super) async fn all(s3: &Administration, repairs: Repairs, console: Console) -> Result<()> {
    let (mut text, mut values, mut failed) = (String::new(), Vec::new(), Vec::new());
    let buckets = s3.all_bucket_names().await?;
    for (done, bucket) in buckets.iter().enumerate() {
        console.remark(&format!("checking bucket {} of {}: {bucket}", done + 1, buckets.len()));
        let mut checked = match check(s3, bucket, repairs).await {
            Ok(checked) => checked,
            Err(error) if error.kind == ErrorKind::NotFound && !s3.all_bucket_names().await?.contains(bucket) => {
                continue;
            }
            Err(error) => Checked {
                lines: vec![format!("cannot be checked: {error}\n")],
                value: json!({ "error": error.message }),
                is_consistent: false,
            },
        };
        text.extend(checked.lines.iter().map(|line| format!("{bucket}: {line}")));
        checked.value["bucket"] = bucket.as_str().into();
        values.push(checked.value);
        failed.extend((!checked.is_consistent).then_some(bucket.as_str()));
    }
    console.show(|| text, || values.into())?;
    if failed.is_empty() {
        return Ok(());
    }
    Err(Error::damaged(format!(
        "these buckets are inconsistent or cannot be checked: {}; {REMEDIES}",
        failed.join(", ")
    )))
}
