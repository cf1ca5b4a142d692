//! The object browser, in headless Chromium: folders, selections, the search and previews.

use std::{collections::BTreeSet, fs, path::Path};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tests_compat::{Browser, Tool, Tools};

use super::{
    page::{FILE_NAME, apply, call, change, click, close, go, has_text, preview, shows, status, take_pictures},
    s3_users::Curl,
    server::Server,
};

const ODD_NAMES: [&str; 7] =
    [FILE_NAME, "a+b &c=%2F", " spaces  ", "line\nbreak\t\"'\\", "Größe/写真 🦑.txt", ".hidden", "..."];

/// Holds the page's batches until `release()`, and counts how many run at once.
const GATE: &str = "const send = window.fetch;
    const open = new Promise((done) => { window.release = done; });
    window.running = window.mostRunning = 0;
    window.fetch = async (target, options) => {
        if (options?.method !== 'PUT') return send(target, options);
        window.mostRunning = Math.max(window.mostRunning, ++window.running);
        await open;
        return send(target, options).finally(() => { window.running--; });
    };";

fn write(path: &Path, content: impl AsRef<[u8]>) -> Result<()> {
    fs::create_dir_all(path.parent().context("a parent")?)?;
    Ok(fs::write(path, content)?)
}

fn encoded(text: &str) -> String {
    text.bytes().map(|byte| format!("%{byte:02X}")).collect()
}

/// All keys of the bucket.
async fn keys(browser: &Browser) -> Result<BTreeSet<String>> {
    let mut keys = BTreeSet::new();
    let mut token = String::new();
    loop {
        let route = format!("s3/buckets/photos/objects?recursive=true&token={}", encoded(&token));
        let (_, reply) = call(browser, "GET", &route, Value::Null).await?;
        let objects = reply["result"]["objects"].as_array().with_context(|| reply.to_string())?;
        keys.extend(objects.iter().filter_map(|object| object["key"].as_str().map(str::to_owned)));
        let Some(next) = reply["result"]["next_token"].as_str() else { return Ok(keys) };
        token = next.to_owned();
    }
}

/// Waits until the table has these names.
async fn lists(browser: &Browser, names: &[&str]) -> Result<()> {
    let shown = "JSON.stringify([...document.querySelectorAll('#s3-objects td.text')].map((cell) => cell.textContent))";
    browser.wait_until(&format!("{shown} === JSON.stringify({})", json!(names))).await.map(drop)
}

/// Waits for the end of a transfer, however long it takes while it makes progress. Returns the dialog's text.
async fn end_of_transfer(browser: &Browser) -> Result<String> {
    let text = "document.querySelector('.progress')?.innerText";
    let has_ended = "document.querySelector('[data-phase=ended]') !== null";
    while browser.value(has_ended).await? != true {
        let earlier = browser.value(text).await?;
        browser.wait_until(&format!("{has_ended} || {text} != {earlier}")).await?;
    }
    Ok(browser.value(text).await?.as_str().context("text")?.to_owned())
}

/// Presses the button that continues a transfer, which must then complete.
async fn retry(browser: &Browser) -> Result<()> {
    // The page has rendered the new phase when a task has run.
    browser
        .value("new Promise((done) => setTimeout(done, 0, document.querySelector('[data-button=retry]').click()))")
        .await?;
    let text = end_of_transfer(browser).await?;
    ensure!(browser.value("document.querySelector('[data-button=retry]')").await?.is_null(), "{text}");
    close(browser).await
}

/// Makes the bucket refuse an action for the objects in folders named `locked`.
async fn deny(browser: &Browser, action: &str) -> Result<()> {
    let deny =
        json!({ "Effect": "Deny", "Principal": "*", "Action": action, "Resource": "arn:aws:s3:::photos/*/locked/*" });
    let policy = json!({ "Version": "2012-10-17", "Statement": [deny] }).to_string();
    ensure!(status(browser, "POST", "s3/buckets/photos/policy", json!({ "policy": policy })).await? == 200);
    Ok(())
}

async fn allow(browser: &Browser) -> Result<()> {
    ensure!(status(browser, "DELETE", "s3/buckets/photos/policy", Value::Null).await? == 200);
    Ok(())
}

