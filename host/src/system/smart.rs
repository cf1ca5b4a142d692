//! Reads the SMART data of the disks that OSDs use, with `smartctl` of smartmontools 7 or later.
//!
//! The agent reads the devices of OSDs every ten minutes, and the disks below a directory once an hour. A disk is
//! `failing` if it fails its self-assessment. It gets a `warning` for a failed attribute, a pending sector, an
//! uncorrected error, many reallocated sectors, wear, or an NVMe temperature outside its limits.

use std::{path::Path, process::Stdio, time::Duration};

use anyhow::{Context, Result};
pub use client::records::hosts::{Smart, SmartState};
use serde_json::Value;

use super::tools::path_of;

/// A failing disk may never reply.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Reallocated sectors of a disk that raise no warning. A few are normal in a disk's life.
const REALLOCATED_MAX: u64 = 100;
/// The percentage of a flash disk's rated endurance that raises no warning. The rest leaves time to order another disk.
const WEAR_MAX: u64 = 94;

/// The bit of an NVMe drive's critical warning that says that it is too hot or too cold.
const NVME_TEMPERATURE: u64 = 1 << 1;

const PENDING: [&str; 3] = ["Current_Pending_Sector", "Pending_Sector_Count", "Total_Pending_Sectors"];
const UNCORRECTABLE: [&str; 3] = ["Offline_Uncorrectable", "Total_Offl_Uncorrectabl", "Uncorrectable_Sector_Ct"];
const REPORTED_ERRORS: [&str; 5] = [
    "Reported_Uncorrect",
    "Reported_UE_Counts",
    "Uncor_Read_Error_Ct",
    "Uncorrectable_ECC_Ct",
    "Uncorrectable_Error_Cnt",
];
const REALLOCATED: [&str; 4] =
    ["Reallocate_NAND_Blk_Cnt", "Reallocated_Block_Count", "Reallocated_Sector_Ct", "Retired_Block_Count"];
/// Attributes whose normalized value falls from 100 as the flash wears.
const LIFE_COUNTDOWNS: [&str; 5] = [
    "Media_Wearout_Indicator",
    "Perc_Rated_Life_Used",
    "Percent_Lifetime_Remain",
    "Percent_Lifetime_Used",
    "Wear_Leveling_Count",
];
/// Western Digital and SanDisk have one of those names at this id, where it rises.
const COUNTS_UP: u64 = 230;
/// Attributes that have the remaining percentage in the normalized or in the raw value, depending on the vendor.
const LIFE_LEFT: [&str; 5] =
    ["DriveLife_Remaining%", "Lifetime_Left", "Lifetime_Remaining%", "Remaining_Lifetime_Perc", "SSD_Life_Left"];

/// The rows of a report's table of ATA attributes.
fn attributes(report: &Value) -> impl Iterator<Item = &Value> {
    report["ata_smart_attributes"]["table"].as_array().into_iter().flatten()
}

/// Vendors give ids other meanings, so attributes are found by the names that smartctl's database gives them.
fn attributes_named<'a>(report: &'a Value, names: &'a [&str]) -> impl Iterator<Item = &'a Value> {
    attributes(report).filter(|row| names.iter().any(|name| row["name"] == *name))
}

/// Vendors pack further numbers into the raw value. smartctl prints the main one first.
fn raw_value(row: &Value) -> Option<u64> {
    row["raw"]["string"].as_str()?.split(|letter: char| !letter.is_ascii_digit()).next()?.parse().ok()
}

/// The largest of the counters with these names.
fn counter(report: &Value, names: &[&str]) -> Option<u64> {
    attributes_named(report, names).filter_map(raw_value).max()
}

