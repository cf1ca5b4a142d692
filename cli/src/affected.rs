//! `ika affected`: the S3 keys, images and files whose data is in damaged or lost objects and PGs.
//!
//! A PG that is down cannot be listed. So each service walks its own metadata, computes the names of its objects, and
//! tests them against the causes. Metadata that cannot be read is reported, and the search continues. In a PG that was
//! recreated, only the objects that are still missing count.
//!
//! The command reads all bucket indexes and image headers, and all directories of the volumes on an affected pool. It
//! lists damage that `ika pg repair` can fix, but no unfinished multipart uploads. A PG with more than 1,000 unfound
//! objects counts as a whole.
//!
//! A replaced or deleted object leaves the list within a minute. In a very busy PG, or with `noscrub`, that takes a
//! deep scrub.
//!
//! The JSON has `causes`, `keys`, `images`, `files` and `not_searched`. An entry of `keys` without a key means the
//! bucket's index, and one without a bucket means the users and the list of buckets. `images` includes the clones that
//! inherit a range, and `files` the paths in snapshots. An entry with `metadata` may be affected as a whole. With
//! `--forget-lost`, the keys are `accepted_pgs` and `objects_with_lost_omap`.

pub(crate) mod causes;
mod files;
pub(crate) mod images;
mod keys;
mod lost_omaps;

use std::{fmt::Display, ops::Range, process::ExitCode, time::Duration};

use client::{Cluster, Error, ErrorKind, Object, Result, mds::Volume};
use serde::Serialize;
use serde_json::json;
use telemetry::clock::{boot_clock_now, instant_of};
use types::PgId;

use self::causes::Causes;
use crate::{console::Console, figures};

/// How long one request may take unless `--timeout` is given. A request to an inactive PG never ends.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
/// Requests in flight, so that their time-outs overlap.
const REQUESTS_AT_ONCE: usize = 16;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Without --pg and --object, the causes are all damaged, unfound and lost objects and all inactive and recreated PGs.\n\
--timeout limits each request [default: 10]. The exit code is 1 if some metadata could not be searched."
)]
pub(crate) struct AffectedArguments {
    /// Assume that this PG is lost; repeatable
    #[arg(long, value_name = "PGID")]
    pg: Vec<PgId>,
    /// Assume that this object is lost; repeatable
    #[arg(long, value_name = "POOL/NAME")]
    object: Vec<String>,
    /// Match --object only in this namespace [default: in every namespace]
    #[arg(long, short = 'N', requires = "object")]
    namespace: Option<String>,
    /// Accept the losses of `pg mark_unfound_lost` and `osd force-create-pg`; lost parts of files and images then read as zeros
    #[arg(long, conflicts_with_all = ["pg", "object"])]
    forget_lost: bool,
    /// Confirm --forget-lost for recreated PGs
    #[arg(long, requires = "forget_lost")]
    yes_i_really_mean_it: bool,
}

/// What the causes affect in one key, image or file.
#[derive(Debug, Default, Serialize)]
struct Damage {
    /// Whether metadata is affected, and with it perhaps all of the data.
    metadata: bool,
    /// Byte ranges of an image or file, in whole objects.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ranges: Vec<Range<u64>>,
}

impl Damage {
    const METADATA: Self = Self { metadata: true, ranges: Vec::new() };

    fn describe(&self) -> String {
        match &self.ranges[..] {
            _ if self.metadata => "metadata".to_owned(),
            [] => "data".to_owned(),
            [only] => format!("bytes {} to {}", only.start, only.end),
            ranges => format!(
                "{} in {} ranges",
                figures::bytes(ranges.iter().map(|range| range.end - range.start).sum()),
                ranges.len()
            ),
        }
    }
}

/// What could not be searched, and why.
#[derive(Debug, Default)]
struct Gaps(std::cell::RefCell<Vec<String>>);

impl Gaps {
    fn note<T>(&self, subject: impl Display, result: Result<T>) -> Option<T> {
        result.inspect_err(|error| self.0.borrow_mut().push(format!("{subject}: {error}"))).ok()
    }
}

