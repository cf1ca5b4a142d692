//! nfs-ganesha and Samba on our libcephfs.
//!
//! Ganesha and rpcbind listen on every address, so each test runs again in a network namespace that has only loopback.

use std::{
    env, fs,
    net::TcpStream,
    os::unix::net::UnixStream,
    process::{Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tests_compat::{Guest, Tools, Unpacked, run};

use super::fixture::{Process, Site, can_mount, python, start_cluster, wait_until};
use crate::libraries::{Libraries, directory, source};

const INSIDE_VARIABLE: &str = "IKA_TEST_IN_NAMESPACE";
/// Ganesha needs a second address on loopback. The packages in `$0` appear as if they were installed, and so does the
/// user that rpcbind's package would create.
const PREPARE: &str = r#"
    ip link set lo up
    ip address add 127.0.0.2/8 dev lo
    mount -t tmpfs run /run
    mkdir /run/rpcbind
    mount -t overlay -o "lowerdir=/usr:$0/usr" packages /usr
    mount -t overlay -o "lowerdir=/etc:$0/etc" packages /etc
    (cat /etc/passwd; echo '_rpc:x:65533:65534::/run/rpcbind:/usr/sbin/nologin') >/run/passwd
    mount --bind /run/passwd /etc/passwd
    exec "$@"
"#;

/// Returns true inside the namespace. Outside, runs the calling test inside and returns false.
fn enter_namespace(packages: fn(&Tools) -> Option<Unpacked>) -> Result<bool> {
    if env::var_os(INSIDE_VARIABLE).is_some() {
        return Ok(true);
    }
    if !can_mount() {
        return Ok(false);
    }
    if !Command::new("unshare").args(["--net", "--mount", "true"]).status().is_ok_and(|status| status.success()) {
        tests_kit::skip("network namespaces are unavailable");
        return Ok(false);
    }
    let Some(packages) = packages(&Tools::new()?) else { return Ok(false) };
    let thread = std::thread::current();
    let test = thread.name().context("a test's thread has its name")?;
    let mut command = Command::new("unshare");
    command.args(["--net", "--mount", "sh", "-ec", PREPARE]).arg(packages.path("")).arg(env::current_exe()?);
    let output = run(command.args(["--exact", test, "--include-ignored", "--nocapture"]).env(INSIDE_VARIABLE, "1"))?;
    ensure!(String::from_utf8_lossy(&output.stdout).contains(" 1 passed"), "{test} did not run: {output:?}");
    Ok(false)
}

async fn start_rpcbind() -> Result<Process> {
    let mut rpcbind = Process(Command::new("rpcbind").arg("-f").spawn()?);
    let listens = || {
        ensure!(rpcbind.0.try_wait()?.is_none(), "rpcbind has exited");
        Ok(UnixStream::connect("/run/rpcbind.sock").is_ok())
    };
    wait_until("rpcbind listens", listens).await?;
    Ok(rpcbind)
}

fn start_nfs(site: Site<'_>) -> Result<Process> {
    Process::serving(site.command("nfs run main --lib-dir").arg(directory()?))
}

#[tokio::test]
async fn libnfs_reads_and_writes_exports() -> Result<()> {
    if !enter_namespace(Unpacked::nfs)? {
        return Ok(());
    }
    let cluster = start_cluster().await?;
    let (site, _mds) = Site::new(&cluster)?;
    let missing = site.command("nfs run main").env("PATH", "/nonexistent").output()?;
    ensure!(String::from_utf8_lossy(&missing.stderr).contains("install the packages nfs-ganesha"), "{missing:?}");
    site.ika("fs subvolume create home shared --mode 1777")?;
    site.ika("nfs export create cephfs main /all home --squash no_root_squash")?;
    site.ika("nfs export create cephfs main /shared home /volumes/shared")?;
    site.ika("nfs export create cephfs main /elsewhere home --client_addr 192.0.2.0/24 --squash no_root_squash")?;
    let _rpcbind = start_rpcbind().await?;
    let (mut server, mount) = (start_nfs(site)?, site.mount("home", "mnt")?);
    site.shell(
        r#"
        head -c 5000000 /dev/urandom >mnt/large
        for version in 3 4; do
            nfs-cat "nfs://127.0.0.1/all/large?version=$version" | cmp - mnt/large
            # libnfs 4.0 fails on large writes over NFS 4. The test with the kernel's client covers those.
            head -c $((version == 3 ? 5000000 : 3000)) /dev/urandom >data
            nfs-cp data "nfs://127.0.0.1/all/written$version?version=$version"
            cmp data mnt/written$version
            echo "changed $version" >mnt/written$version
            test "$(nfs-cat "nfs://127.0.0.1/all/written$version?version=$version")" = "changed $version"
            nfs-ls "nfs://127.0.0.1/all?version=$version" | grep written3
            nfs-cp data "nfs://127.0.0.1/shared/squashed$version?version=$version"
            test "$(stat -c %u mnt/volumes/shared/squashed$version)" != 0
            test -z "$(nfs-cat "nfs://127.0.0.1/elsewhere/written3?version=$version")"
        done
        "#,
    )?;

    // NFS 3 has no close, so the server must close a file by itself before the file's space can return.
    let objects = || Ok::<_, anyhow::Error>(site.ika("object -p cephfs.home.data ls --all")?.lines().count());
    let before = objects()?;
    site.shell("nfs-cat nfs://127.0.0.1/all/large?version=3 >/dev/null; rm mnt/large")?;
    wait_until("the space of a removed file returns", || Ok(objects()? + 2 <= before)).await?;

    let reads = |export: &str| Ok(site.shell(&format!("nfs-cat nfs://127.0.0.1/{export}/written3")).is_ok());
    site.ika("nfs export create cephfs main /later home --readonly --squash no_root_squash")?;
    wait_until("a new export is served", || reads("later")).await?;
    ensure!(site.shell("nfs-cp data nfs://127.0.0.1/later/refused").is_err(), "the export is read-only");
    site.ika("nfs export rm main /later")?;
    wait_until("a removed export is closed", || reads("later").map(|reads| !reads)).await?;

    let ganesha = || Ok::<_, anyhow::Error>(fs::read_to_string(format!("/proc/{0}/task/{0}/children", server.0.id()))?);
    let first = ganesha()?;
    kill(Pid::from_raw(first.trim().parse()?), Signal::SIGTERM)?;
    wait_until("Ganesha is restarted", || Ok(ganesha()? != first && reads("all")?)).await?;

    // A second server with the same host name ends no session of the first.
    let sessions = || {
        let listed = site.json("fs client ls home")?;
        Ok::<Vec<_>, anyhow::Error>(listed.as_array().context("a list")?.iter().map(|row| row["id"].as_u64()).collect())
    };
    let before = sessions()?;
    let mut twin =
        Process::serving(site.command("nfs run main --no-v3 --port 2050 --data twin --lib-dir").arg(directory()?))?;
    let after = sessions()?;
    ensure!(
        before.iter().all(|id| id.is_some() && after.contains(id)) && after.len() > before.len(),
        "{before:?} {after:?}"
    );
    twin.stop()?;

    server.stop()?;
    mount.unmount()?;
    site.finish()
}

#[test]
fn a_new_server_shares_a_volume_with_two_commands() -> Result<()> {
    if enter_namespace(Unpacked::nfs)? {
        run(python("nfs_share.py").env("IKA", tests_daemons::program()?))?;
    }
    Ok(())
}

#[tokio::test]
#[ignore = "boots an emulated machine"]
async fn the_kernel_mounts_an_export_and_survives_a_restart() -> Result<()> {
    let Some(guest) = Guest::find(&Tools::new()?) else { return Ok(()) };
    if !enter_namespace(Unpacked::nfs)? {
        return Ok(());
    }
    let cluster = start_cluster().await?;
    let (site, _mds) = Site::new(&cluster)?;
    site.ika("nfs export create cephfs main /all home --squash no_root_squash")?;
    let _rpcbind = start_rpcbind().await?;
    let mut server = start_nfs(site)?;
    let shared = cluster.scratch().join("guest");
    fs::create_dir(&shared)?;
    let script = r#"
        mkdir /run/v3 /run/v4
        mount.nfs 127.0.0.1:/all /run/v3 -o vers=3,port=2049,mountport=20048,proto=tcp,mountproto=tcp,nolock
        mount.nfs 127.0.0.1:/all /run/v4 -o vers=4.1,port=2049
        head -c 1000000 /dev/urandom >data
        for v in v3 v4; do
            mkdir /run/$v/$v
            cp data /run/$v/$v/new
            mv /run/$v/$v/new /run/$v/$v/file
            ln /run/$v/$v/file /run/$v/$v/hard
            ln -s file /run/$v/$v/soft
            (umask 333; echo unwritable >/run/$v/$v/mode)
        done
        flock /run/v4/v4/file true
        exec 3</run/v3/v4/soft 4</run/v4/v3/hard
        touch restart
        while test -e restart; do sleep 1; done
        echo 3 >/proc/sys/vm/drop_caches
        cmp data - <&3
        cmp data - <&4
        exec 3<&- 4<&-
        ls /run/v3/v4 /run/v4/v3 | grep -c soft
        umount /run/v3 /run/v4
    "#;
    let (flag, directory) = (shared.join("restart"), shared.clone());
    let running = tokio::task::spawn_blocking(move || guest.run(&directory, &[2049, 20048], script));
    while !flag.exists() && !running.is_finished() {
        drop(wait_until("the guest has opened files", || Ok(flag.exists() || running.is_finished())).await);
    }
    server.stop()?;
    let mut server = start_nfs(site)?;
    drop(fs::remove_file(flag));
    ensure!(running.await?? == "2\n");
    server.stop()?;
    let mount = site.mount("home", "mnt")?;
    site.shell("cmp guest/data mnt/v3/file; cmp guest/data mnt/v4/file")?;
    mount.unmount()?;
    site.finish()
}

/// Only the active server listens, so one port stands for the floating address.
#[tokio::test]
#[ignore = "boots an emulated machine"]
async fn the_kernel_keeps_its_data_and_its_lock_through_a_failover() -> Result<()> {
    let Some(guest) = Guest::find(&Tools::new()?) else { return Ok(()) };
    if !enter_namespace(Unpacked::nfs)? {
        return Ok(());
    }
    let cluster = start_cluster().await?;
    let (site, _mds) = Site::new(&cluster)?;
    site.ika("nfs export create cephfs main /all home --squash no_root_squash")?;
    let start = |name: &str| {
        let line = format!("nfs run main --failover --no-v3 --data {name} --lib-dir");
        Process::serving(site.command(&line).arg(directory()?))
    };
    let first = start("first")?;
    wait_until("Ganesha listens", || Ok(TcpStream::connect("127.0.0.1:2049").is_ok())).await?;
    let mut second = start("second")?;
    let mount = site.mount("home", "mnt")?;

    let shared = cluster.scratch().join("guest");
    fs::create_dir(&shared)?;
    fs::copy(source("python/nfs_failover.py"), shared.join("client.py"))?;
    let script = r#"
        mkdir /run/v4
        mount.nfs 127.0.0.1:/all /run/v4 -o vers=4.1,port=2049,timeo=50
        python3 client.py hold /run/v4/file
        umount /run/v4
    "#;
    let directory = shared.clone();
    let running = tokio::task::spawn_blocking(move || guest.run(&directory, &[2049], script));
    let check =
        |part: &str| run(python("nfs_failover.py").arg(part).arg(mount.path().join("file")).current_dir(&shared));
    // One sync may have finished under the previous server. The guest's time limit ends the wait.
    let await_two_syncs = async || {
        for _ in 0..2 {
            let synced = || fs::read(shared.join("synced")).ok();
            let before = synced();
            while synced() == before && !running.is_finished() {
                drop(wait_until("the guest has synced", || Ok(synced() != before || running.is_finished())).await);
            }
        }
        !running.is_finished()
    };
    let fail_over = async {
        ensure!(await_two_syncs().await, "the guest has ended before the failover");
        check("probe")?;

        let ganesha = fs::read_to_string(format!("/proc/{0}/task/{0}/children", first.0.id()))?;
        first.freeze().await?;
        kill(Pid::from_raw(ganesha.trim().parse()?), Signal::SIGKILL)?;
        drop(first);
        check("probe").context("without an active server")?;
        ensure!(await_two_syncs().await, "the guest has ended after the crash");
        check("probe").context("after the crash")?;

        let third = start("third")?;
        second.stop()?;
        ensure!(await_two_syncs().await, "the guest has ended after the handover");
        check("probe").context("after the handover")?;
        Ok(third)
    };
    let outcome: Result<Process> = fail_over.await;
    fs::write(shared.join("stop"), "")?;
    let mut third = match outcome {
        Err(error) if running.is_finished() => return running.await?.and(Err(error)),
        third => third?,
    };
    running.await??;
    check("verify")?;
    third.stop()?;
    mount.unmount()?;
    site.ika("fs check home").map(drop)
}

#[tokio::test]
#[ignore = "needs Samba, which only --long installs"]
async fn samba_serves_a_volume_through_vfs_ceph() -> Result<()> {
    if !enter_namespace(Unpacked::samba)? {
        return Ok(());
    }
    let libraries = Libraries::start().await?;
    let (site, _mds) = Site::new(&libraries.cluster)?;
    let directories = ["lock", "state", "cache", "pid"].map(|name| format!("{name} directory = /run/samba\n")).concat();
    let configuration = format!(
        "[global]\n{directories}private dir = /run/samba\nncalrpc dir = /run/samba/rpc\nlog file = /run/samba/log\n\
         map to guest = bad user\nguest account = root\nload printers = no\nsmb ports = 445\n\
         [home]\npath = /\nvfs objects = ceph\nceph:config_file = {}\nceph:user_id = admin\n\
         kernel share modes = no\nread only = no\nguest ok = yes\n",
        libraries.variables["CEPH_CONF"]
    );
    fs::create_dir("/run/samba")?;
    fs::write("/run/samba/smb.conf", configuration)?;
    let mut smbd = libraries.command("smbd");
    smbd.args(["--foreground", "--debug-stdout", "-s", "/run/samba/smb.conf"]).stdin(Stdio::piped());
    let _smbd = Process(smbd.spawn()?);
    wait_until("Samba listens", || Ok(TcpStream::connect("127.0.0.1:445").is_ok())).await?;
    let mount = site.mount("home", "mnt")?;
    site.shell(
        r#"
        smb() { smbclient -s /run/samba/smb.conf -N //127.0.0.1/home -c "$1"; }
        head -c 5000000 /dev/urandom >data
        smb 'mkdir directory; cd directory; put data new; rename new file'
        cmp data mnt/directory/file
        echo local >mnt/directory/other
        smb 'ls directory/*' | grep other
        smb 'get directory/other fetched; rm directory/file; rm directory/other; rmdir directory'
        test "$(cat fetched)" = local
        test ! -e mnt/directory
        "#,
    )?;
    mount.unmount()?;
    site.finish()
}
