//! The affected images, snapshots and clones, found from the object maps.

use std::{collections::BTreeMap, fmt, ops::Range};

use block::{DiffOptions, Image, Images, OpenOptions, ParentInfo};
use client::{ErrorKind, Object, Result};
use futures::{StreamExt, stream};
use serde::Serialize;
use types::{ObjectName, PoolId};

use super::{Damage, REQUESTS_AT_ONCE, Search};

#[derive(Debug, Serialize)]
pub(super) struct AffectedImage {
    /// `POOL/[NAMESPACE/]IMAGE`. The image `*` stands for the directory of images.
    image: String,
    snapshot: Option<String>,
    in_trash: bool,
    #[serde(flatten)]
    damage: Damage,
}

impl fmt::Display for AffectedImage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "image {}", self.image)?;
        if let Some(snapshot) = &self.snapshot {
            write!(f, "@{snapshot}")?;
        }
        write!(f, "{}: {}", if self.in_trash { " (in the trash)" } else { "" }, self.damage.describe())
    }
}

/// An image or snapshot, with the damage to its own objects.
struct Layer {
    id: String,
    own: AffectedImage,
    /// A clone's parent, and the ascending ranges that the clone no longer reads from it.
    parent: Option<(ParentInfo, Vec<Range<u64>>)>,
}

impl Layer {
    fn new(id: &str, image: &str, in_trash: bool, metadata: bool) -> Self {
        let damage = Damage { metadata, ranges: Vec::new() };
        Self {
            id: id.to_owned(),
            own: AffectedImage { image: image.to_owned(), snapshot: None, in_trash, damage },
            parent: None,
        }
    }

    /// The layer's own damage and what it inherits. `layers` is indexed by image id and snapshot.
    fn damage(&self, layers: &BTreeMap<(&str, Option<&str>), &Self>) -> Damage {
        let mut damage = Damage { ranges: self.own.damage.ranges.clone(), ..self.own.damage };
        let Some((parent, written)) = &self.parent else { return damage };
        let Some(layer) = layers.get(&(&parent.id, parent.spec.snapshot.as_deref())) else { return damage };
        let inherited = layer.damage(layers);
        damage.metadata |= inherited.metadata;
        let is_hidden = |range: &Range<u64>| {
            written.get(written.partition_point(|own| own.end < range.end)).is_some_and(|own| own.start <= range.start)
        };
        let visible = inherited.ranges.into_iter().map(|range| range.start..range.end.min(parent.overlap));
        damage.ranges.extend(visible.filter(|range| !range.is_empty() && !is_hidden(range)));
        damage.ranges.sort_by_key(|range| range.start);
        damage
    }
}

pub(super) async fn find(search: &Search) -> Vec<AffectedImage> {
    let map = &search.causes.map;
    let pools = map.pools.values().filter(|pool| block::may_have_images(map, pool.id));
    let layers = stream::iter(pools).map(|pool| in_pool(search, pool)).buffered(REQUESTS_AT_ONCE).concat().await;
    let by_id = layers.iter().map(|layer| ((layer.id.as_str(), layer.own.snapshot.as_deref()), layer)).collect();
    let damages: Vec<Damage> = layers.iter().map(|layer| layer.damage(&by_id)).collect();
    let affected = layers.into_iter().zip(damages).filter(|(_, damage)| damage.metadata || !damage.ranges.is_empty());
    affected.map(|(layer, damage)| AffectedImage { damage, ..layer.own }).collect()
}