#[tokio::test]
async fn a_user_uploads_previews_and_deletes_folders() -> Result<()> {
    let tools = Tools::new()?;
    let Some(curl) = tools.find(Tool::Curl) else { return Ok(()) };
    let server = Server::start().await?;
    let root = server.root_client(&curl);
    root.send("s3", "photos", &["-X", "PUT"])?;
    let Some(browser) = server.browser(&tools).await? else { return Ok(()) };
    go(&browser, "s3/photos").await?;

    let album = check_folder_upload(&browser, &server, &root).await?;
    check_drop_and_retry(&browser, server.scratch()).await?;
    check_search(&browser).await?;
    check_previews(&browser, &root, server.scratch()).await?;
    check_deletions(&browser, &root, album).await?;
    let errors = browser.console_errors().await?;
    ensure!(errors.is_empty() && browser.value("window.injected").await?.is_null(), "{errors:?}");
    // A batch has one entry, so that a folder does not push the other entries out of the cluster log.
    let log = server.json(&["log", "last", "1000"])?.to_string();
    let entries = log.matches("PUT /api/v1/s3/buckets/{bucket}/objects").count();
    ensure!((1..=album / 100 + 4).contains(&entries), "{log}");
    Ok(())
}

/// Returns the number of files.
async fn check_folder_upload(browser: &Browser, server: &Server, root: &Curl<'_>) -> Result<usize> {
    let numbered = (0..tests_kit::count(210, 5000)).map(|number| format!("{}/{number}.txt", number % 3));
    let names = numbered.chain(ODD_NAMES.map(str::to_owned));
    let expected: BTreeSet<String> = names.map(|name| format!("album/{name}")).collect();
    for key in &expected {
        write(&server.scratch().join(key), key)?;
    }
    browser.run(GATE).await?;
    let folder = server.scratch().join("album");
    let fields = [("folder", folder.to_str().context("UTF-8")?)];
    let effect = preview(browser, "[data-action='Upload folder']", &fields).await?;
    ensure!(effect.ends_with("will be stored in photos/album/."), "{effect}");

    click(browser, "dialog [type=submit]:enabled").await?;
    browser.wait_until("window.running === 2").await?;
    browser.type_into("[data-button=stop]", "\u{e00c}").await?;
    click(browser, "[data-button=stop]").await?;
    browser.run("window.release()").await?;
    let text = end_of_transfer(browser).await?;
    ensure!(text.starts_with("200 of ") && text.contains("Stopped"), "{text}");
    ensure!(keys(browser).await?.len() == 200);
    take_pictures(browser, "upload-stopped").await?;
    retry(browser).await?;
    ensure!(browser.value("window.mostRunning").await? == 2);

    ensure!(keys(browser).await? == expected);
    for key in ODD_NAMES.iter().chain(&["0/0.txt", "2/209.txt"]).map(|name| format!("album/{name}")) {
        let route = format!("s3/buckets/photos/object?key={}", encoded(&key));
        ensure!(call(browser, "GET", &route, Value::Null).await? == (200, json!(key)), "{key}");
    }
    ensure!(root.send("s3", "photos/album/1/1.txt", &["-I"])?.contains("text/plain"));
    lists(browser, &["album/"]).await?;
    Ok(expected.len())
}

async fn check_drop_and_retry(browser: &Browser, scratch: &Path) -> Result<()> {
    let dropped = scratch.join("dropped");
    for name in ["album/0/0.txt", "inbox/a", "inbox/locked/b", "note"] {
        write(&dropped.join(name), name)?;
    }
    write(&dropped.join("empty"), "")?;
    deny(browser, "s3:PutObject").await?;
    browser.drop_files(&["album", "inbox", "note", "empty"].map(|name| dropped.join(name))).await?;
    has_text(browser, "dialog .effect", "5 files with 38 B will be stored in photos/, replacing an object of 13 B")
        .await?;
    click(browser, "dialog [type=submit]:enabled").await?;
    let text = end_of_transfer(browser).await?;
    ensure!(text.starts_with("4 of 5 objects uploaded") && text.contains("inbox/locked/b AccessDenied"), "{text}");
    take_pictures(browser, "upload-failed").await?;
    allow(browser).await?;
    retry(browser).await?;
    ensure!(keys(browser).await?.contains("inbox/locked/b"));
    lists(browser, &["album/", "inbox/", "empty", "note"]).await
}

async fn check_search(browser: &Browser) -> Result<()> {
    browser.type_into("[name=search]", "in").await?;
    lists(browser, &["inbox/"]).await?;
    browser.type_into("[name=search]", "box/l").await?;
    lists(browser, &["inbox/locked/"]).await?;
    browser.type_into("[name=search]", "x").await?;
    shows(browser, "No name here begins with inbox/lx").await?;
    go(browser, "s3/photos/album%2F").await?;
    click(browser, "[aria-label='Select album/1/']").await?;
    take_pictures(browser, "objects").await?;
    browser.type_into("[name=search]", "a+b &").await?;
    lists(browser, &[ODD_NAMES[1]]).await
}

