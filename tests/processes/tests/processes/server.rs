//! `ika server`, as docs/operating/server.md describes it. Each test has its own network, because the ports are fixed.

use std::{
    fs::{self, File},
    io::{Read, Write},
    net::{IpAddr, TcpListener, TcpStream},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::Value;
use tempfile::TempDir;
use tests_daemons::{Processes, eventually, program, temporary_folder, test_in_own_network};

mod applications;
mod directories;
mod discovery;
mod early_requests;
mod everyday;
mod growth;
mod host_resources;
mod idle;
mod memory;
mod mounts;
mod restarts;

const USER: &str = "operator";
const PASSWORD: &str = "a first secret";
const MIB: u64 = 1 << 20;

fn in_own_network(test: &str, body: impl Future<Output = Result<()>>) -> Result<()> {
    if Command::new("curl").arg("--version").output().is_err() {
        tests_kit::skip("curl is not installed");
        return Ok(());
    }
    test_in_own_network(&format!("server::{test}"), 2, body)
}

fn stdout(output: Output) -> Result<Vec<u8>> {
    let [out, error] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    ensure!(output.status.success(), "{}: {out}{error}", output.status);
    Ok(output.stdout)
}

fn run(line: &str) -> Result<()> {
    stdout(Command::new("sh").args(["-c", line]).output()?).map(drop)
}

/// Runs a cluster command with the configuration of a cluster directory.
fn ika(data: &Path, line: &str) -> Result<Value> {
    let mut command = Command::new(program()?);
    command.args(line.split(' ')).args(["--format", "json", "--timeout", "120"]);
    let text = stdout(command.env("IKA_CONFIG", data.join("ika.toml")).output()?).context(line.to_owned())?;
    if text.is_empty() { Ok(Value::Null) } else { Ok(serde_json::from_slice(&text)?) }
}

/// Waits until all pools have this many replicas, and all of them are complete.
async fn wait_for_replicas(data: &Path, count: u64) -> Result<()> {
    eventually("all replicas are complete", || {
        let pools = ika(data, "osd pool ls detail")?;
        ensure!(pools.as_array().into_iter().flatten().all(|pool| pool["size"] == count), "{pools}");
        let pgs = ika(data, "pg ls")?["pg_stats"].take();
        let is_complete = |pg: &Value| {
            pg["state"] == "active+clean" && pg["acting"].as_array().is_some_and(|osds| osds.len() as u64 == count)
        };
        let incomplete = pgs.as_array().context("no PGs")?.iter().find(|pg| !is_complete(pg));
        ensure!(incomplete.is_none(), "{incomplete:?}");
        Ok(())
    })
    .await
}

/// A command that ends in `ika`, with `server`, the directories and the root user added.
fn with_server(mut command: Command, directories: &[&Path]) -> Command {
    command.arg("server").args(directories).env("IKA_ROOT_USER", USER).env("IKA_ROOT_PASSWORD", PASSWORD);
    command
}

fn server(directories: &[&Path]) -> Result<Command> {
    Ok(with_server(Command::new(program()?), directories))
}

/// Runs a server that must fail at once.
fn refuses(command: &mut Command, cause: &str) -> Result<()> {
    let mut limited = Command::new("timeout");
    limited.arg("120").arg(command.get_program()).args(command.get_args());
    let output = limited.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?)))).output()?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.code() == Some(1) && error.contains(cause), "expected `{cause}`: {output:?}");
    Ok(())
}

/// A server's process. Dropping it is `kill -9` of that process alone.
struct Running {
    child: Child,
    output: TempDir,
}

impl Running {
    fn spawn(command: &mut Command) -> Result<Self> {
        let output = temporary_folder()?;
        let log = File::create(output.path().join("log"))?;
        let child = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?;
        Ok(Self { child, output })
    }

    async fn start(command: &mut Command) -> Result<Self> {
        Self::spawn(command)?.wait_until_it_says("is ready").await
    }

