//! A mount of a server's file system while that server is stopped.

use std::{fs, os::unix::fs::MetadataExt, path::Path};

use anyhow::{Result, ensure};
use tests_daemons::{Processes, program, temporary_folder};

use super::{Mount, Running, ika, in_own_network, run, server};

#[test]
fn a_stopped_server_hangs_neither_df_nor_the_parent_directory() -> Result<()> {
    if !Path::new("/dev/fuse").exists() {
        tests_kit::skip("needs /dev/fuse");
        return Ok(());
    }
    in_own_network("mounts::a_stopped_server_hangs_neither_df_nor_the_parent_directory", async {
        let directory = temporary_folder()?;
        let [data, files] = ["data", "files"].map(|name| directory.path().join(name));
        let _processes = Processes { folder: data.clone() };
        let shell = |line: &str| run(&format!("cd '{}' && {line}", directory.path().display()));
        let running = Running::start(&mut server(&[&data])?).await?;
        ika(&data, "fs volume create home")?;
        shell(&format!("mkdir files && '{}' mount --config data/ika.toml home files", program()?.display()))?;
        let _mount = Mount(files.clone());
        shell("mkdir files/directory && echo first >files/file && chmod 750 files && df --output=size files >size")?;
        let before = fs::metadata(&files)?;
        running.stop()?;

        shell("timeout -s KILL 60 df --output=size files | cmp - size")?;
        // Longer than any cached attributes stay valid.
        shell("for second in $(seq 25); do timeout -s KILL 60 ls -l --color=always >/dev/null || exit; sleep 1; done")?;
        let after = fs::metadata(&files)?;
        ensure!((after.ino(), after.mode(), after.mtime()) == (before.ino(), 0o40750, before.mtime()), "{after:?}");
        let late = files.join("late");
        let writer = std::thread::spawn(move || fs::write(late, "second"));
        shell("timeout -s KILL 2 ls files/directory; test $? = 137")?;
        ensure!(!writer.is_finished(), "a change waits for the server");

        let running = Running::start(&mut server(&[&data])?).await?;
        ensure!(writer.join().is_ok_and(|written| written.is_ok()), "the change has failed");
        shell("grep -q first files/file && grep -q second files/late && chmod 700 files")?;
        ensure!(fs::metadata(&files)?.mode() == 0o40700);
        shell("umount files")?;
        running.stop()
    })
}
