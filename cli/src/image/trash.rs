//! `ika image trash …`

use std::time::Duration;

use block::TrashEntry;
use clap::Subcommand;
use client::{ClusterTime, Error, Result};
use serde_json::json;

use time::{
    Date, OffsetDateTime, PrimitiveDateTime,
    format_description::well_known::{Iso8601, Rfc3339},
};

use super::session::{Session, timestamp};
use crate::{
    Declare,
    Effect::Reads,
    figures::{Side::Left, listing},
    progress::Unit,
};

#[derive(Debug, Subcommand)]
pub(super) enum TrashCommand {
    /// Move an image to the trash, from where it can be restored
    #[command(visible_alias = "move")]
    Mv {
        /// The image
        image: String,
        /// Protect the image from removal until this time: a UTC date and time, or a duration such as 7d
        #[arg(long, value_name = "TIME", value_parser = parse_time)]
        expires_at: Option<When>,
    },
    /// List the images in the trash
    #[command(effect = Reads, visible_alias = "list")]
    Ls {
        /// Where to look [default: that of --pool and --namespace]
        #[arg(value_name = "POOL[/NAMESPACE]")]
        pool_spec: Option<String>,
        /// Show when each image was deleted and when it expires
        #[arg(long, short)]
        long: bool,
    },
    /// Restore an image from the trash
    Restore {
        /// The image, by the id that `trash ls` shows
        #[arg(value_name = "[POOL/[NAMESPACE/]]ID")]
        image_id: String,
        /// Give the image this name instead of its former one
        #[arg(long, value_name = "NAME")]
        image: Option<String>,
    },
    /// Remove an image in the trash, with its data
    #[command(visible_alias = "remove")]
    Rm {
        /// The image, by the id that `trash ls` shows
        #[arg(value_name = "[POOL/[NAMESPACE/]]ID")]
        image_id: String,
        /// Remove it even if it has not expired
        #[arg(long)]
        force: bool,
    },
    /// Remove all expired images in the trash
    Purge {
        /// Where to look [default: that of --pool and --namespace]
        #[arg(value_name = "POOL[/NAMESPACE]")]
        pool_spec: Option<String>,
        /// Remove the images that expire before this time instead of now: a duration such as 7d for that long ago, or
        /// a UTC date and time. A time in the future also removes images that are still protected
        #[arg(long, value_name = "TIME", value_parser = parse_time)]
        expired_before: Option<When>,
    },
}

/// A time on the command line. This host's clock plays no part in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum When {
    In(Duration),
    /// Milliseconds since 1970.
    At(u64),
}

impl When {
    fn milliseconds(self, now_ms: u64) -> u64 {
        match self {
            Self::In(delay) => now_ms.saturating_add(u64::try_from(delay.as_millis()).unwrap_or(u64::MAX)),
            Self::At(time) => time,
        }
    }

    /// Counts a duration backwards from `now_ms`.
    fn milliseconds_ago(self, now_ms: u64) -> u64 {
        match self {
            Self::In(_) => now_ms.saturating_sub(self.milliseconds(0)),
            Self::At(time) => time,
        }
    }
}

pub(super) async fn run(session: &Session, command: TrashCommand) -> Result<()> {
    let time = session.cluster.time().await?;
    let locate = async |text: &str| {
        let spec = session.image_spec(text)?;
        session.images(&spec).await.map(|images| (images, spec.image))
    };
    match command {
        TrashCommand::Mv { image, expires_at } => {
            let (images, name) = locate(&image).await?;
            let expires_ms = expires_at.map_or(0, |when| when.milliseconds(time.now_ms()));
            let delay = Duration::from_millis(expires_ms.saturating_sub(time.now_ms()));
            images.trash_move(&name, delay).await.map(drop)
        }
        TrashCommand::Ls { pool_spec, long } => {
            list(session, &session.pool(pool_spec.as_deref()).await?.trash_list().await?, long, time)
        }
        TrashCommand::Restore { image_id, image } => {
            let (images, id) = locate(&image_id).await?;
            images.trash_restore(&id, image.as_deref()).await
        }
        TrashCommand::Rm { image_id, force } => {
            let (images, id) = locate(&image_id).await?;
            images.trash_remove(&id, force, &session.object_progress()).await
        }
        TrashCommand::Purge { pool_spec, expired_before } => {
            let images = session.pool(pool_spec.as_deref()).await?;
            let expired_before = expired_before.map(|when| when.milliseconds_ago(time.earliest_ms()));
            let outcomes = images.trash_purge(expired_before, &session.progress(Unit::Things("images"))).await?;
            let failures: Vec<_> =
                outcomes.iter().filter_map(|(entry, it)| Some((entry, it.as_ref().err()?))).collect();
            for (entry, error) in &failures {
                session.console.remark(&format!("ika: kept image `{}` ({}): {error}", entry.name, entry.id));
            }
            failures.first().map_or(Ok(()), |(_, first)| {
                let message = format!("{} of {} expired images were not removed", failures.len(), outcomes.len());
                Err(Error { kind: first.kind, message })
            })
        }
    }
}

