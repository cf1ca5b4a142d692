//! One directory of a backup, from the recursive listing of `ika backup files`.

use std::time::Duration;

use client::{Error, Result};
use mgr::api::{Call, Reply};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, BufReader},
    time::timeout,
};

use super::{program::Invocation, remote_of};
use crate::api::data;

/// The entries that the dashboard lists of one directory of a backup.
const ENTRIES_MAX: usize = 5000;
/// How long the dashboard reads a directory of a backup. A huge backup then gets a partial listing instead of an error.
const READ_TIME_MAX: Duration = Duration::from_secs(40);

/// A line of the command's output.
#[derive(Deserialize)]
struct Line {
    path: String,
    #[serde(rename = "type")]
    kind: String,
    size: u64,
    time: String,
}

#[derive(Debug, PartialEq, Serialize)]
struct Entry {
    /// The name of a directory ends with a slash.
    name: String,
    /// Of a directory, the sum of its files.
    size: u64,
    /// Absent for a directory.
    time: Option<String>,
}

#[derive(Default, Serialize)]
struct Directory {
    entries: Vec<Entry>,
    is_complete: bool,
}

impl Directory {
    /// Adds the lines below `prefix`. Those of one subdirectory are adjacent.
    async fn read(&mut self, output: impl AsyncRead + Unpin, prefix: &str) -> Result<()> {
        let unreadable = |cause: String| Error::internal(format!("cannot read the listing of the backup: {cause}"));
        let mut lines = BufReader::new(output).lines();
        while let Some(text) = lines.next_line().await.map_err(|error| unreadable(error.to_string()))? {
            if !text.starts_with('{') {
                continue;
            }
            let line: Line =
                serde_json::from_str(text.trim_end_matches(',')).map_err(|error| unreadable(error.to_string()))?;
            let path = if line.kind == "dir" { line.path + "/" } else { line.path };
            let rest = path.strip_prefix(prefix);
            let Some(name) = rest.and_then(|rest| rest.split_inclusive('/').next()) else { continue };
            let is_full = self.entries.len() == ENTRIES_MAX;
            match self.entries.last_mut().filter(|last| last.name == name) {
                Some(last) => last.size += line.size,
                None if is_full => return Ok(()),
                None => {
                    let time = (!name.ends_with('/')).then_some(line.time);
                    self.entries.push(Entry { name: name.to_owned(), size: line.size, time });
                }
            }
        }
        self.is_complete = true;
        Ok(())
    }
}

/// `path` ends with a slash, or is empty for the top of a bucket. The paths of other backups begin with a slash.
pub(super) async fn directory(call: Call) -> Result<Reply> {
    let prefix = call.text("path").to_owned();
    if !prefix.is_empty() && !prefix.ends_with('/') {
        return Err(Error::invalid(format!("invalid path `{prefix}`: expected a directory that ends with a slash")));
    }
    let invocation = Invocation::new(["backup", "files"], &[remote_of(&call)?, call.text("backup"), &prefix]);
    let read = |output| async move {
        let mut directory = Directory::default();
        // After the time limit, the directory says that it is not complete.
        timeout(READ_TIME_MAX, directory.read(output, &prefix)).await.unwrap_or(Ok(()))?;
        Ok(directory)
    };
    data(json!(invocation.run_with(&call.cluster, read).await?.succeeded()?.result))
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn listed(lines: impl Iterator<Item = (String, &str, u64)>, prefix: &str) -> Directory {
        let line = |(path, kind, size)| json!({ "path": path, "type": kind, "size": size, "time": "t" }).to_string();
        let text = format!("[\n{}\n]\n", lines.map(line).collect::<Vec<_>>().join(",\n"));
        let mut directory = Directory::default();
        directory.read(text.as_bytes(), prefix).await.unwrap();
        directory
    }

    #[tokio::test]
    async fn a_directory_has_its_own_entries_and_the_sums_of_its_subdirectories() {
        let lines = [("/a", "dir", 0), ("/a/b", "dir", 0), ("/a/b/c", "file", 2), ("/a/b/d", "file", 3)];
        let lines = lines.into_iter().chain([("/a/e", "file", 7), ("/a/empty", "dir", 0)]);
        let directory = listed(lines.map(|(path, kind, size)| (path.to_owned(), kind, size)), "/a/").await;
        let entries: Vec<_> =
            directory.entries.iter().map(|it| (it.name.as_str(), it.size, it.time.is_some())).collect();
        assert_eq!(entries, [("b/", 5, false), ("e", 7, true), ("empty/", 0, false)]);
    }

    #[tokio::test]
    async fn a_directory_beyond_the_limit_is_not_complete() {
        for count in [ENTRIES_MAX, ENTRIES_MAX + 1] {
            let directory = listed((0..count).map(|number| (number.to_string(), "file", 1)), "").await;
            assert_eq!((directory.entries.len(), directory.is_complete), (ENTRIES_MAX, count == ENTRIES_MAX));
        }
    }
}
