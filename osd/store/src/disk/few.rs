//! Lists that take no memory of their own while they are as short as those of a small object. This saves several
//! allocations for each small write.

/// A list whose first `N` elements lie in itself; a longer one is a `Vec`.
pub(crate) type Few<T, const N: usize = 1> = smallvec::SmallVec<T, N>;
