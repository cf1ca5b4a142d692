//! The attributes of an object in memory: a list sorted by name. Most objects have one, and the smallest tree takes 640 bytes, more than
//! all else that the cache holds of them.

use bytes::Bytes;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Xattrs {
    sorted: Vec<(Vec<u8>, Bytes)>,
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
            // A list that grows by itself begins with room for four.
            Err(_) if self.sorted.is_empty() => self.sorted = vec![(name.to_vec(), value)],
            Err(at) => self.sorted.insert(at, (name.to_vec(), value)),
        }
    }

    pub fn remove(&mut self, name: &[u8]) {
        if let Ok(at) = self.find(name) {
            self.sorted.remove(at);
        }
    }

    /// Names with their values, ascending.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &(Vec<u8>, Bytes)> {
        self.sorted.iter()
    }
}
