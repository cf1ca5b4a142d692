//! Finds the two images of a migration by the name of either, and opens them under the source's lock.

use block::{Image, Images, OpenOptions};
use client::{Error, ErrorKind, Result, classes::rbd::ImageRef};

use super::{State, Status};

/// An image is `None` if it does not exist yet, is being removed, or has lost its pool.
pub(super) struct Pair {
    pub status: Status,
    pub source: Option<Image>,
    pub destination: Option<Image>,
}

pub(super) fn open_options() -> OpenOptions {
    OpenOptions { override_write_protection: true, ..OpenOptions::default() }
}

pub(super) fn if_found<T>(outcome: Result<T>) -> Result<Option<T>> {
    match outcome {
        Err(error) if error.kind == ErrorKind::NotFound => Ok(None),
        outcome => outcome.map(Some),
    }
}

async fn open(images: &Images, image: &ImageRef, options: &OpenOptions) -> Result<Option<Image>> {
    if_found(async { images.in_pool(image.pool, &image.namespace).await?.open_by_id(&image.id, options).await }.await)
}

async fn read(image: Option<Image>) -> Result<Option<Status>> {
    let Some(image) = image else { return Ok(None) };
    let status = Status::of(&image).await;
    image.close().await.and(status)
}

/// The migration of the listed image with this name, or else of a source in the trash.
pub(super) async fn find(images: &Images, name: &str) -> Result<Option<Status>> {
    let options = OpenOptions::read_only();
    let missing = match images.open(name, &options).await {
        Ok(image) => {
            let Some(own) = read(Some(image)).await? else { return Ok(None) };
            let current = read(open(images, &own.source.image, &options).await?).await?;
            let mut orphaned = own;
            orphaned.state = State::Committing;
            return Ok(current.or(Some(orphaned)));
        }
        Err(error) if error.kind == ErrorKind::NotFound => error,
        Err(error) => return Err(error),
    };
    for entry in images.trash_list().await? {
        if entry.name == name
            && let Some(status) = read(if_found(images.open_by_id(&entry.id, &options).await)?).await?
            && status.source.image.id == entry.id
        {
            return Ok(Some(status));
        }
    }
    Err(missing)
}

impl Pair {
    pub async fn open(images: &Images, name: &str) -> Result<Self> {
        let not_migrating = || Error::invalid(format!("image `{name}` is not being migrated"));
        let status = Box::pin(find(images, name)).await?.ok_or_else(not_migrating)?;
        let source = open(images, &status.source.image, &open_options()).await?;
        let mut pair = Self { status, source, destination: None };
        let lock = async {
            if let Some(source) = &pair.source {
                source
                    .lock_acquire()
                    .await
                    .map_err(|error| error.context("wait for the running step of the migration"))?;
                pair.status = Status::of(source).await?.ok_or_else(not_migrating)?;
            }
            pair.destination = open(images, &pair.status.destination.image, &open_options()).await?;
            Ok(())
        };
        match lock.await {
            Ok(()) => Ok(pair),
            Err(error) => pair.close().await.and(Err(error)),
        }
    }

    pub fn source(&self) -> Result<&Image> {
        self.source.as_ref().ok_or_else(|| Error::not_found("the migration's source or its pool has been removed"))
    }

    pub fn destination(&self) -> Result<&Image> {
        let missing = "the migration's destination or its pool has been removed; run `migration abort`";
        self.destination.as_ref().ok_or_else(|| Error::not_found(missing))
    }

    pub fn require(&self, states: &[State]) -> Result<()> {
        let state = self.status.state;
        if states.contains(&state) {
            return Ok(());
        }
        Err(Error::invalid(format!(
            "the migration is in state `{}`; run `migration {}`",
            state.name(),
            state.next_step()
        )))
    }

    pub async fn enter(&mut self, state: State) -> Result<()> {
        self.status.state = state;
        self.status.store(self.source()?).await
    }

    pub async fn close(&self) -> Result<()> {
        let mut outcome = Ok(());
        for image in self.destination.iter().chain(&self.source) {
            outcome = outcome.and(image.close().await);
        }
        outcome
    }
}
