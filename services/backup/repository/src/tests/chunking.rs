//! Content-defined chunks, beside the fixed blocks of earlier backups.

use std::sync::Arc;

use backup_cipher::Cipher;
use bytes::Bytes;

use super::{back_up, chunks, create};
use crate::{Chunker, Id, Node, Repository};

const MIB: usize = 1 << 20;

async fn cut(repository: &Arc<Repository>, old: Option<&Node>, data: &[u8], piece: usize) -> Vec<Bytes> {
    let (mut chunker, mut all) = (Chunker::following(repository, old).unwrap(), Vec::new());
    for piece in data.chunks(piece).chain([&[][..]]) {
        let chunks;
        (chunker, chunks) = chunker.push(Bytes::copy_from_slice(piece), piece.is_empty()).await.unwrap();
        all.extend(chunks);
    }
    assert!(all.concat() == data);
    all
}

#[tokio::test]
async fn the_cuts_are_fixed_and_an_insertion_changes_one_chunk() {
    let (_, mut repository) = create().await;
    Arc::get_mut(&mut repository).unwrap().cipher = Cipher::new(&[7; 64]);
    let data = chunks(0..700).concat();
    let first = cut(&repository, None, &data, 4 * MIB).await;
    assert!(cut(&repository, None, &data, 99_999).await == first);
    assert!(cut(&repository, None, &[b"a new row", &data[..]].concat(), MIB).await[1..] == first[1..]);
    assert_eq!(
        first.iter().map(Bytes::len).collect::<Vec<_>>(),
        [1_170_149, 794_840, 1_324_994, 1_217_773, 1_083_905, 142_739]
    );
}

#[tokio::test]
async fn the_blocks_of_an_earlier_backup_stay_whole_after_a_rename_a_change_or_their_loss() {
    let (_, repository) = create().await;
    let mut data = chunks(0..600).concat();
    let blocks: Vec<Bytes> = data.chunks(MIB).map(Bytes::copy_from_slice).collect();
    let mut old = Node::default();
    old.content.replace(blocks.iter().map(|block| Id::of(block)).collect());
    assert!(cut(&repository, Some(&old), &data, 99_999).await == blocks);
    back_up(&repository, &blocks).await.unwrap();
    assert!(cut(&repository, None, &data, 99_999).await == blocks);
    data[5] ^= 1;
    assert!(cut(&repository, Some(&old), &data, 99_999).await.ends_with(&blocks[1..]));
}