/// The used part of the rated endurance, in percent. The standard indicators precede the vendors' attributes.
fn wear(report: &Value) -> Option<u64> {
    let pages = report["ata_device_statistics"]["pages"].as_array().into_iter().flatten();
    let mut statistics = pages.flat_map(|page| page["table"].as_array().into_iter().flatten());
    let statistic = statistics.find(|row| row["name"] == "Percentage Used Endurance Indicator");
    let countdowns = attributes_named(report, &LIFE_COUNTDOWNS)
        .filter(|row| row["id"] != COUNTS_UP)
        .filter_map(|row| row["value"].as_u64());
    let life_left = attributes_named(report, &LIFE_LEFT)
        .filter_map(|row| row["value"].as_u64().max(raw_value(row).filter(|percent| *percent <= 100)));
    (statistic.and_then(|row| row["value"].as_u64()))
        .or(report["nvme_smart_health_information_log"]["percentage_used"].as_u64())
        .or(report["scsi_percentage_used_endurance_indicator"].as_u64())
        .or(countdowns.chain(life_left).min().map(|left| 100_u64.saturating_sub(left)))
        .or(report["endurance_used"]["current_percent"].as_u64())
}

/// `None` if the report has no SMART data, as for a virtual disk or one in standby.
fn assess(report: &Value) -> Option<Smart> {
    let has_passed = report["smart_status"]["passed"].as_bool()?;
    let scsi_errors = ["read", "write", "verify"]
        .iter()
        .filter_map(|kind| report["scsi_error_counter_log"][kind]["total_uncorrected_errors"].as_u64())
        .reduce(u64::saturating_add);
    let pending = counter(report, &PENDING).or(report["scsi_pending_defects"]["count"].as_u64());
    let reallocated = counter(report, &REALLOCATED).or(report["scsi_grown_defect_list"].as_u64());
    let counters = [
        (pending, 0, " pending sectors"),
        (counter(report, &UNCORRECTABLE), 0, " uncorrectable sectors"),
        (counter(report, &REPORTED_ERRORS).or(scsi_errors), 0, " uncorrected errors"),
        (report["nvme_smart_health_information_log"]["media_errors"].as_u64(), 0, " media errors"),
        (reallocated, REALLOCATED_MAX, " reallocated sectors"),
        (wear(report), WEAR_MAX, "% of its endurance used"),
    ];
    let exceeded =
        |(count, max, unit): (Option<u64>, u64, &str)| Some(format!("{}{unit}", count.filter(|n| *n > max)?));
    let failed = attributes(report).find(|row| row["when_failed"] == "now").and_then(|row| row["name"].as_str());
    let cause = failed.map(|name| format!("{name:.32} has failed")).or_else(|| counters.into_iter().find_map(exceeded));
    // Any critical warning clears `passed`, but that of the temperature ends when the drive has cooled.
    let warnings = report["smart_status"]["nvme"]["value"].as_u64();
    Some(match (has_passed, cause) {
        (false, cause) if warnings == Some(NVME_TEMPERATURE) => {
            Smart::new(SmartState::Warning, cause.or(Some("its temperature is outside its limits".into())))
        }
        (true, None) => Smart::new(SmartState::Good, None),
        (true, cause) => Smart::new(SmartState::Warning, cause),
        (false, cause) => Smart::new(SmartState::Failing, cause.or(Some("its self-assessment failed".into()))),
    })
}

/// What smartctl says about a disk. Both are `None` if the disk has no SMART data, or if smartctl is not installed.
#[derive(Debug, Default)]
#[doc(hidden)]
#[non_exhaustive]
pub struct SmartReading {
    /// The state of the disk.
    pub verdict: Option<Smart>,
    /// Why the disk's data is out of reach.
    pub obstacle: Option<String>,
}

/// smartctl's message about missing rights, or about a RAID controller, whose disks need an option such as `-d megaraid,N`.
fn obstacle(report: &Value) -> Option<String> {
    let messages = report["smartctl"]["messages"].as_array().into_iter().flatten();
    let is_obstacle = |text: &&str| ["'-d ", "Permission denied", "not permitted"].iter().any(|it| text.contains(it));
    let message = messages.filter_map(|message| message["string"].as_str()).find(is_obstacle)?;
    Some(format!("{:.200}", message.replace(char::is_control, " ")))
}

