//! The arguments and results of the built-in object classes, for [`Object::call`](crate::Object::call).

pub use osd_classes::*;

/// The time, request ID and object version that a class method receives with its input.
pub use osd_classes::Circumstances as CallContext;

/// A deprecated name of [`CallContext`].
#[deprecated(note = "renamed to `CallContext`")]
pub type Circumstances = CallContext;
