//! What a server learns about the machine below it, from stand-ins for lxcfs and smartctl.

use std::{env, fs, os::unix::fs::PermissionsExt, process::Command};

use anyhow::{Result, ensure};
use tests_daemons::{Processes, program, temporary_folder};

use super::{MIB, Mount, Running, eventually, ika, in_own_network, run, stdout, with_server};

#[test]
fn a_server_sees_the_memory_of_its_container_and_the_disk_below_its_directory() -> Result<()> {
    if run("test -w /dev/loop-control && which mkfs.ext4").is_err() {
        tests_kit::skip("needs root, loop devices and e2fsprogs");
        return Ok(());
    }
    in_own_network(
        "host_resources::a_server_sees_the_memory_of_its_container_and_the_disk_below_its_directory",
        async {
            let directory = temporary_folder()?;
            let root = directory.path();
            let disk =
                "truncate -s 3G image && mkfs.ext4 -q image && mkdir disk && mount -o loop image disk && rm image";
            run(&format!("cd '{}' && echo 'MemTotal:  786432 kB' >meminfo && {disk}", root.display()))?;
            let (_mount, data) = (Mount(root.join("disk")), root.join("disk/ika"));
            let _processes = Processes { folder: data.clone() };
            let let_smartctl_say = |report: &str| {
                fs::write(root.join("smartctl"), format!("#!/bin/sh\ncat <<'END'\n{report}\nEND\n"))?;
                fs::set_permissions(root.join("smartctl"), fs::Permissions::from_mode(0o755))
            };
            let_smartctl_say(r#"{"smart_status": {"passed": false}}"#)?;
            let path = format!("{}:{}", root.display(), env::var("PATH")?);

            let mut container = Command::new("unshare");
            container.args(["--mount", "sh", "-c", r#"mount --bind "$0" /proc/meminfo && exec "$@""#]);
            container.arg(root.join("meminfo")).arg(program()?).env("PATH", &path);
            let running = Running::start(&mut with_server(container, &[&data])).await?;
            eventually("the agent has reported both", || {
                let (hosts, health) = (ika(&data, "host ls")?, ika(&data, "health detail")?);
                ensure!(hosts[0]["status"]["memory_bytes"] == 768 * MIB, "{hosts}");
                let detail = health["checks"]["DEVICE_HEALTH"]["detail"].to_string();
                ensure!(detail.contains("(osd.0): failing: its self-assessment failed (/dev/loop"), "{health}");
                Ok(())
            })
            .await?;

            let_smartctl_say(r#"{"smartctl": {"messages": [{"string": "try adding '-d megaraid,N'"}]}}"#)?;
            let list =
                Command::new(program()?).args(["disk", "ls", "--data"]).arg(&data).env("PATH", &path).output()?;
            let list = String::from_utf8(stdout(list)?)?;
            ensure!(list.contains("(no SMART data: try adding '-d megaraid,N')"), "{list}");
            running.stop()
        },
    )
}