/// Reads a disk without waking it.
pub(crate) async fn read(disk: &Path) -> Result<SmartReading> {
    let Ok(program) = path_of("smartctl") else { return Ok(SmartReading::default()) };
    let mut smartctl = tokio::process::Command::new(program);
    smartctl
        .args(["--json", "--nocheck=standby", "--health", "--attributes", "--log=error", "--log=devstat"])
        .arg(disk);
    // The exit status is a mask of findings, which the report also has.
    let output = tokio::time::timeout(TIMEOUT, smartctl.stdin(Stdio::null()).kill_on_drop(true).output()).await;
    let failed = || format!("run smartctl on {}", disk.display());
    let report = output.with_context(failed)?.with_context(failed)?.stdout;
    let report = serde_json::from_slice(&report).with_context(failed)?;
    let verdict = assess(&report);
    Ok(SmartReading { obstacle: obstacle(&report).filter(|_| verdict.is_none()), verdict })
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
    fn other_names_and_logs_count_too() {
        assert_eq!(verdict(true, ata("Pending_Sector_Count", "8", "")), "warning: 8 pending sectors");
        assert_eq!(verdict(true, ata("Reported_Uncorrect", "3", "")), "warning: 3 uncorrected errors");
        assert_eq!(verdict(true, json!({ "scsi_pending_defects": { "count": 2 } })), "warning: 2 pending sectors");
        let errors = |count: u64| json!({ "total_uncorrected_errors": count });
        let log = |read: u64| json!({ "scsi_error_counter_log": { "read": errors(read), "write": errors(0) } });
        assert_eq!([0, 4].map(|read| verdict(true, log(read))), ["good", "warning: 4 uncorrected errors"]);
    }

    #[test]
    fn the_wear_of_a_sata_disk_comes_from_its_statistics_or_else_its_attributes() {
        let disk = |name: &str, value: u64, raw: &str| {
            let mut report = ata(name, raw, "");
            report["ata_smart_attributes"]["table"][0]["value"] = value.into();
            report
        };
        assert_eq!(wear(&disk("Wear_Leveling_Count", 2, "2050")), Some(98));
        assert_eq!(wear(&disk("Percent_Lifetime_Remain", 3, "97")), Some(97));
        assert_eq!(wear(&disk("SSD_Life_Left", 3, "97")), Some(3));
        assert_eq!(wear(&disk("SSD_Life_Left", 4, "0")), Some(96));
        assert_eq!(wear(&disk("Power_On_Hours", 1, "90000")), None);
        assert_eq!(wear(&json!({ "endurance_used": { "current_percent": 98 } })), Some(98));

        let mut new_disk = disk("Media_Wearout_Indicator", 1, "0x0104");
        new_disk["ata_smart_attributes"]["table"][0]["id"] = 230.into();
        assert_eq!(wear(&new_disk), None);

        let mut report = disk("Wear_Leveling_Count", 100, "0");
        let row = json!({ "name": "Percentage Used Endurance Indicator", "value": 120 });
        report["ata_device_statistics"] = json!({ "pages": [{ "number": 1 }, { "table": [row] }] });
        assert_eq!(verdict(true, report), "warning: 120% of its endurance used");
    }

    #[test]
    fn a_disk_without_data_has_no_verdict() {
        let message = json!({ "string": "/dev/vda: Unable to detect device type", "severity": "error" });
        let report = json!({ "smartctl": { "messages": [message], "exit_status": 1 } });
        assert_eq!((assess(&report), obstacle(&report)), (None, None));
    }

    #[test]
    fn a_raid_controller_and_missing_rights_are_obstacles() {
        for text in ["/dev/sda failed: a controller, try adding '-d megaraid,N'", "/dev/sda failed: Permission denied"]
        {
            let report = json!({ "smartctl": { "messages": [{ "string": text }], "exit_status": 2 } });
            assert_eq!(obstacle(&report).as_deref(), Some(text));
        }
    }

    #[test]
    fn a_hot_nvme_drive_is_not_failing() {
        let verdict = |bits: u64| {
            assess(&json!({ "smart_status": { "passed": false, "nvme": { "value": bits } } })).unwrap().to_string()
        };
        assert_eq!(verdict(0b10), "warning: its temperature is outside its limits");
        assert_eq!([0b1, 0b110].map(verdict), ["failing: its self-assessment failed"; 2]);
    }
}
