//! Every text file that an operator supplies is read as editors save it, or refused with its name and the cause.

use std::{
    fs,
    process::{Command, Output},
};

use anyhow::{Context, Result, ensure};
use tests_daemons::TestCluster;

use crate::new_host::{NewHost, expect, new_token, text};

/// The text with a BOM and CRLF, with CR alone, and as UTF-16.
fn saved_forms(plain: &str) -> [Vec<u8>; 3] {
    let windows = format!("\u{feff}{}", plain.replace('\n', "\r\n"));
    let utf16 = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    [windows.into(), plain.replace('\n', "\r").into(), utf16]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn text_files_are_read_as_editors_save_them() -> Result<()> {
    let cluster = TestCluster::start_sized(1, 1, 1 << 30).await?;
    let path = |name: &str| text(&cluster.scratch().join(name)).to_owned();
    let (file, binary, compiled) = (path("saved"), path("binary"), path("compiled"));
    let run = |content: &[u8], arguments: &[&str]| -> Result<Output> {
        fs::write(&file, content)?;
        let mut ika = Command::new(cluster.program());
        Ok(ika
            .args(arguments)
            .env("IKA_CONFIG", cluster.path().join("ika.toml"))
            .stdin(fs::File::open(&file)?)
            .output()?)
    };
    let config = fs::read_to_string(cluster.path().join("ika.toml"))?;
    let keyring = fs::read_to_string(cluster.path().join("client.admin.keyring"))?;
    let token = new_token(&cluster, "1h")?.0 + "\n";
    expect(&cluster.ika(&["osd", "getcrushmap", "-o", &binary])?, 0, "")?;
    let crush = String::from_utf8(cluster.ika(&["crushtool", "-d", &binary])?.stdout)?;
    let compile = ["crushtool", "-c", &file, "-o", &compiled];
    expect(&run(crush.as_bytes(), &compile)?, 0, "")?;
    let expected = fs::read(&compiled)?;

    let monitor = client::Config::parse(&config)?.monitors[0].to_string();
    let host = NewHost::of(&cluster, "other")?;
    let join = ["join", "--data", text(host.data()), "--mon", &monitor, "--osd-size", "1G", "--dry-run"];
    let readers: [(&str, &[&str], &str); 7] = [
        (&config, &["--config", &file, "health"], &file),
        (&keyring, &["--keyring", &file, "health"], &file),
        (&keyring, &["auth", "import", "-i", &file], "keyring"),
        (&token, &[&join[..], &["--token-file", &file]].concat(), &file),
        (&token, &[&join[..], &["--token", "-"]].concat(), "standard input"),
        (&crush, &compile, &file),
        (&crush, &["osd", "setcrushmap", "-i", &file], "CRUSH"),
    ];
    for (plain, arguments, name) in readers {
        for form in saved_forms(plain) {
            expect(&run(&form, arguments)?, 0, "").with_context(|| arguments.join(" "))?;
            ensure!(fs::read(&compiled)? == expected, "the CRUSH text compiles to the same map");
        }
        let refused = run(&[b"# caf\xe9\n", plain.as_bytes()].concat(), arguments)?;
        let message = String::from_utf8_lossy(&refused.stderr);
        let is_explained = message.contains(name) && message.contains("line 1 has the byte 0xe9");
        ensure!(!refused.status.success() && is_explained, "{arguments:?}: {message}");
    }
    for empty in ["", "\u{feff}", "# only a comment\r\n"] {
        expect(&run(empty.as_bytes(), &compile)?, 1, "the CRUSH map is empty")?;
    }
    expect(&run(b"# only a comment\r", &["osd", "setcrushmap", "-i", &file])?, 2, "the CRUSH map is empty")?;
    expect(&run(b"", &["osd", "setcrushmap", "-i", "/dev/zero"])?, 2, "/dev/zero is too large")?;

    let client = cluster.connect().await?;
    for form in saved_forms("eight or more\n") {
        expect(&run(&form, &["dashboard", "password", "--stdin"])?, 0, "")?;
        ensure!(client.dashboard_password().await?.is_some_and(|hash| hash.matches("eight or more")));
    }
    Ok(())
}
