//! Lets a server start without the OSDs whose disks are too full to open them. The agent starts those when there is space.

use anyhow::Result;

use crate::{
    daemons::launch::{Failure, Launcher, Report},
    directory::{folder::Folder, plan::Daemon},
    system::space::is_disk_full,
};

fn lacks_space(folder: &Folder, failure: &Failure) -> bool {
    let osd = folder.osds().into_iter().find(|osd| Daemon::osd(*osd).name == failure.subject);
    osd.is_some_and(|osd| is_disk_full(&folder.osd_path(osd).join("db")))
}

/// [`Report::check`] of all other failures.
pub(super) fn check_others(folder: &Folder, report: &Report) -> Result<()> {
    let failed = report.failed.iter().filter(|failure| !lacks_space(folder, failure)).cloned().collect();
    Report { failed, ..Report::default() }.check()
}

/// Names the OSDs that wait for space.
pub(super) fn warn(folder: &Folder, launcher: &mut Launcher<'_>) {
    let failed = launcher.report.failed.clone();
    for failure in failed.iter().filter(|failure| lacks_space(folder, failure)) {
        launcher.say(&format!(
            "warning: the disk of {} is full; it starts when there is space ({failure})",
            failure.subject
        ));
    }
}
