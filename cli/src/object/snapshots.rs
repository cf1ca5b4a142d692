//! Snapshots of a pool and of its objects, with the words of Ceph's `rados`.

use client::{CloneRecord, Error, ErrorKind, ObjectForm, Pool, Result, SnapshotId, StripeLayout};
use serde_json::{Value, json};

use crate::{arguments::ObjectCommand, console::Console};

/// The pool as it was at a snapshot, for commands that only look.
pub(super) async fn at(pool: &Pool, snapshot: &str, command: &ObjectCommand) -> Result<Pool> {
    let looks = matches!(
        command,
        ObjectCommand::Get { .. }
            | ObjectCommand::Stat { .. }
            | ObjectCommand::Listxattr { .. }
            | ObjectCommand::Getxattr { .. }
            | ObjectCommand::Listomapkeys { .. }
            | ObjectCommand::Listomapvals { .. }
            | ObjectCommand::Getomapval { .. }
            | ObjectCommand::Getomapheader { .. }
            | ObjectCommand::Cp { .. }
            | ObjectCommand::Ls { .. }
            | ObjectCommand::Export { .. }
            | ObjectCommand::Mapext { .. }
    );
    if !looks {
        return Err(Error::invalid(
            "--snap applies only to commands that read: ls, get, stat, cp, export, mapext, and the xattr and \
                 omap reads",
        ));
    }
    Ok(pool.at(resolve(pool, snapshot).await?))
}

/// The snapshot of that name; or of that number, where no name is meant.
async fn resolve(pool: &Pool, snapshot: &str) -> Result<SnapshotId> {
    match pool.snapshots().find(snapshot).await {
        Ok(found) => Ok(found.id),
        Err(error) if error.kind == ErrorKind::NotFound => {
            let number = snapshot.parse().ok().map(SnapshotId);
            number.filter(|id| id.0 > 0 && *id < SnapshotId::HEAD).ok_or(error)
        }
        Err(error) => Err(error),
    }
}

pub(super) async fn carry_out(pool: &Pool, command: ObjectCommand, console: Console) -> Result<()> {
    match command {
        ObjectCommand::Mksnap { snapshot } => {
            let made = pool.snapshots().create(&snapshot).await?;
            console.remark(&format!("created pool {} snap {snapshot} with ID {}", pool.name(), made.id));
            Ok(())
        }
        ObjectCommand::Rmsnap { snapshot } => {
            pool.snapshots().remove(&snapshot).await?;
            console.remark(&format!("removed pool {} snap {snapshot}", pool.name()));
            Ok(())
        }
        ObjectCommand::Lssnap => {
            let snapshots = pool.snapshots().list().await?;
            console.show(
                || {
                    let lines = snapshots.iter().map(|snapshot| format!("{}\t{}\n", snapshot.id, snapshot.name));
                    lines.collect::<String>() + &format!("{} snaps\n", snapshots.len())
                },
                || snapshots.iter().map(|snapshot| json!({ "id": snapshot.id.0, "name": snapshot.name })).collect(),
            )
        }
        ObjectCommand::Rollback { name, snapshot } => rollback(pool, &name, &snapshot).await,
        ObjectCommand::Listsnaps { name } => {
            let clones = pool.object(&name).clones().await?;
            console.show(|| clones_text(&name, &clones), || clones_json(&name, &clones))
        }
        other => Err(Error::internal(format!("{other:?} is not a snapshot command"))),
    }
}

async fn rollback(pool: &Pool, name: &str, snapshot: &str) -> Result<()> {
    let id = resolve(pool, snapshot).await?;
    let striper = pool.striper(StripeLayout::default());
    match (form_at(&pool.at(id), name).await?, form_at(pool, name).await?) {
        (Some(ObjectForm::Striped), _) => striper.rollback(name, id).await,
        // The pieces that are there now would be named by nobody.
        (_, Some(ObjectForm::Striped | ObjectForm::Unfinished)) => {
            striper
                .remove(name)
                .await
                .or_else(|error| if error.kind == ErrorKind::NotFound { Ok(()) } else { Err(error) })?;
            pool.object(name).rollback(id).await
        }
        _ => pool.object(name).rollback(id).await,
    }
}

/// What the name stands for; `None` for nothing.
async fn form_at(pool: &Pool, name: &str) -> Result<Option<ObjectForm>> {
    match pool.object(name).xattrs().await {
        Ok(xattrs) => Ok(Some(ObjectForm::of(&xattrs))),
        Err(error) if error.kind == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

fn clones_text(name: &str, clones: &[CloneRecord]) -> String {
    let lines = clones.iter().map(|clone| {
        if clone.clone == SnapshotId::HEAD {
            return format!("head\t-\t{}\n", clone.size);
        }
        let snapshots: Vec<String> = clone.snapshots.iter().rev().map(SnapshotId::to_string).collect();
        let overlap = clone.overlap.iter().map(|extent| format!("{}~{}", extent.offset, extent.length));
        let overlap = overlap.collect::<Vec<_>>().join(",");
        format!("{}\t{}\t{}\t[{overlap}]\n", clone.clone, snapshots.join(","), clone.size)
    });
    format!("{name}:\ncloneid\tsnaps\tsize\toverlap\n{}", lines.collect::<String>())
}

fn clones_json(name: &str, clones: &[CloneRecord]) -> Value {
    let record = |clone: &CloneRecord| {
        if clone.clone == SnapshotId::HEAD {
            return json!({ "id": "head", "size": clone.size });
        }
        let overlap = clone.overlap.iter().map(|extent| json!({ "start": extent.offset, "length": extent.length }));
        json!({
            "id": clone.clone.0,
            "snapshots": clone.snapshots.iter().rev().map(|snapshot| snapshot.0).collect::<Vec<_>>(),
            "size": clone.size,
            "overlap": overlap.collect::<Vec<_>>(),
        })
    };
    json!({ "name": name, "clones": clones.iter().map(record).collect::<Vec<_>>() })
}
