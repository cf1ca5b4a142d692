//! Commands without a configuration.

use std::process::Command;

use anyhow::{Result, ensure};
use tests_daemons::{Processes, program, temporary_folder};

use super::{Running, in_own_network, server};

#[test]
fn harmless_commands_find_the_one_running_server() -> Result<()> {
    in_own_network("discovery::harmless_commands_find_the_one_running_server", async {
        let directory = temporary_folder()?;
        let [first, second, records] = ["first", "second", "records"].map(|name| directory.path().join(name));
        let _processes = [&first, &second].map(|data| Processes { folder: data.clone() });
        let expect = |line: &str, code: i32, text: &str| {
            let mut command = Command::new(program()?);
            command.args(line.split(' ')).env_remove("IKA_CONFIG").env("IKA_DISCOVERY", &records);
            let output = command.current_dir(directory.path()).output()?;
            let said = String::from_utf8_lossy(&output.stderr);
            ensure!(output.status.code() == Some(code) && said.contains(text), "{line}: {output:?}");
            Ok(())
        };
        // The usual places come first, and may hold a real cluster.
        expect("fsid", 3, "no cluster configuration")?;
        let running = Running::start(server(&[&first])?.env("IKA_DISCOVERY", &records)).await?;
        for line in ["status", "host ls", "job ls", "s3 env --user operator", "osd pool create kept 1"] {
            expect(line, 0, &format!("using the server in {}", first.display()))?;
        }
        expect("s3 env", 0, "created the S3 user demo")?;
        let option = format!("--config {}/ika.toml", first.display());
        expect("osd pool rm kept kept --yes-i-really-really-mean-it", 3, &option)?;

        let ports = ["--mon-port", "13300", "--s3-port", "17480", "--dashboard-port", "18080"];
        let other = Running::start(server(&[&second])?.args(ports).env("IKA_DISCOVERY", &records)).await?;
        expect("status", 3, &format!("{option} or --config {}/ika.toml", second.display()))?;
        std::fs::copy(second.join("ika.toml"), first.join("peer.toml"))?;
        expect(&format!("down --config {}/peer.toml", first.display()), 1, "directory of another cluster")?;
        drop(other);
        expect("osd pool get kept size", 0, "using the server in")?;
        expect("disk ls", 0, "using the server in")?;
        expect("down", 1, &option)?;
        let configured = |line: &str| -> Result<_> {
            let mut command = Command::new(program()?);
            Ok(command
                .args(line.split(' '))
                .env("IKA_CONFIG", first.join("ika.toml"))
                .current_dir(directory.path())
                .output()?)
        };
        for line in ["disk ls", "--id admin host options ls", "down --only mgr.none --format json"] {
            let output = configured(line)?;
            let said = String::from_utf8_lossy(&output.stderr);
            ensure!(output.status.success() || said.contains("first has no daemon `mgr.none`"), "{line}: {output:?}");
        }
        let map = configured("osd getcrushmap -o -")?.stdout;
        ensure!(
            !map.is_empty() && map == configured("osd getcrushmap")?.stdout && !directory.path().join("-").exists()
        );
        ensure!(configured("osd getmap -o map")?.status.success());
        ensure!(configured("osdmaptool map --export-crush -")?.stdout == map);
        running.stop()?;
        expect(&format!("{option} status"), 7, "is stopped; start it with `ika server`")?;
        expect("fsid", 3, "no cluster configuration")
    })
}
