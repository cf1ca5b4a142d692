//! Depends on every third-party package of the workspace and contains no code.
//!
//! Cargo unifies features over the selected packages only, so `-p A` and `-p B` compile many dependencies twice. `./dev`
//! also selects this package, which gives every command the features of the whole workspace.
