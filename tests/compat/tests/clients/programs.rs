//! aws, boto3, rclone, restic and the JavaScript SDK against one cluster, each with what it does every day.

use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use telemetry::ProcessStatistics;
use tests_compat::{Tool, Tools, assert_equal_trees, make_tree, run};
use types::Seed;

use crate::{gateway::Gateway, is_long, metrics::gateway_metrics, protocol::Extra};

/// The most memory that the gateway may ever have had: its two budgets of 192 MiB for bytes on their way in and out, and
/// as much again for everything else.
const GATEWAY_MEMORY_MAX: u64 = 768 << 20;
/// Files of the tree, as `aws s3 sync` carries them.
const FILES: u64 = 30;
const FILES_LONG: u64 = 4000;
/// Bytes of a file that goes by parts.
const LARGE_BYTES: u64 = 33 << 20;
const LARGE_BYTES_LONG: u64 = 6 << 30;

#[tokio::test]
async fn clients_find_what_they_stored() -> Result<()> {
    let gateway = if is_long() { Gateway::start().await } else { Gateway::start_small().await }?;
    let tools = Tools::new()?;
    if let Some(python) = tools.find(Tool::Boto3) {
        boto3(&gateway, &python)?;
    }
    if let Some(aws) = tools.find(Tool::Aws) {
        aws_tree(&gateway, &aws)?;
        gateway.cluster.ika_json(&["s3", "gc"])?;
        aws_large(&gateway, &aws)?;
    }
    if let Some(rclone) = tools.find(Tool::Rclone) {
        rclone_tree(&gateway, &rclone)?;
    }
    if let Some(restic) = tools.find(Tool::Restic) {
        restic_backup(&gateway, &restic)?;
    }
    javascript(&gateway, &tools)?;
    gateway_metrics(&gateway, &tools).await?;
    collect_garbage(&gateway)?;
    gateway.assert_no_errors()
}

/// Over TLS, the SDKs leave bodies unsigned and send their checksums in trailers.
#[tokio::test]
async fn clients_work_over_tls() -> Result<()> {
    let tools = Tools::new()?;
    let Some(openssl) = tools.find(Tool::Openssl) else { return Ok(()) };
    let mut gateway = Gateway::start_unreplicated().await?;
    let arguments = "req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=gateway -addext subjectAltName=IP:127.0.0.1 \
        -addext basicConstraints=critical,CA:FALSE -keyout tls.key -out tls.crt";
    run(Command::new(openssl).args(arguments.split_whitespace()).current_dir(gateway.cluster.scratch()))?;
    let secure = Extra::start(&gateway, "secure", &["--tls-cert", "tls.crt", "--tls-key", "tls.key"]).await?;
    gateway.use_tls(&secure.address, &gateway.cluster.scratch().join("tls.crt"));
    if let Some(python) = tools.find(Tool::Boto3) {
        boto3(&gateway, &python)?;
        let mut import = crate::protocol::script(&gateway, &python, "sharing.py");
        import.env("IKA", gateway.cluster.program()).env("IKA_CONFIG", gateway.cluster.path().join("ika.toml"));
        run(import.arg("import"))?;
    }
    // The AWS CLI sends its requests with the same library as boto3.
    if is_long()
        && let Some(aws) = tools.find(Tool::Aws)
    {
        aws_tree(&gateway, &aws)?;
    }
    if let Some(rclone) = tools.find(Tool::Rclone) {
        rclone_tree(&gateway, &rclone)?;
    }
    if let Some(restic) = tools.find(Tool::Restic) {
        restic_backup(&gateway, &restic)?;
    }
    javascript(&gateway, &tools)?;
    gateway.assert_no_errors()
}

fn javascript(gateway: &Gateway, tools: &Tools) -> Result<()> {
    let Some((node, modules)) = tools.javascript_sdk() else { return Ok(()) };
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/javascript/sdk.cjs");
    run(gateway.command(&node).env("NODE_PATH", modules).arg(script)).map(drop)
}

