//! `ika s3 migrate`.

use std::sync::{Mutex, PoisonError};

use backup::{MigrationJob, migration_throttle};
use client::{Cluster, Error, Result};
use indicatif::{HumanBytes, ProgressBar};
use jobs::Meter;
use s3::{Administration, MigrationFinding, MigrationKind, MigrationOptions, MigrationReport};
use serde_json::json;

use super::access::{FAILURES_LISTED_MAX, source};
use crate::{
    arguments::s3::migration::{S3Migrate, S3ServerKind},
    console::Console,
};

fn summary(report: &MigrationReport, options: &MigrationOptions) -> String {
    let MigrationReport {
        users, buckets, copied, present, updated, verified, removed, changing, omitted, failed, ..
    } = report;
    let ending = match report.failed {
        _ if options.dry_run => "dry run: nothing was changed\n",
        0 if options.cut_over && !options.buckets.is_empty() => {
            "the cut-over is complete for the named buckets; point their clients at this cluster\n"
        }
        0 if options.cut_over => "the cut-over is complete; point the clients at this cluster\n",
        _ => "",
    };
    format!(
        "{users} users, {buckets} buckets\n\
         versions: {copied} copied ({}), {present} present ({updated} updated, {verified} verified), \
         {removed} removed, {changing} changing\n\
         {omitted} not carried over, {failed} failed\n{ending}",
        HumanBytes(report.bytes)
    )
}

pub(super) async fn migrate(
    s3: &Administration,
    cluster: &Cluster,
    arguments: S3Migrate,
    console: Console,
) -> Result<()> {
    let key = Some((arguments.access_key, arguments.secret_key_file));
    let source = source(arguments.endpoint, arguments.region, key, arguments.ca_file.as_deref())?;
    let mut options = MigrationOptions::default();
    options.kind = match arguments.kind {
        S3ServerKind::Minio => MigrationKind::Minio,
        S3ServerKind::Radosgw => MigrationKind::Radosgw,
        S3ServerKind::S3 => MigrationKind::S3,
    };
    (options.user, options.buckets) = (arguments.user, arguments.buckets);
    (options.concurrency, options.dry_run, options.verify) =
        (arguments.concurrency.into(), arguments.dry_run, arguments.verify);
    (options.cut_over, options.accept_omissions) = (arguments.cut_over, arguments.accept_omissions);
    if let Some(name) = &arguments.background {
        let timing = (arguments.every, arguments.limit);
        let job =
            Box::pin(MigrationJob::create((cluster, s3), name, (&source, &options), timing, arguments.replace)).await?;
        let has_worker = jobs::Jobs::new(cluster).has_worker().await;
        let text = || cli_text::job::due_for(name, "now", has_worker);
        return console.show(text, || job.describe(name, job.definition().start_ms));
    }
    options.throttle = Some(migration_throttle(&Meter::new(arguments.limit)));
    let (bar, findings) = (ProgressBar::new_spinner(), Mutex::new(Vec::new()));
    let observe = |report: &MigrationReport, finding: Option<MigrationFinding>| {
        bar.set_message(format!("{} copied ({}), {} present", report.copied, HumanBytes(report.bytes), report.present));
        let Some(finding) = finding else { return };
        bar.suspend(|| console.remark(&finding.to_string()));
        let mut findings = findings.lock().unwrap_or_else(PoisonError::into_inner);
        if findings.len() < FAILURES_LISTED_MAX {
            findings.push(finding);
        }
    };
    let pass = s3.migrate(&source, &options, &observe);
    let outcome = if options.cut_over {
        let is_complete = |report: &MigrationReport| report.failed == 0;
        let on_pause = |job: &str| {
            let advice = format!("if this command is interrupted, repeat it or run `ika job resume {job}`");
            bar.suspend(|| console.remark(&format!("pausing the job {job}; {advice}")));
        };
        Box::pin(MigrationJob::suspended_for(cluster, (&source, &options.buckets), pass, is_complete, on_pause)).await
    } else {
        pass.await.map(|report| (report, Vec::new()))
    };
    bar.finish_and_clear();
    let (report, removed) = outcome?;
    removed.iter().for_each(|job| console.remark(&format!("removed the job {job} and its key")));
    let mut value = json!(report);
    value["findings"] = json!(findings.into_inner().unwrap_or_else(PoisonError::into_inner));
    console.show(|| summary(&report, &options), || value)?;
    if report.failed > 0 {
        let start = if options.cut_over { "the cut-over is not complete: " } else { "" };
        return Err(Error::retry(format!("{start}{} things failed; the same command tries them again", report.failed)));
    }
    Ok(())
}
