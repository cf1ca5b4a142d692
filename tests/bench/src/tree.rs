//! s5cmd and rclone, with their defaults, copy a real tree to one server, list it, copy it back and delete it.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use telemetry::clock::boot_clock_now;

use crate::{
    figures::{Figure, Figures},
    options::Options,
    program::{Packaged, output_of},
    setups,
    suite::{Group, Suite, group, row},
    system::{System, with_peak_memory},
    workloads::{MINIO, SERVER},
};

const SOURCE: &str = "/usr";
/// A few large libraries would otherwise decide the result.
const FILE_BYTES_MAX: u64 = 64 << 10;

/// A tool, and its arguments for an upload, a listing, a download and a deletion.
const TOOLS: [(Packaged, [&str; 4]); 2] = [
    (
        Packaged { program: "s5cmd", package: "s5cmd (from conda-forge)" },
        // A listing of nothing fails, so the deletion is checked by its own output.
        ["cp tree/ s3://bench/s5cmd/", "ls s3://bench/s5cmd/*", "cp s3://bench/s5cmd/* copy/", "rm s3://bench/s5cmd/*"],
    ),
    (
        Packaged { program: "rclone", package: "rclone" },
        ["copy tree :s3:bench/rclone", "ls :s3:bench/rclone", "copy :s3:bench/rclone copy", "delete :s3:bench/rclone"],
    ),
];

pub(crate) const SUITE: Suite = Suite {
    setup,
    groups,
    columns: &[Figure::RATE, Figure::SERVER_TIME, Figure::CLIENT_TIME, Figure::SERVER_MEMORY],
    needs: |options| (SERVER.needs)(options).into_iter().chain(TOOLS.map(|(tool, _)| tool)).collect(),
    ..SERVER
};

fn file_count(options: &Options) -> u32 {
    options.files.unwrap_or(100_000)
}

/// The directory that the systems share.
fn scratch(system: &System) -> Result<&Path> {
    system.directory.parent().context("the server's directory has no parent")
}

/// Copies up to `left` readable files, in the order of their names.
fn copy_files(from: &Path, to: &Path, left: &mut u32) -> io::Result<()> {
    let mut paths = fs::read_dir(from)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<PathBuf>>>()?;
    paths.sort_unstable();
    for path in paths {
        let Some(name) = path.file_name().and_then(|name| name.to_str()).filter(|_| *left > 0) else { continue };
        let copied = match fs::symlink_metadata(&path)? {
            found if found.is_dir() => copy_files(&path, &to.join(name), left),
            found if found.is_file() && found.len() <= FILE_BYTES_MAX => fs::read(&path).and_then(|data| {
                *left -= 1;
                fs::create_dir_all(to).and_then(|()| fs::write(to.join(name), data))
            }),
            _ => Ok(()),
        };
        copied.or_else(|error| if error.kind() == io::ErrorKind::PermissionDenied { Ok(()) } else { Err(error) })?;
    }
    Ok(())
}

fn setup(options: &Options) -> Result<Vec<System>> {
    let systems = setups::server(options, None)?;
    let (tree, mut left) = (scratch(&systems[0])?.join("tree"), file_count(options));
    // A small system contributes its files several times.
    while left > 0 {
        let before = left;
        copy_files(SOURCE.as_ref(), &tree.join(before.to_string()), &mut left).context("copy the tree")?;
        ensure!(left < before, "{SOURCE} has no readable files");
    }
    nix::unistd::syncfs(fs::File::open(tree)?)?;
    Ok(systems)
}

/// Returns the number of lines that the tool has printed. It sees neither the user's configuration nor a proxy.
fn run(system: &System, tool: &str, arguments: &str) -> Result<usize> {
    let (service, mut command) = (system.s3()?, Command::new(tool));
    command.args(arguments.split(' ')).current_dir(scratch(system)?).env_clear();
    command.env("HOME", scratch(system)?).env("PATH", env::var_os("PATH").unwrap_or_default());
    command.envs(["S3_ENDPOINT_URL", "RCLONE_S3_ENDPOINT"].map(|name| (name, format!("http://{}", service.host))));
    command.envs([
        ("AWS_ACCESS_KEY_ID", &service.access),
        ("AWS_SECRET_ACCESS_KEY", &service.secret),
        ("AWS_REGION", &service.region),
    ]);
    command.envs([
        ("AWS_EC2_METADATA_DISABLED", "true"),
        ("RCLONE_S3_ENV_AUTH", "true"),
        ("RCLONE_S3_PROVIDER", "Other"),
    ]);
    let output = command.output().with_context(|| format!("start {tool}"))?;
    // rclone succeeds if a repetition of the whole command does.
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success() && !errors.contains("ERROR"), "`{tool} {arguments}` failed: {errors:.2000}");
    Ok(String::from_utf8_lossy(&output.stdout).lines().count())
}

fn groups(options: &Options) -> Vec<Group> {
    let files = file_count(options);
    let rows = |(Packaged { program, .. }, [upload, list, download, delete]): (Packaged, [&'static str; 4])| {
        let timed = |verb: &str, arguments: &'static str| {
            row(format!("{program}: {verb} {files} files"), move |system, _| {
                let mut lines = 0;
                let work = || {
                    let begun = boot_clock_now();
                    lines = run(system, program, arguments)?;
                    Ok(Figures::counted(files.into(), f64::from(files) / boot_clock_now().since(begun).as_secs_f64()))
                };
                let is_write = [upload, delete].contains(&arguments);
                let figures = with_peak_memory(&system.processes("")?, || system.with_costs(is_write, 0, work))?;
                if arguments == list || program == "s5cmd" {
                    ensure!(lines == files as usize, "{program} has named {lines} of {files} files");
                } else if arguments == delete {
                    ensure!(run(system, program, list)? == 0, "files are left after the deletion");
                }
                if arguments == download {
                    output_of(
                        Command::new("sh")
                            .args(["-c", "diff -rq tree copy >&2 && rm -r copy"])
                            .current_dir(scratch(system)?),
                    )?;
                }
                Ok(figures)
            })
        };
        let first = timed("upload", upload).target(MINIO, 3.0).needed();
        group([first, timed("list", list), timed("download", download), timed("delete", delete).needed()])
    };
    TOOLS.map(rows).into()
}