    async fn wait_until_it_says(self, text: &str) -> Result<Self> {
        let mut running = self;
        eventually(&format!("the server says `{text}` or has exited"), || {
            ensure!(running.said().contains(text) || running.child.try_wait()?.is_some(), "{}", running.said());
            Ok(())
        })
        .await?;
        ensure!(running.child.try_wait()?.is_none(), "the server has exited: {}", running.said());
        Ok(running)
    }

    fn said(&self) -> String {
        fs::read_to_string(self.output.path().join("log")).unwrap_or_default()
    }

    fn stop(self) -> Result<()> {
        let pid = self.child.id();
        self.stop_through(pid)
    }

    fn stop_through(mut self, pid: u32) -> Result<()> {
        kill(Pid::from_raw(pid.cast_signed()), Signal::SIGTERM)?;
        let status = self.child.wait()?;
        ensure!(status.success(), "{status}: {}", self.said());
        Ok(())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Err(error) = self.child.kill().and_then(|()| self.child.wait()) {
            eprintln!("cannot end the server: {error}");
        }
    }
}

/// An S3 client.
#[derive(Clone)]
struct S3 {
    host: IpAddr,
    credentials: String,
}

impl S3 {
    fn root(host: impl Into<IpAddr>) -> Self {
        Self { host: host.into(), credentials: format!("{USER}:{PASSWORD}") }
    }

    fn local() -> Self {
        Self::root([127, 0, 0, 1])
    }

