//! An emulated machine with Debian's kernel, for tests that need a kernel module: NBD, NFS, ext4.
//!
//! The guest's root file system is an overlay in memory over the host's, which is read-only, so the guest runs the
//! host's programs by their own paths. Its network reaches only the loopback ports that a test lists. It needs neither
//! KVM nor root, and is far too slow for measurements.

use std::{
    fmt::{Display, Write},
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};

use crate::{Tools, Unpacked, run};

/// The address in the emulated network under which the host's ports appear, here and in [`INIT`].
const RELAY_ADDRESS: &str = "10.0.2.100";
/// Five-level paging and bytewise string instructions are slow to emulate.
const CPU: &str = "max,la57=off,erms=off,fsrm=off";
/// With another clock than the TSC, each reading of the time is a system call and an access to an emulated device.
const KERNEL_OPTIONS: &str = "console=ttyS0 quiet panic=-1 no_timer_check mitigations=off cryptomgr.notests \
    tsc=reliable clocksource=tsc init_on_alloc=0 transparent_hugepage=never";
/// Seconds after which the emulator is ended.
const TIME_LIMIT: &str = "1800";

/// Continues the initial RAM disk: assembles the root file system, relays the ports, runs the script and powers off.
const INIT: &str = r#"
share() { mkdir -p "$2" && mount -t 9p -o "trans=virtio,msize=262144$3" "$1" "$2"; }
share host /host ,ro,cache=loose
share packages /packages ,ro,cache=loose
mkdir -p /memory /new
mount -t tmpfs memory /memory
mkdir /memory/upper /memory/work
mount -t overlay -o lowerdir=/host:/packages,upperdir=/memory/upper,workdir=/memory/work root /new
mount -t proc proc /new/proc
mount -t sysfs sys /new/sys
mount -t devtmpfs dev /new/dev
mount -t devtmpfs dev /dev
mount -t tmpfs run /new/run
ln -s /proc/self/fd /new/dev/fd
# The kernel loads modules on demand through this program.
printf '#!/busybox sh\nexec /busybox chroot /new /usr/sbin/modprobe "$@"\n' >/bin/load-module
chmod +x /bin/load-module
echo /bin/load-module >/new/proc/sys/kernel/modprobe
directory=$(cat /job/directory)
share work "/new$directory"

ip link set lo up
ip address add 10.0.2.15/24 dev eth0
ip link set eth0 up
for port in $(cat /job/ports); do nc -ll -p "$port" -e /bin/nc 10.0.2.100 "$port" & done

cp /job/script /new/run/script
# A process that joins a mount namespace gets the topmost mount on /, whatever the namespace's creator had as its root.
unshare -m sh -c 'cd /new && mount --move . / && exec chroot . "$@"' sh \
    /usr/bin/env -i --chdir="$directory" HOME=/root PATH=/usr/sbin:/usr/bin \
    bash -eux -o pipefail /run/script </dev/null >/job/output 2>/job/trace
echo $? >/job/status
poweroff -f -n
"#;

/// The packages of the emulator and of the guest.
#[derive(Debug)]
pub struct Guest {
    qemu: Unpacked,
    system: Unpacked,
}

impl Guest {
    /// `None` if they are missing; the test then counts as skipped.
    pub fn find(tools: &Tools) -> Option<Self> {
        Some(Self { qemu: Unpacked::qemu(tools)?, system: Unpacked::find(tools, "guest")? })
    }

    /// A guest with Linux 6.1, the kernel of Debian 12, and without `mount.nfs`.
    pub fn find_with_old_kernel(tools: &Tools) -> Option<Self> {
        Some(Self { qemu: Unpacked::qemu(tools)?, system: Unpacked::find(tools, "guest-6.1")? })
    }

    /// Boots the guest and runs `script` as root with `bash -eux -o pipefail`. Returns its standard output.
    ///
    /// The script starts in `directory`, the only part of the host that it can change. It reaches each of the host's
    /// loopback `ports` as 127.0.0.1:PORT, and can use `modprobe`, `busybox`, e2fsprogs, xfsprogs and `mount.nfs`.
    pub fn run(&self, directory: &Path, ports: &[u16], script: &str) -> Result<String> {
        let job = tempfile::tempdir()?;
        let file = |name: &str| job.path().join(name);
        let mut network = "user,id=net,restrict=on,ipv6=off".to_owned();
        for port in ports {
            let busybox = self.system.path("bin/busybox");
            write!(network, ",guestfwd=tcp:{RELAY_ADDRESS}:{port}-cmd:{} nc 127.0.0.1 {port}", busybox.display())?;
        }
        let mut emulator = Command::new("timeout");
        emulator.arg(TIME_LIMIT).args(self.command_line(job.path(), directory, script)?);
        fs::write(file("ports"), ports.iter().map(|port| format!("{port}\n")).collect::<String>())?;
        let ended = run(emulator.args(["-m", "1536", "-netdev", &network]));

        let read = |name| fs::read(file(name)).map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        let [status, output, trace, console] =
            ["status", "output", "trace", "console"].map(|name| read(name).unwrap_or_default());
        let report = || format!("output:\n{output}\ntrace:\n{trace}\nconsole:\n{console}");
        ended.with_context(report)?;
        ensure!(status.trim() == "0", "the guest's script ended with status `{}`\n{}", status.trim(), report());
        Ok(output)
    }

    /// The command line of an emulator that runs `script` like [`Guest::run`]. The caller adds `-m` and a `-netdev`
    /// with the id `net`, on which the guest is 10.0.2.15/24.
    ///
    /// The directory `job` receives the files `console`, `output`, `trace` and `status`.
    pub fn command_line(&self, job: &Path, directory: &Path, script: &str) -> Result<Vec<String>> {
        let directory = directory.canonicalize()?;
        fs::write(job.join("init"), INIT)?;
        fs::write(job.join("script"), script)?;
        fs::write(job.join("directory"), directory.as_os_str().as_encoded_bytes())?;
        fs::write(job.join("ports"), "")?;

        let mut words = vec!["env".to_owned()];
        words.extend(self.qemu.environment(None).map(|(name, value)| format!("{name}={value}")));
        words.push(self.qemu.path("usr/bin/qemu-system-x86_64").display().to_string());
        words.extend("-nodefaults -display none -no-reboot -machine q35 -accel tcg".split(' ').map(Into::into));
        let mut add = |option: &str, value: &dyn Display| words.extend([option.to_owned(), value.to_string()]);
        add("-L", &self.qemu.path("usr/share/qemu").display());
        add("-L", &self.qemu.path("usr/share/seabios").display());
        add("-kernel", &self.system.path("kernel").display());
        add("-initrd", &self.system.path("initrd").display());
        add("-cpu", &CPU);
        add("-append", &KERNEL_OPTIONS);
        add("-serial", &format!("file:{}", job.join("console").display()));
        add("-device", &"virtio-net-pci,netdev=net,romfile=");
        let packages = self.system.path("");
        let read_only = [("host", Path::new("/"), "on"), ("packages", &packages, "on")];
        for (tag, path, is_read_only) in read_only.into_iter().chain([("job", job, "off"), ("work", &directory, "off")])
        {
            let options = format!("mount_tag={tag},readonly={is_read_only},security_model=none,multidevs=remap");
            add("-virtfs", &format!("local,path={},{options}", path.display()));
        }
        Ok(words)
    }

    /// A statically linked BusyBox.
    pub fn busybox(&self) -> PathBuf {
        self.system.path("bin/busybox")
    }
}
