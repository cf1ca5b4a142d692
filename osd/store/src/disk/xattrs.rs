//! The attributes of a decoded header: a list sorted by name. Most objects have one short one, which takes no memory of its own.

use bytes::Bytes;
use types::XattrMap;

use super::few::Few;

/// Bytes of a value that lie in the list itself: what an OSD says of an object that has neither snapshots nor watchers.
const SHORT_BYTES_MAX: usize = 38;

#[derive(Debug, Clone, PartialEq, Eq)]
enum Value {
    Short { length: u8, bytes: [u8; SHORT_BYTES_MAX] },
    Long(Bytes),
}

impl Value {
    fn of(value: &[u8]) -> Self {
        let mut bytes = [0; SHORT_BYTES_MAX];
        match (u8::try_from(value.len()), bytes.get_mut(..value.len())) {
            (Ok(length), Some(room)) => {
                room.copy_from_slice(value);
                Self::Short { length, bytes }
            }
            _ => Self::Long(Bytes::copy_from_slice(value)),
        }
    }

    fn as_slice(&self) -> &[u8] {
        match self {
            Self::Short { length, bytes } => &bytes[..usize::from(*length)],
            Self::Long(bytes) => bytes,
        }
    }

    fn into_bytes(self) -> Bytes {
        match self {
            Self::Short { .. } => Bytes::copy_from_slice(self.as_slice()),
            Self::Long(bytes) => bytes,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Xattrs {
    sorted: Few<(Few<u8, 8>, Value)>,
}

impl Xattrs {
    fn find(&self, name: &[u8]) -> Result<usize, usize> {
        self.sorted.binary_search_by(|(other, _)| other[..].cmp(name))
    }

    pub fn contains(&self, name: &[u8]) -> bool {
        self.find(name).is_ok()
    }

    pub fn set(&mut self, name: &[u8], value: &[u8]) {
        let value = Value::of(value);
        match self.find(name) {
            Ok(at) => self.sorted[at].1 = value,
            Err(at) => self.sorted.insert(at, (Few::from(name), value)),
        }
    }

    pub fn remove(&mut self, name: &[u8]) {
        if let Ok(at) = self.find(name) {
            self.sorted.remove(at);
        }
    }

    /// As readers get them.
    pub fn into_map(self) -> XattrMap {
        // `collect` would make a list first, to sort it.
        let mut map = XattrMap::new();
        map.extend(self.sorted.into_iter().map(|(name, value)| (name.to_vec(), value.into_bytes())));
        map
    }

    /// Names with their values, ascending.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&[u8], &[u8])> {
        self.sorted.iter().map(|(name, value)| (&name[..], value.as_slice()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_of_any_length_come_back_as_they_were() {
        let mut xattrs = Xattrs::default();
        for length in [0, 1, SHORT_BYTES_MAX + 1, SHORT_BYTES_MAX, 256 + 3] {
            let value: Bytes = (1..=u8::MAX).cycle().take(length).collect();
            xattrs.set(b"name", &value);
            assert!(xattrs.iter().eq([(&b"name"[..], &value[..])]));
            assert_eq!(xattrs.clone().into_map(), XattrMap::from([(b"name".to_vec(), value)]));
        }
    }
}
