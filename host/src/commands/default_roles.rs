//! The roles that a server takes on demand, for as long as its operator has not chosen any.

use std::path::Path;

use anyhow::Result;

use crate::{
    agent::roles::add_role,
    directory::{
        folder::{DEFAULT_ROLES, Folder, block_until_unlocked},
        mode::HostRole,
    },
};

/// Whether a directory is that of a server whose roles the operator has not chosen.
pub fn has_default_roles(data: &Path) -> bool {
    data.join(DEFAULT_ROLES).exists()
}

/// Gives a server with the default roles another role, which its agent then starts. Returns false, and changes nothing,
/// if the operator has chosen the roles.
pub fn add_default_role(data: &Path, role: HostRole) -> Result<bool> {
    let mut folder = block_until_unlocked(data, || Folder::open(data))?;
    if has_default_roles(data) { add_role(&mut folder, role).map(|()| true) } else { Ok(false) }
}
