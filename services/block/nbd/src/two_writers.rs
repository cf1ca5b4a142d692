//! For tests: an image that a server and another client have open.

use block::{CreateOptions, Image, Images, OpenOptions};

pub(crate) struct TwoWriters {
    pub served: Image,
    pub other: Image,
    _memory: testing::Cluster,
}

impl TwoWriters {
    /// The other client has written, and still holds the lock.
    pub async fn start(is_shared: bool) -> Self {
        let settings = testing::Settings { osds: 1, pg_num: 1, ..Default::default() };
        let memory = testing::Cluster::start(settings).await.unwrap();
        memory.create_pool("vms").await.unwrap();
        let connect = async || Images::new(&memory.connect().await.unwrap(), "vms", "").await.unwrap();
        let images = connect().await;
        images.create("disk", 1 << 20, &CreateOptions::default()).await.unwrap();
        let other = images.open("disk", &OpenOptions::default()).await.unwrap();
        if is_shared {
            other.update_features(&["exclusive-lock", "object-map"], false).await.unwrap();
        }
        other.write(0, "0".into()).await.unwrap();
        let served = connect().await.open("disk", &OpenOptions::default()).await.unwrap();
        Self { served, other, _memory: memory }
    }
}