struct Search {
    cluster: Cluster,
    causes: Causes,
    timeout: Duration,
    gaps: Gaps,
}

impl Search {
    /// Whether an object is missing from a recreated PG.
    async fn is_missing(&self, object: &Object) -> bool {
        let probe = async {
            match object.stat().await {
                Err(error) if error.kind == ErrorKind::NotFound => Ok(true),
                outcome => outcome.map(|_| false),
            }
        };
        self.causes.is_recreated(object.pool().id(), object.name())
            && self.attempt(format!("object {}", object.name()), probe).await.unwrap_or(true)
    }

    /// Runs a request within the time-out, and records its failure.
    async fn attempt<T>(&self, subject: impl Display, request: impl Future<Output = Result<T>>) -> Option<T> {
        let result = tokio::time::timeout_at(instant_of(boot_clock_now() + self.timeout).into(), request).await;
        self.gaps
            .note(subject, result.unwrap_or_else(|_| Err(Error::retry(format!("no reply within {:?}", self.timeout)))))
    }
}

/// Describes the files of a volume that have lost data with a recreated PG, and what could not be searched.
pub(crate) async fn lost_files(cluster: &Cluster, volume: &Volume) -> Vec<String> {
    let causes = Causes::of_recreated_pgs(cluster.map());
    let search = Search { cluster: cluster.clone(), causes, timeout: TIMEOUT_DEFAULT, gaps: Gaps::default() };
    let files = files::with_damaged_data(&search, volume).await;
    let gaps = search.gaps.0.take().into_iter().map(|gap| format!("not searched for lost data: {gap}"));
    files.iter().map(|file| format!("{file} lost with a recreated PG")).chain(gaps).collect()
}

pub(crate) async fn execute(
    cluster: &Cluster,
    arguments: &AffectedArguments,
    timeout: Option<Duration>,
    console: Console,
) -> Result<ExitCode> {
    let (timeout, gaps) = (timeout.unwrap_or(TIMEOUT_DEFAULT), Gaps::default());
    let cluster = cluster.with_timeouts(Some(timeout), Some(timeout));
    if arguments.forget_lost {
        let accepted = causes::forget_lost(&cluster, arguments.yes_i_really_mean_it).await?;
        return console.show(String::new, || accepted).map(|()| ExitCode::SUCCESS);
    }
    let causes = Causes::find(&cluster, arguments, &gaps).await?;
    let search = Search { cluster, causes, timeout, gaps };
    let (keys, images, files) = if search.causes.is_empty() {
        Default::default()
    } else {
        tokio::join!(keys::find(&search), images::find(&search), files::find(&search))
    };
    let gaps = search.gaps.0.take();
    let plain = || {
        let mut lines = search.causes.lines();
        lines.extend(
            keys.iter()
                .map(ToString::to_string)
                .chain(images.iter().map(ToString::to_string))
                .chain(files.iter().map(ToString::to_string)),
        );
        if keys.is_empty() && images.is_empty() && files.is_empty() && gaps.is_empty() {
            lines.push("no S3 key, image or file is affected".to_owned());
        }
        lines.extend(gaps.iter().map(|gap| format!("not searched: {gap}")));
        lines.join("\n")
    };
    console.show(plain, || json!({ "causes": search.causes.to_json(), "keys": keys, "images": images, "files": files, "not_searched": gaps }))?;
    Ok(if gaps.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Prints the result of a service's repair. Fails if something could not be repaired.
pub(crate) fn show_repair(console: Console, repaired: &[String], failed: &[String]) -> Result<()> {
    let lines = repaired.iter().cloned().chain(failed.iter().map(|line| format!("not repaired: {line}")));
    let plain = || lines.reduce(|all, line| all + "\n" + &line).unwrap_or_else(|| "nothing to repair".to_owned());
    console.show(plain, || json!({ "repaired": repaired, "failed": failed }))?;
    if failed.is_empty() { Ok(()) } else { Err(Error::damaged(format!("{} problem(s) remain", failed.len()))) }
}