fn boto3(gateway: &Gateway, python: &Path) -> Result<()> {
    let checks = concat!(env!("CARGO_MANIFEST_DIR"), "/python/checks.py");
    let output = run(gateway.command(python).arg(checks))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let passed = text.lines().filter(|line| line.starts_with("ok check_")).count();
    ensure!(passed >= 14, "only {passed} checks ran:\n{text}");
    Ok(())
}

/// A tree there and back, and what `sync` does the second time.
fn aws_tree(gateway: &Gateway, aws: &Path) -> Result<()> {
    let (here, back) = (gateway.cluster.scratch().join("aws-here"), gateway.cluster.scratch().join("aws-back"));
    make_tree(&here, if is_long() { FILES_LONG } else { FILES }, 64 << 10, Seed(6))?;
    let s3 = |words: &[&str]| -> Result<String> {
        let output = run(gateway.command(aws).arg("s3").args(words))?;
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    };
    let path = |path: &Path| path.to_string_lossy().into_owned();
    s3(&["mb", "s3://aws-tree"])?;
    s3(&["sync", "--only-show-errors", &path(&here), "s3://aws-tree/deep/tree"])?;
    s3(&["sync", "--only-show-errors", "s3://aws-tree/deep/tree", &path(&back)])?;
    assert_equal_trees(&here, &back)?;
    let again = s3(&["sync", &path(&here), "s3://aws-tree/deep/tree"])?;
    ensure!(again.trim().is_empty(), "sync carried again what had not changed: {again}");
    let listed = s3(&["ls", "s3://aws-tree/deep/"])?;
    ensure!(listed.trim() == "PRE tree/", "ls shows {listed:?}");
    s3(&["cp", "--only-show-errors", "s3://aws-tree/deep/tree/file4", "s3://aws-tree/copied"])?;
    s3(&["mv", "--only-show-errors", "s3://aws-tree/copied", "s3://aws-tree/moved"])?;
    ensure!(s3(&["ls", "s3://aws-tree/"])?.contains("moved"), "a moved object is listed");
    s3(&["rm", "--only-show-errors", "--recursive", "s3://aws-tree"])?;
    ensure!(s3(&["ls", "--recursive", "s3://aws-tree"]).map_or(true, |text| text.is_empty()), "nothing is left");
    s3(&["rb", "s3://aws-tree"])?;
    fs::remove_dir_all(&here).and_then(|()| fs::remove_dir_all(&back)).context("remove the trees")
}

/// A file that goes by parts, there and back.
fn aws_large(gateway: &Gateway, aws: &Path) -> Result<()> {
    let here = gateway.cluster.scratch().join("large");
    let bytes = if is_long() { LARGE_BYTES_LONG } else { LARGE_BYTES };
    make_file(&here, bytes)?;
    let s3 = |words: &[&str]| run(gateway.command(aws).args(["s3", words[0], "--only-show-errors"]).args(&words[1..]));
    run(gateway.command(aws).args(["s3", "mb", "s3://aws-large"]))?;
    s3(&["cp", &here.to_string_lossy(), "s3://aws-large/large"])?;
    let uploaded = gateway_memory(gateway)?;
    // Compared as it comes: a second file of this size is not needed.
    let mut download = gateway.command(aws);
    let mut download = download
        .args(["s3", "cp", "--only-show-errors", "s3://aws-large/large", "-"])
        .stdout(Stdio::piped())
        .spawn()
        .context("start a download")?;
    let bytes_back = download.stdout.take().context("its output is a pipe")?;
    let compared = run(Command::new("cmp").arg(&here).arg("-").stdin(bytes_back));
    let ended = download.wait().context("wait for the download")?;
    compared?;
    ensure!(ended.success(), "the download ended with {ended}");
    let downloaded = gateway_memory(gateway)?;
    eprintln!(
        "{} MiB: the gateway's memory was {} MiB at most after they went in, {} MiB after they came out",
        bytes >> 20,
        uploaded >> 20,
        downloaded >> 20
    );
    ensure!(downloaded < GATEWAY_MEMORY_MAX, "the gateway had {downloaded} bytes");
    fs::remove_file(&here).context("remove the file")?;
    run(gateway.command(aws).args(["s3", "rb", "--force", "s3://aws-large"])).map(drop)
}