async fn in_pool(search: &Search, pool: &map::Pool) -> Vec<Layer> {
    let open = async |namespace: &str| Images::new(&search.cluster, &pool.name, namespace).await;
    let namespaces = search
        .attempt(format!("the image namespaces of {}", pool.name), async { open("").await?.namespace_list().await })
        .await;
    let Some(handle) = search.attempt(format!("pool {}", pool.name), search.cluster.pool(&pool.name)).await else {
        return Vec::new();
    };
    let is_affected =
        async |object: Object| search.causes.contain(pool.id, object.name()) || search.is_missing(&object).await;
    let mut layers = Vec::new();
    for namespace in std::iter::once(String::new()).chain(namespaces.unwrap_or_default()) {
        let path = if namespace.is_empty() { pool.name.clone() } else { format!("{}/{namespace}", pool.name) };
        let objects = handle.namespace(&namespace);
        if pool.applications.contains_key("rbd") && is_affected(objects.object("rbd_directory")).await {
            layers.push(Layer::new("", &format!("{path}/*"), false, true));
        }
        let list = async {
            let images = open(&namespace).await?;
            let live = images.list().await?.into_iter().map(|entry| (entry.id, entry.name, false));
            let trashed = images.trash_list().await?.into_iter().map(|entry| (entry.id, entry.name, true));
            Ok((images, live.chain(trashed)))
        };
        let Some((images, entries)) = search.attempt(format!("the images of {path}"), list).await else { continue };
        let searches = entries.map(async |(id, name, in_trash)| {
            let [header, object_map] = images.metadata_objects(&id);
            let metadata = is_affected(header).await || is_affected(object_map).await;
            in_image(search, &images, pool.id, Layer::new(&id, &format!("{path}/{name}"), in_trash, metadata)).await
        });
        layers.extend(stream::iter(searches).buffered(REQUESTS_AT_ONCE).concat().await);
    }
    layers
}

async fn in_image(search: &Search, images: &Images, pool: PoolId, mut head: Layer) -> Vec<Layer> {
    let subject = format!("image {}", head.own.image);
    let Some(image) = search.attempt(&subject, images.open_by_id(&head.id, &OpenOptions::read_only())).await else {
        return vec![head];
    };
    let mut layers = Vec::new();
    if examine(search, &subject, &image, pool, &mut head).await.is_some() {
        for snapshot in search.attempt(&subject, image.all_snapshots()).await.unwrap_or_default() {
            let mut layer = Layer::new(&head.id, &head.own.image, head.own.in_trash, head.own.damage.metadata);
            let subject = format!("{subject}@{}", snapshot.info.name);
            if let Some(view) = search.attempt(&subject, image.at_snapshot_id(snapshot.info.id)).await {
                examine(search, &subject, &view, pool, &mut layer).await;
            }
            layer.own.snapshot = Some(snapshot.info.name);
            layers.push(layer);
        }
    }
    search.attempt(&subject, image.close()).await;
    layers.insert(0, head);
    layers
}

async fn examine(search: &Search, subject: &str, image: &Image, pool: PoolId, layer: &mut Layer) -> Option<()> {
    let (info, namespace) = (search.attempt(subject, image.info()).await?, &image.spec().namespace);
    let pool = info.data_pool.and_then(|name| search.causes.pool_id(&name)).unwrap_or(pool);
    if info.parent.is_none() && !search.causes.touch(pool, namespace) {
        return Some(());
    }
    let options = DiffOptions { from_snapshot: None, include_parent: false, whole_object: true };
    let extents = search.attempt(subject, image.diff(0..info.size, &options)).await?;
    let written: Vec<Range<u64>> = extents.iter().map(|extent| extent.offset..extent.offset + extent.length).collect();
    for index in written.iter().flat_map(|range| range.start / info.object_size..range.end.div_ceil(info.object_size)) {
        let name = ObjectName::new(format!("{}.{index:016x}", info.block_name_prefix));
        let name = ObjectName { namespace: namespace.as_str().into(), ..name };
        if search.causes.contain(pool, &name)
            || (search.causes.is_recreated(pool, &name)
                && search.attempt(subject, is_unreadable(image, index * info.object_size)).await.unwrap_or(true))
        {
            layer.own.damage.ranges.push(index * info.object_size..info.size.min((index + 1) * info.object_size));
        }
    }
    layer.parent = info.parent.map(|parent| (parent, written));
    Some(())
}

async fn is_unreadable(image: &Image, offset: u64) -> Result<bool> {
    match image.read(offset, 1).await {
        Err(error) if error.kind == ErrorKind::Damaged => Ok(true),
        outcome => outcome.map(|_| false),
    }
}
