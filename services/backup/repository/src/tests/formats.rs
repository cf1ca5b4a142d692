//! The stored bytes.

use std::sync::Arc;

use bytes::Bytes;
use futures::TryStreamExt;
use types::ErrorKind;

use super::{PASSPHRASE, back_up, chunks, create, restore};
use crate::{
    BlobKind, Directory, Id, LockKind, Name, Node, NodeKind, Repository, Timestamp, Tree, Writer, Xattr,
    pack::{Blob, decode_header, encode_header},
};

#[test]
fn a_tree_has_fixed_bytes() {
    let mut link = Node::new(*b"a\"\\\n\xff\xc3\xa9", NodeKind::Symlink, 0o777);
    link.set_link_target(b"\xfe");
    let mut file = Node::new("file", NodeKind::File, 0o7640);
    (file.mtime, file.uid) = (Timestamp { seconds: -1, nanoseconds: 5 }, 7);
    file.extended_attributes = vec![Xattr::new(b"user.a", vec![0])];
    let tree = Tree::new(vec![file, link]).unwrap();
    let expected = concat!(
        r#"{"nodes":[{"name":"a\\\"\\\\\\u000a\\xffé","type":"symlink","mode":134218239,"mtime":"1970-01-01T00:00:00Z","#,
        r#""atime":"1970-01-01T00:00:00Z","ctime":"1970-01-01T00:00:00Z","uid":0,"gid":0,"linktarget":"�","#,
        r#""linktarget_raw":"/g==","content":null},{"name":"file","type":"file","mode":13631904,"#,
        r#""mtime":"1969-12-31T23:59:59.000000005Z","atime":"1970-01-01T00:00:00Z","ctime":"1970-01-01T00:00:00Z","#,
        r#""uid":7,"gid":0,"extended_attributes":[{"name":"user.a","value":"AA=="}],"content":[]}]}"#,
        "\n"
    );
    assert_eq!(String::from_utf8(tree.encode()).unwrap(), expected);
    assert_eq!(Tree::decode(expected.as_bytes()).unwrap(), tree);
    assert_eq!(tree.find(b"file").unwrap().permissions(), 0o7640);
    assert_eq!(Name::try_from(r"\t\v\U0001f600".to_owned()).unwrap().0, "\t\x0b😀".as_bytes());
}

#[test]
fn a_tree_cannot_name_anything_outside_its_directory() {
    for names in [&[""][..], &["."], &[".."], &["a/b"], &["a\0"], &["a", "a"]] {
        let nodes = names.iter().map(|name| Node::new(*name, NodeKind::File, 0)).collect();
        assert_eq!(Tree::new(nodes).unwrap_err().kind, ErrorKind::Damaged, "{names:?}");
    }
}

#[test]
fn a_pack_header_has_fixed_bytes() {
    let first = Blob { id: Id([1; 32]), kind: BlobKind::Data, offset: 0, length: 40, uncompressed_length: 0 };
    let blobs = [first, Blob { kind: BlobKind::Tree, offset: 40, uncompressed_length: 0x102, ..first }];
    let bytes = [&[0, 40, 0, 0, 0][..], &[1; 32], &[3, 40, 0, 0, 0, 2, 1, 0, 0], &[1; 32]].concat();
    assert_eq!((encode_header(&blobs), decode_header(&bytes).unwrap()), (bytes.clone(), blobs.to_vec()));
    assert!(decode_header(&bytes[..bytes.len() - 1]).is_err());
}

#[tokio::test]
async fn holes_are_not_fetched() {
    let (_, repository) = create().await;
    let lock = repository.lock(LockKind::Shared).await.unwrap();
    let (writer, hole) = (Writer::new(&lock), Bytes::from(vec![0; 64 << 10]));
    let mut node = Node::new("file", NodeKind::File, 0);
    node.content = Some(writer.save(BlobKind::Data, vec![hole.clone(), "data".into(), hole]).await.unwrap());
    node.size = (128 << 10) + 4;
    writer.flush().await.unwrap();
    let found: Vec<_> = repository.content(&node, true).await.unwrap().try_collect().await.unwrap();
    assert_eq!(found, [(64 << 10, "data".into())]);
    node.size += 1;
    assert_eq!(repository.read_all(&node).await.unwrap_err().kind, ErrorKind::Damaged);
}

#[tokio::test]
async fn a_directory_that_has_gone_is_not_created_again() {
    let scratch = tempfile::tempdir().unwrap();
    let root = scratch.path().join("disk/repository");
    let repository = Repository::create(Arc::new(Directory::new(&root)), PASSPHRASE).await.unwrap();
    let id = back_up(&repository, &chunks(0..20)).await.unwrap();
    assert_eq!(restore(&repository, id).await.unwrap(), chunks(0..20).concat());
    assert_eq!(std::fs::read_dir(root.join("tmp")).unwrap().count(), 0);
    std::fs::remove_dir_all(&root).unwrap();
    assert_eq!(back_up(&repository, &chunks(0..1)).await.unwrap_err().kind, ErrorKind::NotFound);
    assert!(!root.exists());
}
