//! The jobs of a server's first hour that take one command each.

use std::{fs, path::Path, process::Command};

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tests_daemons::{Processes, program, temporary_folder};

use super::{MIB, Mount, Running, S3, eventually, ika, in_own_network, refuses, run, server, stdout};

/// Runs a line of bash in `root`, with the program in `PATH` and the server of `root/data`.
fn bash(root: &Path, line: &str) -> Result<String> {
    let (mut command, program) = (Command::new("bash"), program()?);
    let path = format!("{}:{}", program.with_file_name("").display(), std::env::var("PATH")?);
    command.args(["-ec", line]).current_dir(root).env("PATH", path).env("IKA_CONFIG", root.join("data/ika.toml"));
    Ok(String::from_utf8(stdout(command.output()?).context(line.to_owned())?)?)
}

fn is_refused(root: &Path, line: &str, cause: &str) -> Result<()> {
    let error = format!("{:#}", bash(root, line).err().with_context(|| format!("`{line}` has succeeded"))?);
    ensure!(error.replace(line, "").contains(cause), "{error}");
    Ok(())
}

fn check_public_bucket(root: &Path) -> Result<()> {
    let status = |options: &str, path: &str| {
        bash(
            root,
            &format!("curl -s --noproxy '*' -o /dev/null -w '%{{http_code}}' {options} http://localhost:7480/{path}"),
        )
    };
    let becomes = |path: &str, wanted: &str| {
        let curl = format!("curl -s --noproxy '*' -o /dev/null -w '%{{http_code}}' http://localhost:7480/{path}");
        bash(root, &format!("for _ in $(seq 300); do [[ $({curl}) == {wanted} ]] && exit; sleep 0.2; done; false"))
    };
    ensure!(bash(root, "ika s3 bucket public bucket --prefix /site 2>&1")?.contains("omit the slash"));
    bash(root, "ika s3 bucket public bucket --prefix site/")?;
    becomes("bucket/site/page", "200")?;
    ensure!(
        [status("", "bucket/large")?, status("", "bucket")?, status("-X PUT -d x", "bucket/site/new")?] == ["403"; 3]
    );
    bash(root, "ika s3 bucket public bucket")?;
    becomes("bucket/large", "200")?;
    bash(root, "ika s3 bucket public bucket --off")?;
    becomes("bucket/site/page", "403")?;
    is_refused(root, "ika s3 bucket public bucket --prefix 'a*'", "invalid --prefix")?;
    let policy = r#"{"Statement":[{"Effect":"Deny","Principal":"*","Action":"s3:DeleteObject","Resource":"arn:aws:s3:::bucket/*"}]}"#;
    S3::local().request(&["-X", "PUT", "-H", "Content-Type: application/json", "--data", policy], "bucket?policy=")?;
    is_refused(root, "ika s3 bucket public bucket", "has another policy")
}

async fn check_completion(root: &Path) -> Result<()> {
    bash(root, "ika completions bash >completions")?;
    for (words, offered) in [
        ("s3 bucket public b", "bucket"),
        ("image info ''", "disk"),
        ("mount h", "home"),
        ("host drain ''", "one"),
        ("s3 bucket pu", "public"),
    ] {
        let complete =
            r#"COMP_CWORD=$((${#COMP_WORDS[@]} - 1)); _ika_with_names ika "${COMP_WORDS[-1]}" "${COMP_WORDS[-2]}""#;
        let line = format!("set +e; . ./completions; COMP_WORDS=(ika {words}); {complete}; echo ${{COMPREPLY[*]}}");
        // A completion gives up if the cluster is slow.
        eventually("the name is offered", || {
            let found = bash(root, &line)?;
            ensure!(found.trim() == offered, "{words}: {found}");
            Ok(())
        })
        .await?;
    }
    // Zsh and fish get all candidates from the program.
    let offers = |words: &str| bash(root, &format!("ika --complete-word {words}"));
    ensure!(offers("s3 bucket pu")?.starts_with("public\t"));
    eventually("the name is offered", || {
        let found = offers("s3 bucket public ''")?;
        ensure!(found == "bucket\t\n", "{found}");
        Ok(())
    })
    .await
}