    fn request(&self, arguments: &[&str], path: &str) -> Result<Vec<u8>> {
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--fail-with-body", "--noproxy", "*", "--max-time", "60", "--user", &self.credentials]);
        curl.args(["--aws-sigv4", "aws:amz:us-east-1:s3", "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]);
        stdout(curl.args(arguments).arg(format!("http://{}:7480/{path}", self.host)).output()?)
    }

    fn create_bucket(&self) -> Result<()> {
        self.request(&["-X", "PUT"], "bucket").map(drop)
    }

    fn content(name: &str, bytes: u64) -> Vec<u8> {
        name.repeat(usize::try_from(bytes).expect("a small object") / name.len()).into_bytes()
    }

    fn put(&self, name: &str, bytes: u64) -> Result<()> {
        let file = tempfile::NamedTempFile::new()?;
        fs::write(file.path(), Self::content(name, bytes))?;
        self.request(&["-T", &file.path().to_string_lossy()], &format!("bucket/{name}")).map(drop)
    }

    fn check(&self, name: &str, bytes: u64) -> Result<()> {
        ensure!(self.request(&[], &format!("bucket/{name}"))? == Self::content(name, bytes), "{name} differs");
        Ok(())
    }
}

/// The only child of a process.
fn child_of(pid: u32) -> Result<u32> {
    Ok(fs::read_to_string(format!("/proc/{pid}/task/{pid}/children"))?.trim().parse()?)
}

#[test]
fn a_server_survives_kills_and_a_recreated_container() -> Result<()> {
    in_own_network("a_server_survives_kills_and_a_recreated_container", async {
        let directory = temporary_folder()?;
        let (data, s3) = (directory.path().join("data"), S3::local());
        let _processes = Processes { folder: data.clone() };
        run("ip link add eth0 up type bridge && ip addr add 10.99.0.11/24 dev eth0")?;

        let first =
            Running::start(server(&[&data])?.env_remove("IKA_ROOT_USER").env_remove("IKA_ROOT_PASSWORD")).await?;
        let said = first.said();
        let printed = |name| said.lines().find_map(|line| line.trim().strip_prefix(name)).map(str::trim);
        let (access, secret) = printed("access key").zip(printed("secret key")).context("no keys were printed")?;
        let generated = S3 { credentials: format!("{access}:{secret}"), ..s3.clone() };
        generated.create_bucket()?;
        generated.put("first", 5 * MIB)?;
        ensure!(said.contains("http://10.99.0.11:7480"), "{said}");
        ensure!(!said.contains("refused a control connection"), "{said}");
        run("curl -sSf --noproxy '*' http://127.0.0.1:8080/")?;
        refuses(&mut server(&[&data])?, "another agent or server is running")?;
        refuses(Command::new(program()?).args(["up", "--data"]).arg(&data), "run it with `ika server ")?;

        let password = fs::read_to_string(data.join("dashboard-password"))?;
        let login = format!(r#"{{"user": "admin", "password": "{}"}}"#, password.trim());
        let sign_in = || run(&format!("curl -sSf --noproxy '*' --json '{login}' http://127.0.0.1:8080/api/login"));
        sign_in()?;

        // The daemons outlive this kill. The variables then replace the generated keys.
        drop(first);
        let second = Running::start(&mut server(&[&data])?).await?;
        s3.check("first", 5 * MIB)?;
        ensure!(generated.check("first", 5 * MIB).is_err() && !second.said().contains(PASSWORD));
        ensure!(sign_in().is_err() && !data.join("dashboard-password").exists(), "the generated password has ended");
        second.stop()?;
        ensure!(local::running_daemons(&data).is_empty());

        let container = |hostname: &str| -> Result<Command> {
            let mut command = Command::new("unshare");
            command.args(["--pid", "--fork", "--kill-child", "--mount-proc", "--uts", "sh", "-c"]);
            command.args([r#"echo "$0" >/proc/sys/kernel/hostname && exec "$@""#, hostname]).arg(program()?);
            Ok(with_server(command, &[&data]))
        };
        run("ip addr flush dev eth0 && ip addr add 10.99.1.12/24 dev eth0")?;
        let third = Running::start(&mut container("third")?).await?;
        ensure!(third.said().contains("http://10.99.1.12:7480"), "{}", third.said());
        s3.put("third", 40 * MIB)?;
        // The end of process 1 kills every daemon at once.
        drop(third);

        let fourth = Running::start(&mut container("fourth")?).await?;
        s3.check("third", 40 * MIB)?;
        run("ip addr flush dev eth0 && ip addr add 10.99.2.13/24 dev eth0")?;
        eventually("the running server has moved", || {
            ensure!(fourth.said().contains("http://10.99.2.13:7480"), "{}", fourth.said());
            s3.check("first", 5 * MIB)
        })
        .await?;
        ensure!(ika(&data, "host ls")?.as_array().map(Vec::len) == Some(1));
        let init = child_of(fourth.child.id())?;
        fourth.stop_through(init)
    })
}

#[test]
fn osds_and_metadata_servers_listen_in_their_port_range() -> Result<()> {
    in_own_network("osds_and_metadata_servers_listen_in_their_port_range", async {
        let directory = temporary_folder()?;
        let (data, _processes) = (directory.path(), Processes { folder: directory.path().to_owned() });
        let on_host = |line: &str| {
            let words = line.split(' ').map(|word| if word == "DATA" { data.as_os_str() } else { word.as_ref() });
            stdout(Command::new(program()?).args(words).output()?)
        };
        let log = |name: &str| fs::read_to_string(data.join(format!("log/{name}.log")));
        let listens_in = |name: &str, ports: std::ops::RangeInclusive<u16>| {
            let log = log(name)?;
            let line = log.lines().rfind(|line| line.contains(" serves on ")).context("no address")?;
            ensure!(ports.contains(&line.rsplit(':').next().unwrap_or_default().parse()?), "{line}");
            Ok(())
        };
        on_host("init --listen 127.0.0.1 --host one --osds 1 --role mon,mgr,mds --data DATA")?;
        let _taken = TcpListener::bind("127.0.0.1:9000")?;
        for name in ["osd.0", "mds.one"] {
            eventually("the default range applies", || listens_in(name, 6800..=7568)).await?;
            let set = |min: u16, max: u16| {
                let range = format!("--ms-bind-port-min {min} --ms-bind-port-max {max}");
                on_host(&format!("host options --data DATA set {name} --restart -- {range}"))
            };
            for (max, cause) in [(8999, "invalid port range"), (9000, "no port from 9000 to 9000 is free")] {
                let error = set(9000, max).err().context("the daemon has started")?;
                ensure!(error.to_string().contains(cause), "{error}");
            }
            set(9000, 9002)?;
            eventually("the new range applies", || listens_in(name, 9001..=9002)).await?;
        }
        Ok(())
    })
}

#[test]
fn a_server_runs_a_job_worker_and_an_nbd_server_on_demand() -> Result<()> {
    in_own_network("a_server_runs_a_job_worker_and_an_nbd_server_on_demand", async {
        let directory = temporary_folder()?;
        let (data, _processes) = (directory.path(), Processes { folder: directory.path().to_owned() });
        let running = Running::start(server(&[data])?.args(["--host", "one"])).await?;
        ensure!(local::running_daemons(data).into_keys().eq(["host.agent", "mgr.one", "mon.a", "osd.0", "s3.one"]));
        // A new server provides the first pool for images, and a metadata server.
        for line in ["image create first --size 1M", "image info rbd/first", "fs volume create home", "fs check home"] {
            ika(data, line)?;
        }
        for line in ["osd pool create images", "image create images/disk --size 1M"] {
            ika(data, line)?;
        }
        // A schedule without `--at` is due at once.
        ika(data, "schedule snapshot hourly image:images/disk --every 1h --keep 2n")?;
        eventually("the worker has taken a snapshot", || {
            ensure!(ika(data, "image snap ls images/disk")?.to_string().contains("hourly-"));
            Ok(())
        })
        .await?;

        stdout(Command::new(program()?).args(["join", "--role", "mon,mgr,s3,nbd", "--data"]).arg(data).output()?)?;
        eventually("the NBD server opens the image", || {
            // The fixed newstyle handshake with NBD_OPT_EXPORT_NAME, to which the server replies with the size.
            let (mut stream, mut reply) = (TcpStream::connect("127.0.0.1:10809")?, [0; 26]);
            stream.set_read_timeout(Some(Duration::from_secs(30)))?;
            stream.write_all(b"\0\0\0\x01IHAVEOPT\0\0\0\x01\0\0\0\x0bimages/disk")?;
            stream.read_exact(&mut reply)?;
            ensure!(reply[18..] == MIB.to_be_bytes(), "{reply:?}");
            Ok(())
        })
        .await?;
        ensure!(local::running_daemons(data).keys().all(|name| !name.starts_with("mds.")), "the operator's roles stay");
        stdout(Command::new(program()?).args(["join", "--role", "mon,mgr,s3,mds", "--data"]).arg(data).output()?)?;
        ensure!(local::running_daemons(data).keys().any(|name| name.starts_with("mds.")), "join waits for a new role");
        running.stop()?;
        ensure!(local::running_daemons(data).is_empty());
        Ok(())
    })
}

/// A tmpfs.
struct Mount(PathBuf);

impl Mount {
    fn new(path: PathBuf, options: &str) -> Result<Self> {
        run(&format!("mkdir '{0}' && mount -t tmpfs -o {options} tmpfs '{0}'", path.display())).map(|()| Self(path))
    }

    fn resize(&self, bytes: u64) -> Result<()> {
        run(&format!("mount -o remount,size={bytes} '{}'", self.0.display()))
    }

    fn used_bytes(&self) -> Result<u64> {
        let space = nix::sys::statvfs::statvfs(&self.0)?;
        Ok((space.blocks() - space.blocks_free()) * space.fragment_size())
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        if let Err(error) = run(&format!("umount --lazy '{}'", self.0.display())) {
            eprintln!("{error:#}");
        }
    }
}

#[test]
fn a_full_file_system_refuses_writes_until_objects_are_deleted() -> Result<()> {
    const OBJECT_BYTES: u64 = 8 * MIB;
    in_own_network("a_full_file_system_refuses_writes_until_objects_are_deleted", async {
        let directory = temporary_folder()?;
        let (mount, s3) = (Mount::new(directory.path().join("data"), "size=2g")?, S3::local());
        let (data, _processes) = (&mount.0, Processes { folder: mount.0.clone() });
        let running = Running::start(&mut server(&[data])?).await?;
        s3.create_bucket()?;
        ensure!(mount.used_bytes()? < 300 * MIB, "an empty server takes {} bytes", mount.used_bytes()?);

        mount.resize(mount.used_bytes()? + 800 * MIB)?;
        let osd = local::running_daemons(data)["osd.0"];
        let mut stored = Vec::new();
        let refusal = loop {
            let name = format!("object-{}", stored.len());
            match s3.put(&name, OBJECT_BYTES) {
                Ok(()) => stored.push(name),
                Err(error) => break format!("{error:#}"),
            }
        };
        ensure!(refusal.contains("507") && (15..35).contains(&stored.len()), "{} objects: {refusal}", stored.len());
        ensure!(osd.is_running(), "{}", running.said());

        local::kill(data).await?;
        drop(running);
        let running = Running::start(&mut server(&[data])?).await?;
        stored.iter().try_for_each(|name| s3.check(name, OBJECT_BYTES))?;
        for name in &stored[1..] {
            s3.request(&["-X", "DELETE"], &format!("bucket/{name}"))?;
        }
        eventually("the file has shrunk", || {
            ika(data, "s3 gc")?;
            let allocated = fs::metadata(data.join("osd.0/block"))?.blocks() * 512;
            ensure!(allocated < 250 * MIB, "{allocated} bytes");
            s3.put("after", 1000)
        })
        .await?;
        s3.check(&stored[0], OBJECT_BYTES)?;
        running.stop()?;
        stdout(Command::new(program()?).args(["store", "fsck", "--deep"]).arg(data.join("osd.0")).output()?).map(drop)
    })
}

#[test]
fn unusable_directories_ports_and_keys_are_refused_before_anything_is_created() -> Result<()> {
    in_own_network("unusable_directories_ports_and_keys_are_refused_before_anything_is_created", async {
        let directory = temporary_folder()?;
        let path = |name: &str| directory.path().join(name);
        let (new, foreign, read_only) = (path("new"), path("foreign"), Mount::new(path("read-only"), "ro")?);
        let _processes = Processes { folder: new.clone() };
        fs::create_dir(&foreign)?;
        fs::write(foreign.join("thesis.txt"), "")?;
        refuses(&mut server(&[&new, &foreign])?, "holds `thesis.txt`")?;
        refuses(&mut server(&[&foreign.join("thesis.txt")])?, "is a file")?;
        refuses(&mut server(&[&read_only.0])?, "Read-only file system")?;
        refuses(&mut server(&[&Mount::new(path("small"), "size=500m")?.0])?, "not enough space")?;
        refuses(&mut server(&[&new, &new.join("inner")])?, "overlap")?;
        refuses(server(&[&new])?.env("IKA_ROOT_PASSWORD", "short"), "invalid IKA_ROOT_PASSWORD")?;
        refuses(server(&[&new])?.env("IKA_ROOT_USER", ""), "expected both or neither")?;
        refuses(server(&[&new])?.args(["--s3-port", "8080"]), "expected different ports")?;
        refuses(server(&[&new])?.args(["--listen", "10.99.0.77"]), "not an address of this host")?;
        let _taken = TcpListener::bind("127.0.0.1:7480")?;
        refuses(&mut server(&[&new])?, "another process uses the port")?;
        ensure!(!new.exists() && fs::read_dir(&foreign)?.count() == 1);
        Ok(())
    })
}
