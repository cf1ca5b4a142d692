//! Commands that describe images and change nothing.

use block::{DiffOptions, Image, ImageSpec, Images, OpenOptions, ParentInfo};
use clap::Subcommand;
use client::{ErrorCode, ErrorKind, Result};
use serde_json::{Value, json};

use super::session::{Session, timestamp};
use crate::{
    Declare,
    Effect::Reads,
    console::Console,
    figures::{
        Side::{Left, Right},
        bytes, listing,
    },
};

#[derive(Debug, Subcommand)]
pub(super) enum InspectCommand {
    /// List images
    #[command(effect = Reads, visible_alias = "list")]
    Ls {
        /// Where to look [default: that of --pool and --namespace]
        #[arg(value_name = "POOL[/NAMESPACE]")]
        pool_spec: Option<String>,
        /// Show sizes, parents, locks and snapshots
        #[arg(long, short)]
        long: bool,
    },
    /// Show the size, layout and parent of an image or snapshot
    #[command(effect = Reads)]
    Info {
        /// An image or a snapshot
        image: String,
    },
    /// Show the space that images and their snapshots use, in whole objects
    #[command(effect = Reads, visible_alias = "disk-usage")]
    Du {
        /// An image or a snapshot [default: all images of the pool]
        image: Option<String>,
        /// Count the written ranges instead of whole objects; slower
        #[arg(long)]
        exact: bool,
    },
    /// List the ranges that were written, or that changed since a snapshot
    #[command(effect = Reads)]
    Diff {
        /// An image or a snapshot
        image: String,
        /// Compare with this older snapshot
        #[arg(long, value_name = "NAME")]
        from_snap: Option<String>,
        /// Report whole objects; faster
        #[arg(long)]
        whole_object: bool,
    },
    /// List the clones of an image or snapshot
    #[command(effect = Reads)]
    Children {
        /// An image or a snapshot
        image: String,
        /// Include clones in the trash
        #[arg(long, short)]
        all: bool,
    },
    /// List the clients that have an image open, and show its migration
    #[command(effect = Reads)]
    Status {
        /// The image
        image: String,
    },
}

pub(super) async fn run(session: &Session, command: InspectCommand) -> Result<()> {
    let open = async |image: &str| session.open_read_only(&session.spec(image)?).await;
    match command {
        InspectCommand::Ls { pool_spec, long: true } => {
            list_long(session, &session.pool(pool_spec.as_deref()).await?).await
        }
        InspectCommand::Ls { pool_spec, long: false } => {
            let entries = session.pool(pool_spec.as_deref()).await?.list().await?;
            let names = || entries.iter().map(|entry| entry.name.as_str());
            session.console.show(|| names().collect::<Vec<_>>().join("\n"), || names().collect())
        }
        InspectCommand::Info { image } => info(session, &open(&image).await?).await,
        InspectCommand::Du { image, exact } => disk_usage(session, image.as_deref(), exact).await,
        InspectCommand::Diff { image, from_snap, whole_object } => {
            let options = DiffOptions { from_snapshot: from_snap, whole_object, ..DiffOptions::default() };
            let extents = open(&image).await?.diff(0..u64::MAX, &options).await?;
            let rows = extents.iter().map(|it| {
                vec![it.offset.to_string(), it.length.to_string(), if it.exists { "data" } else { "zero" }.to_owned()]
            });
            let values = (extents.iter())
                .map(|it| json!({ "offset": it.offset, "length": it.length, "exists": it.exists.to_string() }));
            session
                .console
                .show(|| listing(&[("Offset", Left), ("Length", Left), ("Type", Left)], rows), || values.collect())
        }
        InspectCommand::Children { image, all } => {
            let mut children = open(&image).await?.children().await?;
            children.retain(|child| all || !child.in_trash);
            let lines = children.iter().map(|child| match child.in_trash {
                true => format!("{} (trash {})\n", child.spec, child.id),
                false => format!("{}\n", child.spec),
            });
            let values = children.iter().map(|child| {
                let ImageSpec { pool, namespace, image, .. } = &child.spec;
                json!({ "pool": pool, "pool_namespace": namespace, "image": image, "id": child.id, "trash": child.in_trash })
            });
            session.console.show(|| lines.collect(), || values.collect())
        }
        InspectCommand::Status { image } => {
            let image = session.open_read_only(&session.image_spec(&image)?).await?;
            let watchers = image.watchers().await?;
            let lines: String =
                watchers.iter().map(|it| format!("\n\twatcher=client.{} cookie={}", it.client.0, it.cookie)).collect();
            let values: Value =
                watchers.iter().map(|it| json!({ "client": it.client.0, "cookie": it.cookie })).collect();
            let mut plain = format!("Watchers:{}", if lines.is_empty() { " none" } else { &lines });
            let mut value = json!({ "watchers": values });
            if let Some((text, migration)) = super::migration::of(session, &image).await? {
                (plain, value["migration"]) = (format!("{plain}\n{text}"), migration);
            }
            session.console.show(|| plain, || value)
        }
    }
}

