//! The attributes of an object in memory: a list sorted by name. Most objects have one, and the smallest tree takes 640 bytes, more than
//! all else that the cache holds of them.

use bytes::Bytes;
use types::XattrMap;

use super::few::Few;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Xattrs {
    sorted: Few<(Few<u8, 8>, Bytes)>,
}

impl Xattrs {
    fn find(&self, name: &[u8]) -> Result<usize, usize> {
        self.sorted.binary_search_by(|(other, _)| other[..].cmp(name))
    }

    pub fn contains(&self, name: &[u8]) -> bool {
        self.find(name).is_ok()
    }

    pub fn set(&mut self, name: &[u8], value: Bytes) {
        match self.find(name) {
            Ok(at) => self.sorted[at].1 = value,
            Err(at) => self.sorted.insert(at, (Few::from_slice(name), value)),
        }
    }

    pub fn remove(&mut self, name: &[u8]) {
        if let Ok(at) = self.find(name) {
            self.sorted.remove(at);
        }
    }

    /// As readers get them.
    pub fn to_map(&self) -> XattrMap {
        // `collect` would make a list first, to sort it.
        let mut map = XattrMap::new();
        map.extend(self.iter().map(|(name, value)| (name.to_vec(), value.clone())));
        map
    }

    /// Names with their values, ascending.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&[u8], &Bytes)> {
        self.sorted.iter().map(|(name, value)| (&name[..], value))
    }
}
