//! `ika s3 repair --unreferenced`: lists, saves and removes the data that no bucket index references.

use std::path::Path;

use client::{Error, Result};
use futures::TryStreamExt;
use s3::{Administration, UnreferencedData, UnreferencedScan};
use serde_json::{Value, json};
use tokio::{fs, io::AsyncWriteExt};

use crate::{arguments::s3_storage::UnreferencedArguments, console::Console};

/// Findings that the JSON output names. The plain output has all of them.
const LISTED_MAX: usize = 10_000;

fn line(data: &UnreferencedData) -> String {
    let UnreferencedData { id, key, bytes, .. } = data;
    let bucket = data.bucket.as_deref().unwrap_or("(removed bucket)");
    let part = data.part.as_ref().map(|(upload, number)| format!(" part {number} of upload {upload}"));
    format!("{id}  {bytes} bytes  {bucket} {key:?}{}\n", part.unwrap_or_default())
}

fn value(data: &UnreferencedData) -> Value {
    let (upload, part) = data.part.clone().unzip();
    json!({
        "id": data.id, "bucket": data.bucket, "key": data.key, "upload_id": upload, "part_number": part,
        "bytes": data.bytes, "written_ms": data.written_ms,
    })
}

fn list(listed: &mut Vec<Value>, found: impl Iterator<Item = Value>) {
    listed.extend(found.take(LISTED_MAX - listed.len()));
}

fn cannot_write(path: &Path) -> impl Fn(std::io::Error) -> Error {
    move |error| Error::invalid(format!("cannot write to `{}`: {error}", path.display()))
}

/// Writes the files `ID` and `ID.json` durably. The first appears only when both are complete.
async fn save(scan: &UnreferencedScan, data: &UnreferencedData, directory: &Path) -> Result<()> {
    let (path, failed) = (directory.join(&data.id), cannot_write(directory));
    let mut private = fs::OpenOptions::new();
    private.write(true).create(true).truncate(true).mode(0o600);
    let mut description = private.open(path.with_extension("json")).await.map_err(&failed)?;
    description.write_all(format!("{}\n", value(data)).as_bytes()).await.map_err(&failed)?;
    let (partial, mut chunks) = (path.with_extension("partial"), scan.read(data)?);
    let mut content = private.open(&partial).await.map_err(&failed)?;
    while let Some(chunk) = chunks.try_next().await? {
        content.write_all(&chunk).await.map_err(&failed)?;
    }
    for mut file in [description, content] {
        // Only a flush reports the failure of the last write.
        file.flush().await.map_err(&failed)?;
        file.sync_all().await.map_err(&failed)?;
    }
    fs::rename(partial, path).await.map_err(&failed)?;
    fs::File::open(directory).await.map_err(&failed)?.sync_all().await.map_err(&failed)
}

pub(crate) async fn run(s3: &Administration, arguments: &UnreferencedArguments, console: Console) -> Result<()> {
    if arguments.remove && !arguments.yes_i_really_mean_it {
        return Err(Error::invalid(
            "--remove destroys the data of lost keys; see --save, and confirm with --yes-i-really-mean-it",
        ));
    }
    let scan = s3.scan_unreferenced().await?;
    if arguments.remove {
        scan.check_removal().await?;
    }
    if let Some(directory) = &arguments.save {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(directory).await.map_err(cannot_write(directory))?;
    }
    let (mut listed, mut count, mut bytes, mut kept, mut removed) = (Vec::new(), 0, 0, 0, 0);
    let mut first_error = None;
    while let Some(found) = scan.next_batch().await? {
        if console.format.is_json() {
            list(&mut listed, found.iter().map(value));
        } else {
            console.data(&found.iter().map(line).collect::<String>())?;
        }
        let mut removable = Vec::new();
        for data in found {
            (count, bytes) = (count + 1_u64, bytes + data.bytes);
            let prepared = match &arguments.save {
                Some(directory) => {
                    save(&scan, &data, directory).await.map_err(|error| error.context(format_args!("save {}", data.id)))
                }
                None if arguments.remove => scan.check_removal_without_copy(&data),
                None => Ok(()),
            };
            match prepared {
                Ok(()) => removable.extend(arguments.remove.then_some(data)),
                Err(error) => {
                    kept += 1;
                    first_error.get_or_insert(error);
                }
            }
        }
        if !removable.is_empty() {
            scan.remove(&removable).await?;
            removed += removable.len();
        }
    }
    let undecided = scan.undecided();
    let (skipped, failed) = (undecided.skipped, undecided.failed + kept);
    let plain = || {
        format!(
            "found {count} unreferenced objects and parts ({bytes} bytes); {removed} are queued for removal, \
             {skipped} more may be in use, and {failed} could not be checked or saved"
        )
    };
    let value = || {
        json!({
            "unreferenced": listed, "found": count, "bytes": bytes, "removed": removed, "skipped": skipped,
            "failed": failed,
        })
    };
    console.show(plain, value)?;
    if undecided.failed > 0 {
        console.remark("if a part of an index is missing, run `ika s3 repair` first");
    }
    undecided.first_error.or(first_error).map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_json_output_names_only_the_first_findings() {
        let mut listed = Vec::new();
        for batch in [0..LISTED_MAX - 1, LISTED_MAX - 1..LISTED_MAX + 1, LISTED_MAX + 1..LISTED_MAX + 9] {
            list(&mut listed, batch.map(Value::from));
        }
        assert!(listed.into_iter().eq((0..LISTED_MAX).map(Value::from)));
    }
}
