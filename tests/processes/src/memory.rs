//! The memory that a daemon uses.

use std::fs;

use anyhow::{Context, Result};

/// The memory of a process that the kernel cannot reclaim. It omits the pages of the program, which all daemons share.
pub fn anonymous_bytes(pid: u64) -> Result<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let kibibytes = status.split_whitespace().skip_while(|word| *word != "RssAnon:").nth(1).context("no RssAnon")?;
    Ok(kibibytes.parse::<u64>()? << 10)
}
