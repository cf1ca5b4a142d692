//! What all sets of flags have in common.

/// Gives a newtype over an unsigned number, whose bits are flags, `contains`, `with` and `without`.
///
/// Bits without a name are kept, since they may be a newer version's.
#[macro_export]
macro_rules! flag_operations {
    ($flags:ty) => {
        impl $flags {
            /// Whether all bits of `other` are set here.
            pub fn contains(self, other: Self) -> bool {
                self.0 & other.0 == other.0
            }

            /// With the bits of `other` set too.
            #[must_use]
            pub fn with(self, other: Self) -> Self {
                Self(self.0 | other.0)
            }

            /// With the bits of `other` cleared.
            #[must_use]
            pub fn without(self, other: Self) -> Self {
                Self(self.0 & !other.0)
            }
        }
    };
}