fn list(session: &Session, entries: &[TrashEntry], long: bool, time: ClusterTime) -> Result<()> {
    let status = |entry: &TrashEntry| {
        let state = if entry.protected_for_ms(time) > 0 { "protected until" } else { "expired at" };
        format!("{state} {}", timestamp(entry.expires_ms))
    };
    let plain = || match long {
        false => entries.iter().map(|entry| format!("{} {}\n", entry.id, entry.name)).collect(),
        true => listing(
            &[("ID", Left), ("NAME", Left), ("SOURCE", Left), ("DELETED_AT", Left), ("STATUS", Left)],
            (entries.iter())
                .map(|it| vec![it.id.clone(), it.name.clone(), "USER".into(), timestamp(it.deleted_ms), status(it)]),
        ),
    };
    let value = |entry: &TrashEntry| {
        let mut value = json!({ "id": entry.id, "name": entry.name });
        if long {
            (value["source"], value["deleted_at"]) = ("USER".into(), timestamp(entry.deleted_ms).into());
            value["status"] = status(entry).into();
        }
        value
    };
    session.console.show(plain, || entries.iter().map(value).collect())
}

/// Parses `now`, a duration, or an ISO 8601 date with an optional time.
fn parse_time(text: &str) -> Result<When, String> {
    let text = text.trim();
    let delay = if text == "now" { Ok(Duration::ZERO) } else { types::parse_duration(text) };
    if let Ok(delay) = delay {
        return Ok(When::In(delay));
    }
    let iso = text.replacen(' ', "T", 1);
    let time = OffsetDateTime::parse(&iso, &Rfc3339)
        .or_else(|_| PrimitiveDateTime::parse(&iso, &Iso8601::DEFAULT).map(PrimitiveDateTime::assume_utc))
        .or_else(|_| Date::parse(&iso, &Iso8601::DEFAULT).map(|date| date.midnight().assume_utc()));
    let milliseconds = time.ok().and_then(|time| u64::try_from(time.unix_timestamp_nanos() / 1_000_000).ok());
    milliseconds
        .map(When::At)
        .ok_or_else(|| "expected a time such as `2027-01-31 12:00:00`, or a duration such as 7d".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_parsed_in_utc_and_printed_like_rbd() {
        for text in ["2027-01-03 12:00:00", "2027-01-03T12:00", "2027-01-03T13:00:00+01:00"] {
            assert_eq!(
                parse_time(text).map(|when| timestamp(when.milliseconds(0))).as_deref(),
                Ok("Sun Jan  3 12:00:00 2027"),
                "{text}"
            );
        }
        assert_eq!(parse_time("1970-01-02"), Ok(When::At(86_400_000)));
        assert_eq!(parse_time("7d").unwrap().milliseconds(1), 7 * 86_400_000 + 1);
        assert!(parse_time("soon").is_err() && parse_time("1960-01-01").is_err());
    }

    #[test]
    fn the_duration_of_a_purge_lies_in_the_past() {
        let limit = |text| parse_time(text).unwrap().milliseconds_ago(10 * 86_400_000) / 86_400_000;
        assert_eq!(["7d", "now", "30d", "1970-01-21"].map(limit), [3, 10, 0, 20]);
    }
}
