//! One run over all sources.

use std::collections::BTreeSet;

use client::{Cluster, Error, Result};
use jobs::Meter;

use super::{INVENTORY, Inventory, RestoreRecord, Setup, Stage, Survey};
use crate::{
    Backup, Session, Source,
    contents::DOCUMENT_VERSION,
    findings::Findings,
    saver::{Labels, to_json},
};

/// The result of [`Session::back_up_all`].
#[derive(Debug)]
#[non_exhaustive]
pub struct Saved {
    /// The new backups.
    pub made: Vec<Backup>,
    /// Names what the run lacks. It has the kind of the first failure.
    pub failure: Option<Error>,
}

struct Run<'a> {
    session: &'a Session,
    cluster: &'a Cluster,
    labels: Labels<'a>,
    meter: &'a Meter,
    /// This cluster's backups before this attempt, oldest first.
    earlier: Vec<&'a Backup>,
    made: Vec<Backup>,
    failures: Vec<(Source, Error)>,
}

impl Session {
    /// Backs up every source that the cluster has. `run` identifies the run; another call with the same number skips
    /// the sources that have their backup. A source that fails does not keep the others from theirs.
    pub async fn back_up_all(&self, cluster: &Cluster, run: u64, job: Option<&str>, meter: &Meter) -> Saved {
        let id = cluster.map().cluster.to_string();
        let mut run = Run {
            session: self,
            cluster,
            labels: Labels { job, run: Some(run) },
            meter,
            earlier: self.catalog().backups.iter().filter(|backup| backup.manifest.hostname == id).collect(),
            made: Vec::new(),
            failures: Vec::new(),
        };
        if let Err(error) = Box::pin(run.save_everything()).await {
            run.failures.push((Source::All, error));
        }
        let mut findings = Findings::default();
        run.failures.iter().for_each(|(_, error)| findings.add(error));
        let failure = run.failures.into_iter().next().map(|(_, mut error)| {
            error.message = format!("the backup of all sources is incomplete: {findings}");
            error
        });
        Saved { made: run.made, failure }
    }
}

impl Run<'_> {
    async fn save_everything(&mut self) -> Result<()> {
        let record = RestoreRecord::load(self.cluster).await?;
        // The run would lack what the restore holds back, and yet be the one that the next restore selects.
        if record.as_ref().is_some_and(|record| record.stage != Stage::Resumed) {
            return Err(Error::exists("finish the restore of this cluster, and run `ika backup resume`"));
        }
        let before = Survey::take_fully(self.cluster).await?;
        for source in &before.sources {
            match self.of_this_run(source).map(|backup| (backup.id, backup.is_incomplete())) {
                None => self.save(source).await,
                Some((id, true)) => {
                    let error = Error::damaged(format!("the backup {} of {source} is incomplete", id.short()));
                    self.failures.push((source.clone(), error));
                }
                Some((_, false)) => {}
            }
        }
        let mut after = Survey::take_fully(self.cluster).await?;
        // A source that was renamed meanwhile has no backup under its old name.
        for source in after.sources.iter().filter(|source| before.sources.binary_search(source).is_err()) {
            if self.of_this_run(source).is_none() {
                self.save(source).await;
            }
        }
        for (source, _) in &self.failures {
            Box::pin(after.drop_if_unfinished(self.cluster, source)).await;
        }
        let mut sources: BTreeSet<Source> = before.sources.iter().chain(&after.sources).cloned().collect();
        sources.extend(self.known_sources().filter(|source| before.hides(source)).cloned());
        sources.retain(|source| !after.lacks(source));
        self.failures.retain(|(source, _)| !after.lacks(source));
        self.failures.extend(before.unlisted.into_iter().map(|(_, error)| (Source::All, error)));
        // A job repeats a failed run often. An attempt without progress adds nothing to the repository.
        if self.made.is_empty() && !self.failures.is_empty() && self.of_this_run(&Source::All).is_some() {
            return Ok(());
        }
        // After the buckets, so that it has every user whom they name.
        self.save(&Source::Cluster).await;
        let saver = self.session.saver(self.cluster, &Source::All, self.labels, self.meter).await?;
        let setup = Box::pin(Setup::read(self.cluster, &|error| saver.omit(error))).await?;
        let has_whole_setup = !saver.has_omissions();
        self.failures.iter().for_each(|(_, error)| saver.omit(error.clone()));
        let inventory = Inventory {
            version: DOCUMENT_VERSION,
            sources: sources.into_iter().collect(),
            origins: record.map(|record| record.origins).unwrap_or_default(),
            setup,
        };
        let file = saver.save_file(INVENTORY, to_json(&inventory)).await?;
        let backup = saver.commit(vec![file], Source::All.to_string(), None).await?;
        let outcome = if has_whole_setup { Ok(()) } else { backup.check_complete() };
        self.made.push(backup);
        outcome
    }

    fn of_this_run(&self, source: &Source) -> Option<&Backup> {
        self.earlier.iter().copied().rfind(|backup| backup.source == *source && backup.run() == self.labels.run)
    }

    /// The sources of the last complete run, and of all later ones.
    fn known_sources(&self) -> impl Iterator<Item = &Source> {
        let complete = self.earlier.iter().rfind(|backup| backup.source == Source::All && !backup.is_incomplete());
        let first = complete.and_then(|backup| backup.run()).unwrap_or(0);
        self.earlier.iter().filter(move |backup| backup.run() >= Some(first)).map(|backup| &backup.source)
    }

    async fn save(&mut self, source: &Source) {
        let saved = self.session.back_up_as(self.cluster, source, self.labels, self.meter).await;
        let outcome = saved.and_then(|backup| {
            let outcome = backup.check_complete();
            self.made.push(backup);
            outcome
        });
        self.failures.extend(outcome.err().map(|error| (source.clone(), error)));
    }
}
