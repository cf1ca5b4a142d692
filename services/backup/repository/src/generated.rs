//! The metadata of backups whose data does not exist, for measurements at sizes that no test can store.

use futures::future::BoxFuture;
use platform::random_number;
use types::{Result, Seed, SeededRandom};

use crate::{
    BlobKind, Id, Lock, Manifest, Node, NodeKind, Timestamp, Tree, Writer,
    index::IndexFile,
    pack::{Blob, Pack},
    repository::INDEX,
};

/// Stores the index, the tree and the manifest of one file. Adds the ids and sizes of its packs to `packs`, which the
/// backend must then list. The future is boxed so that it is compiled with this crate's optimization.
pub fn add_backup<'a>(
    lock: &'a Lock,
    size: u64,
    chunk_bytes: u32,
    packs: &'a mut Vec<(Id, u64)>,
) -> BoxFuture<'a, Result<Id>> {
    Box::pin(async move {
        const PACK_BYTES: u32 = 16 << 20;
        let mut random = SeededRandom::new(Seed(random_number()?));
        let mut new_id = || {
            let mut id = Id([0; 32]);
            id.0.as_chunks_mut().0.fill_with(|| random.draw().to_le_bytes());
            id
        };
        let (mut index, mut file) = (IndexFile::default(), Node::new("generated", NodeKind::File, 0o600));
        while file.size < size {
            let blob = |offset| Blob {
                id: new_id(),
                kind: BlobKind::Data,
                offset,
                length: chunk_bytes,
                uncompressed_length: chunk_bytes,
            };
            let pack = Pack { blobs: (0..PACK_BYTES).step_by(chunk_bytes as usize).map(blob).collect(), id: new_id() };
            file.content.get_or_insert_default().extend(pack.blobs.iter().map(|blob| blob.id));
            file.size += u64::from(PACK_BYTES);
            packs.push((pack.id, pack.size()));
            index.packs.push(pack);
            if index.is_full() || file.size >= size {
                lock.repository().write_file(INDEX, &std::mem::take(&mut index)).await?;
            }
        }
        let (writer, (paths, hostname, tags, ika)) = (Writer::new(lock), Default::default());
        let tree = writer.save_tree(&Tree::new(vec![file])?).await?;
        writer.commit(&Manifest { time: Timestamp::default(), tree, paths, hostname, tags, ika }).await
    })
}
