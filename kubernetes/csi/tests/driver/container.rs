//! Runs `ika csi` as the first process of its own PID and mount namespaces, as a container does.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    net::UnixStream,
    process::{Child, Command},
};

/// The namespace's copies of private mounts would keep the file systems of concurrent tests alive.
const ENTER: &str = r#"grep -E ' - (fuse\.ika|ext4 /dev/loop)' /proc/self/mountinfo | grep -v ' shared:' |
    cut -d' ' -f5 | xargs -r umount --lazy --no-canonicalize; exec "$0" "$@""#;

pub struct Container(Child);

fn children(parent: Pid) -> Vec<Pid> {
    let is_child = |id: &i32| {
        fs::read_to_string(format!("/proc/{id}/status"))
            .is_ok_and(|text| text.contains(&format!("\nPPid:\t{parent}\n")))
    };
    let ids = fs::read_dir("/proc").unwrap().flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    ids.filter(is_child).map(Pid::from_raw).collect()
}

impl Container {
    /// Returns when the service listens.
    pub async fn start(directory: &Path, arguments: &str) -> Self {
        let built = tests_kit::profile_directory().unwrap().join("ika");
        let mut command = Command::new("unshare");
        command.args(["--mount-proc", "--pid", "--kill-child", "--propagation=unchanged", "sh", "-c", ENTER]);
        command.arg(env::var_os("IKA_PROGRAM").map_or(built, PathBuf::from)).arg("csi").args(arguments.split(' '));
        let mut child = command.current_dir(directory).stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        let line = BufReader::new(child.stdout.as_mut().unwrap()).lines().next_line().await.unwrap();
        assert!(line.is_some(), "`ika csi {arguments}` did not start");
        Self(child)
    }

    fn first_process(&self) -> Pid {
        children(Pid::from_raw(self.0.id().unwrap().cast_signed()))[0]
    }

    pub fn workers(&self) -> Vec<Pid> {
        children(self.first_process())
    }

    pub async fn stop(self) {
        kill(self.first_process(), Signal::SIGTERM).unwrap();
        self.await_exit().await;
    }

    /// Sends SIGTERM, and returns when the service no longer listens on `socket`.
    pub async fn begin_to_stop(&self, socket: &Path) {
        kill(self.first_process(), Signal::SIGTERM).unwrap();
        let mut poll = tokio::time::interval(Duration::from_millis(50));
        while UnixStream::connect(socket).await.is_ok() {
            poll.tick().await;
        }
    }

    pub async fn await_exit(mut self) {
        assert!(self.0.wait().await.unwrap().success());
    }

    /// Kills every process of the container.
    pub async fn kill(mut self) {
        kill(self.first_process(), Signal::SIGKILL).unwrap();
        self.0.wait().await.unwrap();
    }
}
