//! Import, export and diffs at the command line.

use std::{fs, io::Write, os::unix::fs::MetadataExt, process::Stdio};

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use serde_json::json;

use super::{
    fixture::{MIB, Site, noise, signal},
    nbd_client::NbdClient,
};

/// Creates `source` with the snapshots `a` and `b`, and returns their contents and the image's.
fn history(site: &Site) -> Result<[Vec<u8>; 3]> {
    let a = site.sparse_file("disk", 20 * MIB + 7, &[(5, 9000), (4 * MIB - 10, MIB), (20 * MIB, 7)])?;
    site.image("import disk source")?;
    site.image("snap create source@a")?;
    site.image("snap protect source@a")?;
    let server = site.nbd("--port 0")?;
    let (mut client, mut b) = (NbdClient::open(server.address(), "test/source")?, a.clone());
    client.scribble(&mut b, 9 * MIB, 12_345)?;
    client.trim(4 * MIB, 4 * MIB)?;
    b[4 * MIB..8 * MIB].fill(0);
    // What a shrink removes must not come back.
    site.image("resize source --size 10 --allow-shrink")?;
    site.image("resize source --size 24")?;
    b.truncate(10 * MIB);
    b.resize(24 * MIB, 0);
    site.image("snap create source@b")?;
    let mut head = b.clone();
    client.scribble(&mut head, 0, 100)?;
    site.image("resize source --size 12 --allow-shrink")?;
    head.truncate(12 * MIB);
    server.stop().map(|()| [a, b, head])
}

#[tokio::test]
async fn images_move_with_their_snapshots() -> Result<()> {
    let site = Site::start().await?;
    let [a, b, head] = history(&site)?;
    site.image("image-meta set source owner ada")?;

    site.image("export source@a a.raw")?;
    ensure!(fs::read(site.path("a.raw"))? == a && fs::metadata(site.path("a.raw"))?.blocks() * 512 < 2 * MIB as u64);
    site.refused("export source a.raw", b"", "already exists")?;
    site.image_with_input("import - piped", &b)?;
    site.expect_content("piped", &b)?;
    ensure!(site.json("du piped")?["total_used_size"] == 8 * MIB, "zeroes in a stream take no space");
    site.image("cp source@b copy")?;
    site.expect_content("copy", &b)?;

    let export = site.image("export --export-format 2 source -")?;
    site.refused("import --export-format 2 - whole", &export[..export.len() - 1], "truncated")?;
    site.image_with_input("import --export-format 2 - whole", &export)?;
    ensure!(site.json("snap ls whole")?[0]["protected"] == "true");
    ensure!(site.json("image-meta list whole")? == json!({ "owner": "ada" }));
    site.image("create shared --size 1 --image-shared")?;
    site.image_with_input(
        "import --export-format 2 - still-shared",
        &site.image("export --export-format 2 shared -")?,
    )?;
    let features = |image: &str| site.json(&format!("info {image}")).map(|info| info["features"].clone());
    ensure!(features("still-shared")? == features("shared")? && features("shared")? != features("whole")?);

    site.image("create backup --size 1")?;
    for selection in ["source@a", "--from-snap a source@b", "--from-snap b source"] {
        site.image_with_input("import-diff - backup", &site.image(&format!("export-diff {selection} -"))?)?;
    }
    for image in ["source", "whole", "backup"] {
        site.expect_content(&format!("{image}@a"), &a)?;
        site.expect_content(&format!("{image}@b"), &b)?;
        site.expect_content(image, &head)?;
    }
    ensure!(site.json("ls")? == json!(["backup", "copy", "piped", "shared", "source", "still-shared", "whole"]));
    Ok(())
}

#[tokio::test]
async fn a_bad_diff_or_an_interrupt_leaves_no_wrong_image() -> Result<()> {
    let site = Site::start().await?;
    let [a, b, _] = history(&site)?;
    let diff = site.image("export-diff --from-snap a source@b -")?;
    site.image("cp source@a backup")?;
    site.refused("import-diff - backup", &diff, "base")?;
    site.image("snap create backup@a")?;

    let truncated = &diff[..diff.len() - 1];
    fs::write(site.path("truncated"), truncated)?;
    site.refused("import-diff truncated backup", b"", "truncated")?;
    site.refused("import-diff disk backup", b"", "banner")?;
    site.expect_content("backup", &a)?;

    site.image_with_input("import-diff - backup", b"rbd diff v1\nf\x01\0\0\0aw\0\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0!e")?;
    site.refused("import-diff - backup", &diff, "differs at byte 0")?;
    site.image("snap rollback backup@a")?;
    site.refused("import-diff - backup", truncated, "truncated")?;
    site.refused("info backup@b", b"", "b")?;
    site.image_with_input("import-diff - backup", &diff)?;
    site.refused("import-diff - backup", &diff, "already exists")?;
    site.expect_content("backup@a", &a)?;
    site.expect_content("backup@b", &b)?;

    let mut import = site.command("image import - test/partial").stdin(Stdio::piped()).spawn()?;
    // A pipe holds far less than this, so the import has begun when the write returns.
    let mut input = import.stdin.take().context("stdin is a pipe")?;
    input.write_all(&noise(1, 9 * MIB))?;
    signal(&import, Signal::SIGINT)?;
    ensure!(import.wait()?.code() == Some(1));
    ensure!(site.json("ls")? == json!(["backup", "source"]), "an interrupted import leaves nothing");
    Ok(())
}