/// A file of bytes that do not repeat.
fn make_file(path: &Path, bytes: u64) -> Result<()> {
    use std::io::Write;
    let file = fs::File::create(path).with_context(|| format!("make {}", path.display()))?;
    let mut out = std::io::BufWriter::with_capacity(1 << 20, file);
    let mut random = types::SeededRandom::new(Seed(7));
    for _ in 0..bytes / 8 {
        out.write_all(&random.draw().to_le_bytes()).with_context(|| format!("write {}", path.display()))?;
    }
    out.flush().with_context(|| format!("write {}", path.display()))
}

/// The most bytes that the gateway's process ever held.
fn gateway_memory(gateway: &Gateway) -> Result<u64> {
    let run = fs::read_to_string(gateway.cluster.path().join("run/s3.a")).context("the gateway runs")?;
    let process = run.split_whitespace().next().context("its process is written down")?;
    let process = process.parse().context("a process has a number")?;
    let statistics = ProcessStatistics::of_process(process).context("look at the gateway's process")?;
    Ok(statistics.resident_bytes_peak)
}

fn rclone_tree(gateway: &Gateway, rclone: &Path) -> Result<()> {
    let here = gateway.cluster.scratch().join("rclone-here");
    let files = tests_kit::count(30, 200);
    make_tree(&here, files, 200 << 10, Seed(8))?;
    let endpoint = gateway.export("AWS_ENDPOINT_URL")?.to_owned();
    let command = |words: &[&str]| -> Result<String> {
        let mut command = gateway.command(rclone);
        // rclone refuses this variable, and uses SSL_CERT_FILE.
        command.args(words).env_remove("AWS_CA_BUNDLE");
        command.env("RCLONE_CONFIG_IKA_TYPE", "s3").env("RCLONE_CONFIG_IKA_PROVIDER", "Other");
        command.env("RCLONE_CONFIG_IKA_ENV_AUTH", "true").env("RCLONE_CONFIG_IKA_ENDPOINT", &endpoint);
        Ok(String::from_utf8_lossy(&run(&mut command)?.stdout).into_owned())
    };
    let path = here.to_string_lossy();
    command(&["mkdir", "ika:rclone-tree"])?;
    command(&["copy", &path, "ika:rclone-tree/below"])?;
    command(&["check", &path, "ika:rclone-tree/below"])?;
    command(&["check", "--download", &path, "ika:rclone-tree/below"])?;
    let listed = command(&["lsf", "-R", "--files-only", "ika:rclone-tree/below"])?;
    ensure!(listed.lines().count() as u64 == files, "rclone lists {} files", listed.lines().count());
    command(&["purge", "ika:rclone-tree"])?;
    fs::remove_dir_all(&here).context("remove the tree")
}

fn restic_backup(gateway: &Gateway, restic: &Path) -> Result<()> {
    let (here, back) = (gateway.cluster.scratch().join("restic-here"), gateway.cluster.scratch().join("restic-back"));
    make_tree(&here, tests_kit::count(30, 150), 300 << 10, Seed(9))?;
    let repository = format!("s3:{}/restic-backup", gateway.export("AWS_ENDPOINT_URL")?);
    let command = |words: &[&str]| {
        let mut command = gateway.command(restic);
        run(command.args(["--repo", &repository, "--no-cache"]).args(words).env("RESTIC_PASSWORD", "of a test"))
    };
    command(&["init"])?;
    command(&["backup", &here.to_string_lossy()])?;
    command(&["check", "--read-data"])?;
    command(&["restore", "latest", "--target", &back.to_string_lossy()])?;
    let restored = back.join(here.strip_prefix("/").context("an absolute path")?);
    assert_equal_trees(&here, &restored)?;
    fs::remove_dir_all(&here).and_then(|()| fs::remove_dir_all(&back)).context("remove the trees")
}

/// What was replaced and deleted goes, and what is listed stays.
fn collect_garbage(gateway: &Gateway) -> Result<()> {
    let collected = gateway.cluster.ika_json(&["s3", "gc"])?;
    ensure!(collected["garbage"]["removed"].as_u64() > Some(0), "{collected}");
    let again = gateway.cluster.ika_json(&["s3", "gc"])?;
    ensure!(again["garbage"]["removed"] == 0, "{again}");
    Ok(())
}