/// Visits every image, one at a time. An image that is being created or removed is left out with a remark.
async fn for_each_image(
    console: Console,
    images: &Images,
    mut visit: impl AsyncFnMut(&Image) -> Result<()>,
) -> Result<()> {
    for entry in images.list().await? {
        match images.open(&entry.name, &OpenOptions::read_only()).await {
            Ok(image) => visit(&image).await.and(image.close().await)?,
            Err(error) if error.kind == ErrorKind::NotFound || error.code() == Some(ErrorCode::Busy) => {
                console.remark(&format!("ika: skipped image `{}`: {error}", entry.name));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

async fn list_long(session: &Session, images: &Images) -> Result<()> {
    let (mut rows, mut values) = (Vec::new(), Vec::new());
    let mut add = |name: String, mut value: Value, size: u64, parent: Option<ParentInfo>, marks: [&str; 2]| {
        let parent_name = parent.as_ref().map(|parent| parent.spec.to_string()).unwrap_or_default();
        rows.push(
            [name, bytes(size), parent_name, "2".to_owned()].into_iter().chain(marks.map(str::to_owned)).collect(),
        );
        (value["size"], value["format"]) = (size.into(), 2.into());
        if let Some(parent) = &parent {
            value["parent"] = parent_json(parent);
        }
        values.push(value);
    };
    for_each_image(session.console, images, async |image| {
        let (name, info, is_locked) = (&image.spec().image, image.info().await?, image.lock_owner().await?.is_some());
        let mut value = json!({ "image": name, "id": info.id });
        if is_locked {
            value["lock_type"] = "exclusive".into();
        }
        add(name.clone(), value, info.size, info.parent, ["", if is_locked { "excl" } else { "" }]);
        for snapshot in image.snapshots().await? {
            let parent = image.at_snapshot(&snapshot.name).await?.info().await?.parent;
            let value = json!({
                "image": name, "id": info.id, "snapshot": snapshot.name, "snapshot_id": snapshot.id,
                "protected": snapshot.protected.to_string(),
            });
            let marks = [if snapshot.protected { "yes" } else { "" }, ""];
            add(format!("{name}@{}", snapshot.name), value, snapshot.size, parent, marks);
        }
        Ok(())
    })
    .await?;
    let head = [("NAME", Left), ("SIZE", Right), ("PARENT", Left), ("FMT", Right), ("PROT", Left), ("LOCK", Left)];
    session.console.show(|| listing(&head, rows), || values.into())
}

fn parent_json(parent: &ParentInfo) -> Value {
    let ImageSpec { pool, namespace, image, snapshot } = &parent.spec;
    json!({
        "pool": pool, "pool_namespace": namespace, "image": image, "id": parent.id, "snapshot": snapshot,
        "trash": parent.in_trash, "overlap": parent.overlap,
    })
}

async fn info(session: &Session, image: &Image) -> Result<()> {
    let (spec, info) = (image.spec(), image.info().await?);
    let (created, modified) = (timestamp(info.created_ms), timestamp(info.modified_ms));
    let mut lines = vec![
        format!("rbd image '{}':", spec.image),
        format!("size {} in {} objects", bytes(info.size), info.objects),
        format!("order {} ({} objects)", info.order, bytes(info.object_size)),
        format!("snapshot_count: {}", info.snapshot_count),
        format!("id: {}", info.id),
        format!("block_name_prefix: {}", info.block_name_prefix),
        "format: 2".to_owned(),
        format!("features: {}", info.features.join(", ")),
        format!("create_timestamp: {created}"),
        format!("modify_timestamp: {modified}"),
    ];
    let mut value = json!({
        "name": spec.image, "id": info.id, "size": info.size, "objects": info.objects, "order": info.order,
        "object_size": info.object_size, "snapshot_count": info.snapshot_count,
        "block_name_prefix": info.block_name_prefix, "format": 2, "features": info.features,
        "flags": [], "create_timestamp": created, "modify_timestamp": modified,
    });
    // The text omits these, and they need the pool of the image's group.
    if session.console.format.is_json() {
        value["op_features"] = image.operation_features().await?.into();
    }
    if let Some(pool) = info.data_pool {
        lines.push(format!("data_pool: {pool}"));
        value["data_pool"] = pool.into();
    }
    if let Some(snapshot) = image.snapshots().await?.iter().find(|it| Some(&it.name) == spec.snapshot.as_ref()) {
        lines.push(format!("protected: {}", if snapshot.protected { "True" } else { "False" }));
        value["protected"] = snapshot.protected.to_string().into();
    }
    if let Some(parent) = &info.parent {
        lines.extend([format!("parent: {}", parent.spec), format!("overlap: {}", bytes(parent.overlap))]);
        value["parent"] = parent_json(parent);
    }
    session.console.show(|| lines.join("\n\t"), || value)
}

/// The space that an image or a snapshot uses beyond the snapshot before it.
struct Usage {
    image: String,
    id: String,
    snapshot: Option<(String, u64)>,
    provisioned: u64,
    used: u64,
}

async fn usage(image: &Image, exact: bool) -> Result<Vec<Usage>> {
    let mut base = None;
    let options = DiffOptions { from_snapshot: None, include_parent: false, whole_object: !exact };
    let snapshots = image.snapshots().await?.into_iter().map(|snapshot| Some((snapshot.name, snapshot.id)));
    let mut usages = Vec::new();
    for snapshot in snapshots.chain([None]) {
        let view = match &snapshot {
            Some((_, id)) => image.at_snapshot_id(*id).await?,
            None => image.clone(),
        };
        let extents = view.diff_since(0..u64::MAX, base, &options).await?;
        let used = extents.iter().filter(|extent| extent.exists).map(|extent| extent.length).sum();
        base = view.snapshot_id();
        let (name, id) = (image.spec().image.clone(), image.id().to_owned());
        usages.push(Usage { image: name, id, snapshot, provisioned: view.size(), used });
    }
    Ok(usages)
}

/// The name of each image, and the bytes of its objects with those of its snapshots.
pub(crate) async fn used_bytes(images: &Images, console: Console) -> Result<Vec<(String, u64)>> {
    let mut all = Vec::new();
    let add = async |image: &Image| {
        let used = usage(image, false).await?.iter().fold(0u64, |sum, usage| sum.saturating_add(usage.used));
        all.push((image.spec().image.clone(), used));
        Ok(())
    };
    for_each_image(console, images, add).await?;
    Ok(all)
}

async fn disk_usage(session: &Session, named: Option<&str>, exact: bool) -> Result<()> {
    let mut usages = Vec::new();
    if let Some(named) = named {
        let mut spec = session.spec(named)?;
        let snapshot = spec.snapshot.take();
        let image = session.open_read_only(&spec).await?;
        usages = usage(&image, exact).await?;
        if let Some(wanted) = snapshot {
            image.at_snapshot(&wanted).await?;
            usages.retain(|usage| usage.snapshot.as_ref().is_some_and(|(name, _)| *name == wanted));
        }
    } else {
        let add = async |image: &Image| usage(image, exact).await.map(|found| usages.extend(found));
        for_each_image(session.console, &session.pool(None).await?, add).await?;
    }
    let total_used = usages.iter().fold(0u64, |sum, usage| sum.saturating_add(usage.used));
    let live = usages.iter().filter(|usage| usage.snapshot.is_none() || usages.len() == 1);
    let total_provisioned = live.fold(0u64, |sum, usage| sum.saturating_add(usage.provisioned));
    let rows = usages.iter().map(|usage| {
        let snapshot = usage.snapshot.as_ref().map(|(name, _)| format!("@{name}")).unwrap_or_default();
        vec![format!("{}{snapshot}", usage.image), bytes(usage.provisioned), bytes(usage.used)]
    });
    let total = (usages.len() > 1).then(|| vec!["<TOTAL>".to_owned(), bytes(total_provisioned), bytes(total_used)]);
    let values = usages.iter().map(|usage| {
        let mut value =
            json!({ "name": usage.image, "id": usage.id, "provisioned_size": usage.provisioned, "used_size": usage.used });
        if let Some((name, id)) = &usage.snapshot {
            (value["snapshot"], value["snapshot_id"]) = (name.as_str().into(), (*id).into());
        }
        value
    });
    session.console.show(
        || listing(&[("NAME", Left), ("PROVISIONED", Right), ("USED", Right)], rows.chain(total)),
        || {
            let images: Value = values.collect();
            json!({ "images": images, "total_provisioned_size": total_provisioned, "total_used_size": total_used })
        },
    )
}
