//! The objects in which a file's data is stored.

use mds_state::{OBJECT_BYTES, format};

use crate::{FileSystem, InodeId, Result};

impl InodeId {
    /// Whether both inodes belong to the same volume.
    pub fn is_in_volume_of(self, other: Self) -> bool {
        self.prefix() == other.prefix()
    }
}

impl FileSystem {
    /// The objects that may hold data of a regular file, in ascending order: each one's offset in the file, and its name
    /// in the volume's namespace of the data pool.
    pub async fn data_objects(&self, id: InodeId) -> Result<impl Iterator<Item = (u64, String)> + use<>> {
        let inode = self.inode(id).await?;
        let extents = inode.holes.outside(0..inode.data_end).into_iter().flat_map(format::object_extents);
        let mut previous = None;
        let indexes = extents.map(|(index, _)| index).filter(move |index| previous.replace(*index) != Some(*index));
        Ok(indexes.map(move |index| (index * OBJECT_BYTES, format::object_name(id.number(), index))))
    }
}