#[test]
fn a_bucket_is_published_measured_completed_and_read_from_its_backup() -> Result<()> {
    in_own_network("everyday::a_bucket_is_published_measured_completed_and_read_from_its_backup", async {
        let directory = temporary_folder()?;
        let (root, data, s3) = (directory.path(), directory.path().join("data"), S3::local());
        let _processes = Processes { folder: data.clone() };
        let running = Running::start(server(&[&data])?.args(["--host", "one"])).await?;
        bash(root, "ika s3 bucket create bucket && ika s3 bucket create other && ika s3 bucket rm other")?;
        s3.put("large", 10 * MIB)?;
        s3.put("site/page", 9)?;
        check_public_bucket(root)?;

        bash(root, "head -c 4M /dev/urandom >raw && ika image import raw disk && ika fs volume create home")?;
        let used = |kind, name, bytes: u64| json!({ "kind": kind, "name": name, "bytes_used": bytes });
        let expected =
            [used("bucket", "bucket", 10 * MIB + 9), used("image", "rbd/disk", 4 * MIB), used("volume", "home", 0)];
        eventually("all three are measured", || {
            let usage = ika(&data, "du")?;
            ensure!(usage == json!(expected), "{usage}");
            Ok(())
        })
        .await?;
        check_completion(root).await?;

        bash(root, "echo a long passphrase >passphrase && ika remote add safe $PWD/safe --passphrase-file passphrase")?;
        bash(root, "ika backup create safe bucket:bucket && ika backup get safe bucket:bucket site/page page")?;
        ensure!(fs::read(root.join("page"))? == b"site/page");
        is_refused(root, "ika backup get safe bucket:bucket large page", "page exists")?;
        is_refused(root, "ika backup get safe bucket:bucket large -", "expected the name of a new file")?;
        is_refused(root, "ika backup get safe bucket:bucket site/ new", "expected one file or object")?;
        is_refused(root, "ika backup get safe bucket:bucket absent new", "the backup has no `absent`")?;
        running.stop()?;
        bash(
            root,
            "ika backup get $PWD/safe bucket:bucket large large --passphrase-file passphrase && ! ls new *.part",
        )?;
        ensure!(fs::read(root.join("large"))? == S3::content("large", 10 * MIB));
        Ok(())
    })
}

#[test]
fn a_file_returns_from_the_backup_of_a_volume_and_backups_on_that_volume_are_warned_of() -> Result<()> {
    if !Path::new("/dev/fuse").exists() {
        tests_kit::skip("needs /dev/fuse");
        return Ok(());
    }
    in_own_network(
        "everyday::a_file_returns_from_the_backup_of_a_volume_and_backups_on_that_volume_are_warned_of",
        async {
            let directory = temporary_folder()?;
            let (root, data) = (directory.path(), directory.path().join("data"));
            let _processes = Processes { folder: data.clone() };
            let running = Running::start(server(&[&data])?.args(["--bucket", "bucket"])).await?;
            bash(root, "ika fs volume create home && mkdir files && ika mount home files >/dev/null 2>&1")?;
            let _mount = Mount(root.join("files"));
            bash(
                root,
                "mkdir files/notes && echo text >files/notes/sparse && truncate -s 9M files/notes/sparse && sync files/notes/*",
            )?;
            bash(
                root,
                "echo a long passphrase >passphrase && ika remote add safe $PWD/safe --passphrase-file passphrase",
            )?;
            bash(root, "ika backup create safe volume:home && ika backup get safe volume:home /notes/sparse sparse")?;
            bash(root, "cmp sparse files/notes/sparse")?;
            is_refused(root, "ika backup get safe volume:home notes new", "expected one file or object")?;
            let said = bash(
                root,
                "ika remote add own $PWD/files/own --passphrase-file passphrase 2>&1; ika backup create own bucket:bucket 2>&1",
            )?;
            ensure!(said.contains("of this cluster"), "{said}");
            bash(root, "umount files")?;
            running.stop()
        },
    )
}

#[test]
fn only_a_confirmed_command_deletes_the_data_of_a_whole_stopped_server() -> Result<()> {
    in_own_network("everyday::only_a_confirmed_command_deletes_the_data_of_a_whole_stopped_server", async {
        let directory = temporary_folder()?;
        let [first, second] = ["first", "second"].map(|name| directory.path().join(name));
        let _processes = Processes { folder: first.clone() };
        let delete = |directories: &[&Path]| {
            let mut command = server(directories)?;
            command.args(["--uninstall", "--delete-data", "--yes-i-really-mean-it"]);
            anyhow::Ok(command)
        };
        let running = Running::start(server(&[&first, &second])?.args(["--bucket", "bucket"])).await?;
        ika(&first, "fs volume create home")?;
        refuses(&mut delete(&[&first, &second])?, "stop the server before you delete its data")?;
        running.stop()?;
        refuses(&mut delete(&[&first])?, "second belongs to this server too")?;
        for options in [&["--uninstall", "--delete-data"][..], &["--delete-data", "--yes-i-really-mean-it"]] {
            ensure!(server(&[&first, &second])?.args(options).output()?.status.code() == Some(2), "{options:?}");
        }
        let names = "thesis.txt mon.c osd.7 osd-notes/a mon.d/a nfs.conf client.pem client.ada.keyring ceph.conf \
                     backups/config backups/monitors.txt log/web.log etc/hosts";
        let own: Vec<_> = names.split_whitespace().flat_map(|name| [first.join(name), second.join(name)]).collect();
        for path in &own {
            fs::create_dir_all(path.with_file_name("")).and_then(|()| fs::write(path, "mine"))?;
        }
        let said = String::from_utf8(stdout(delete(&[&second, &first])?.output()?)?)?;
        ensure!(said.contains("thesis.txt") && said.contains("backups/config"), "{said}");
        for path in &own {
            fs::remove_file(path).with_context(|| format!("{} was deleted", path.display()))?;
        }
        bash(directory.path(), "rmdir {first,second}/{osd-notes,mon.d,backups,log,etc}")?;
        refuses(&mut delete(&[&first, &second])?, "holds no server")?;
        run(&format!("rmdir '{}' '{}'", first.display(), second.display()))
    })
}
