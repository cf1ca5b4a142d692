//! Reads the SMART data of the disks that OSDs use, with `smartctl` of smartmontools 7 or later.

use std::{
    collections::BTreeMap,
    fmt, fs,
    os::unix::fs::FileTypeExt,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use types::OsdId;

use crate::{Folder, devices::canonical, volumes::path_of};

/// A failing disk may never reply.
const TIMEOUT: Duration = Duration::from_secs(30);
/// A few remapped sectors are normal in a disk's life.
const REALLOCATED_MAX: u64 = 100;
/// The part of a flash disk's rated endurance that leaves time to order another, in percent.
const WEAR_MAX: u64 = 94;

/// What a disk's SMART data says. Later states are worse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum SmartState {
    /// No sign of a problem.
    Good,
    /// The disk passes its own check, but has errors or is almost worn out.
    Warning,
    /// The disk predicts its own failure.
    Failing,
}

impl fmt::Display for SmartState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Good => "good",
            Self::Warning => "warning",
            Self::Failing => "failing",
        })
    }
}

/// The verdict on one disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Smart {
    /// How bad it is.
    pub state: SmartState,
    /// The most important finding, unless the disk is good.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
}

impl fmt::Display for Smart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.state)?;
        self.cause.iter().try_for_each(|cause| write!(f, ": {cause}"))
    }
}

/// `None` if the report has no SMART data, as for a virtual disk or one in standby.
fn assess(report: &Value) -> Option<Smart> {
    let has_passed = report["smart_status"]["passed"].as_bool()?;
    let nvme = &report["nvme_smart_health_information_log"];
    let attributes = || report["ata_smart_attributes"]["table"].as_array().into_iter().flatten();
    // Vendors give ids other meanings, and pack further numbers into the raw value. smartctl knows the names and formats.
    let attribute = |name: &str| {
        let raw = attributes().find(|row| row["name"] == name)?["raw"]["string"].as_str()?;
        raw.split(|letter: char| !letter.is_ascii_digit()).next()?.parse::<u64>().ok()
    };
    let wear = nvme["percentage_used"].as_u64().or(report["scsi_percentage_used_endurance_indicator"].as_u64());
    let reallocated = attribute("Reallocated_Sector_Ct").or(report["scsi_grown_defect_list"].as_u64());
    let counters = [
        (attribute("Current_Pending_Sector"), 0, " pending sectors"),
        (attribute("Offline_Uncorrectable"), 0, " uncorrectable sectors"),
        (nvme["media_errors"].as_u64(), 0, " media errors"),
        (reallocated, REALLOCATED_MAX, " reallocated sectors"),
        (wear, WEAR_MAX, "% of its endurance used"),
    ];
    let exceeded =
        |(count, max, unit): (Option<u64>, u64, &str)| Some(format!("{}{unit}", count.filter(|n| *n > max)?));
    let failed = attributes().find(|row| row["when_failed"] == "now").and_then(|row| row["name"].as_str());
    let cause = failed.map(|name| format!("{name:.32} has failed")).or_else(|| counters.into_iter().find_map(exceeded));
    Some(match (has_passed, cause) {
        (true, None) => Smart { state: SmartState::Good, cause: None },
        (true, cause) => Smart { state: SmartState::Warning, cause },
        (false, cause) => {
            Smart { state: SmartState::Failing, cause: cause.or(Some("its self-assessment failed".into())) }
        }
    })
}

/// Reads a disk without waking it. `None` if it has no SMART data, or if smartctl is not installed.
pub(crate) async fn read(disk: &Path) -> Result<Option<Smart>> {
    let Ok(program) = path_of("smartctl") else { return Ok(None) };
    let mut smartctl = tokio::process::Command::new(program);
    smartctl.args(["--json", "--nocheck=standby", "--health", "--attributes"]).arg(disk);
    // The exit status is a mask of findings, which the report also has.
    let output = tokio::time::timeout(TIMEOUT, smartctl.stdin(Stdio::null()).kill_on_drop(true).output()).await;
    let failed = || format!("run smartctl on {}", disk.display());
    let report = output.with_context(failed)?.with_context(failed)?.stdout;
    Ok(assess(&serde_json::from_slice(&report).with_context(failed)?))
}

/// The block devices of an OSD: that of its data, and its DB device.
pub(crate) fn disks_of(folder: &Folder, osd: OsdId) -> Vec<PathBuf> {
    let (medium, db_device) = (folder.medium(osd), folder.volumes(osd).and_then(|(_, all)| all.db_device.as_deref()));
    let is_disk = |path: &PathBuf| fs::metadata(path).is_ok_and(|file| file.file_type().is_block_device());
    medium.device().into_iter().chain(db_device).map(canonical).filter(is_disk).collect()
}

/// Reads the disks of a cluster directory now. Returns the worst verdict for each OSD that has one.
pub async fn read_smart_data(path: &Path) -> Result<BTreeMap<OsdId, Smart>> {
    let (folder, mut worst) = (Folder::snapshot(path)?, BTreeMap::new());
    for osd in folder.osds() {
        let mut verdicts = Vec::new();
        for disk in disks_of(&folder, osd) {
            let unreadable = |error| Some(Smart { state: SmartState::Warning, cause: Some(format!("{error:#}")) });
            verdicts.extend(read(&disk).await.unwrap_or_else(unreadable));
        }
        worst.extend(verdicts.into_iter().max_by_key(|smart| smart.state).map(|smart| (osd, smart)));
    }
    Ok(worst)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn verdict(has_passed: bool, mut report: Value) -> String {
        report["smart_status"] = json!({ "passed": has_passed });
        assess(&report).unwrap().to_string()
    }

    fn ata(name: &str, raw: &str, when_failed: &str) -> Value {
        let row =
            json!({ "id": 5, "name": name, "when_failed": when_failed, "raw": { "value": 65541, "string": raw } });
        json!({ "ata_smart_attributes": { "revision": 16, "table": [row] } })
    }

    #[test]
    fn ata_attributes_count_by_name() {
        assert_eq!(verdict(true, ata("Reallocated_Sector_Ct", "100 (0 1)", "")), "good");
        assert_eq!(verdict(true, ata("Reallocated_Sector_Ct", "101", "")), "warning: 101 reallocated sectors");
        assert_eq!(verdict(true, ata("Current_Pending_Sector", "8", "")), "warning: 8 pending sectors");
        assert_eq!(verdict(true, ata("Airflow_Temperature_Cel", "31 (Min/Max 20/56)", "past")), "good");
        assert_eq!(verdict(false, ata("Spin_Retry_Count", "9", "now")), "failing: Spin_Retry_Count has failed");
    }

    #[test]
    fn nvme_and_scsi_disks_have_their_own_counters() {
        let nvme = |used: u64, errors: u64| json!({ "nvme_smart_health_information_log": { "percentage_used": used, "media_errors": errors } });
        assert_eq!(verdict(true, nvme(94, 0)), "good");
        assert_eq!(verdict(true, nvme(95, 0)), "warning: 95% of its endurance used");
        assert_eq!(verdict(true, nvme(3, 2)), "warning: 2 media errors");
        assert_eq!(verdict(false, nvme(3, 0)), "failing: its self-assessment failed");
        assert_eq!(verdict(true, json!({ "scsi_grown_defect_list": 350 })), "warning: 350 reallocated sectors");
    }

    #[test]
    fn a_disk_without_data_has_no_verdict() {
        let message = json!({ "string": "/dev/vda: Unable to detect device type", "severity": "error" });
        assert_eq!(assess(&json!({ "smartctl": { "messages": [message], "exit_status": 1 } })), None);
    }
}