/// A BMP file with one red pixel.
fn red_pixel() -> Vec<u8> {
    let fields: [u32; 14] = [58, 0, 54, 40, 1, 1, 1 | 24 << 16, 0, 4, 0, 0, 0, 0, 0x00ff_0000];
    b"BM".iter().copied().chain(fields.into_iter().flat_map(u32::to_le_bytes)).collect()
}

async fn check_previews(browser: &Browser, root: &Curl<'_>, scratch: &Path) -> Result<()> {
    let svg = "<svg xmlns='http://www.w3.org/2000/svg' onload='top.injected=1'><script>top.injected=1</script></svg>";
    let html = "<img src=x onerror='top.injected=1'><script>top.injected=1</script>";
    let mut huge = red_pixel();
    huge.resize((16 << 20) + 1, 0);
    let cases = [
        ("drawing.svg", "image/svg+xml", svg.as_bytes().to_vec(), svg),
        ("page.html", "text/html", html.as_bytes().to_vec(), html),
        ("page.png", "image/png", html.as_bytes().to_vec(), html),
        ("page.gif", "text/html", format!("GIF89a{html}").into_bytes(), "cannot decode this image"),
        ("pixel.html", "text/html", red_pixel(), "1 × 1 pixels"),
        ("huge.bmp", "image/bmp", huge, "more than 16.0 MiB have no preview"),
        ("long.txt", "text/plain", "€\n".repeat(100_000).into_bytes(), "ends after 256 KiB"),
        ("windows.txt", "text/plain", b"\xff\xfeG\0r\0\xfc\0\xdf\0".to_vec(), "Grüß"),
        ("program", "text/plain", vec![1, 0, 2], "neither text nor an image"),
    ];
    let file = scratch.join("content");
    for (name, kind, content, _) in &cases {
        fs::write(&file, content)?;
        let arguments = ["-T", file.to_str().context("UTF-8")?, "-H", &format!("Content-Type: {kind}")];
        root.send("s3", &format!("photos/views/{name}"), &arguments)?;
    }
    go(browser, "s3/photos/views%2F").await?;
    for (name, _, _, expected) in &cases {
        click(browser, &format!("tr:has([download='{name}']) [data-action=Preview]")).await?;
        has_text(browser, "dialog", expected).await?;
        let active = "document.querySelector('dialog :is(script, svg, img, iframe, object, embed)')";
        ensure!(browser.value(active).await?.is_null(), "{name}");
        if *name == "pixel.html" {
            let pixel = "document.querySelector('dialog canvas').getContext('2d').getImageData(0, 0, 1, 1).data.join()";
            browser.wait_until(&format!("{pixel} === '255,0,0,255'")).await?;
        }
        take_pictures(browser, &format!("preview-{name}")).await?;
        close(browser).await?;
    }
    Ok(())
}

async fn check_deletions(browser: &Browser, root: &Curl<'_>, album: usize) -> Result<()> {
    click(browser, "th [type=checkbox]").await?;
    change(browser, "[data-action='Delete selected']", &[], "9 objects with 16.4 MiB will be deleted").await?;
    shows(browser, "No objects").await?;

    // Neither a name that begins like the folder's, nor an object that arrives after the count is deleted.
    root.send("s3", "photos/album.zip", &["-X", "PUT", "-d", "kept"])?;
    go(browser, "s3/photos").await?;
    deny(browser, "s3:DeleteObject").await?;
    for key in ["album/", "inbox/", "note"] {
        click(browser, &format!("[aria-label='Select {key}']")).await?;
    }
    has_text(browser, ".selection", "3 selected").await?;
    let effect = preview(browser, "[data-action='Delete selected']", &[]).await?;
    ensure!(effect.replace(',', "").starts_with(&format!("{} objects", album + 3)), "{effect}");
    root.send("s3", "photos/album/late", &["-X", "PUT", "-d", "kept"])?;
    click(browser, "dialog [type=submit]:enabled").await?;
    let text = end_of_transfer(browser).await?;
    ensure!(text.contains("1 object failed") && text.contains("inbox/locked/b AccessDenied"), "{text}");
    allow(browser).await?;
    retry(browser).await?;
    let left = keys(browser).await?;
    ensure!(left.iter().eq(["album.zip", "album/late", "empty"]), "{left:?}");

    lists(browser, &["album/", "album.zip", "empty"]).await?;
    ensure!(preview(browser, "[data-action=Delete]", &[]).await?.starts_with("1 object with 4 B"));
    apply(browser).await?;
    lists(browser, &["album.zip", "empty"]).await
}
