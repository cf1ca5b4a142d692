//! qemu-img, libnbd's tools and fio against the NBD server.

use std::{fs, path::Path, process::Command};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tests_compat::{Tool, Tools, run};

use super::fixture::{MIB, Site};

fn output(site: &Site, program: &Path, line: &str) -> Result<String> {
    let output = run(Command::new(program).args(line.split_whitespace()).current_dir(site.cluster.scratch()))?;
    Ok(String::from_utf8(output.stdout)?)
}

#[tokio::test]
async fn qemu_libnbd_and_fio_use_an_image() -> Result<()> {
    let tools = Tools::new()?;
    let found = [Tool::QemuImg, Tool::Nbdcopy, Tool::Nbdinfo, Tool::Fio].map(|tool| tools.find(tool));
    let [Some(qemu), Some(nbdcopy), Some(nbdinfo), Some(fio)] = found else { return Ok(()) };
    let site = Site::start().await?;
    run(&mut site.command("osd erasure-code-profile set small k=2 m=1"))?;
    run(&mut site.command("osd pool create data 8 erasure small"))?;
    let content = site.sparse_file("disk", 32 * MIB, &[(0, 70_001), (7 * MIB, 2 * MIB), (32 * MIB - 3, 3)])?;
    let server = site.nbd("--port 0")?;
    for (name, layout) in [("plain", ""), ("split", "--data-pool data")] {
        site.image(&format!("create {name} --size 32 {layout}"))?;
        let uri = format!("{}/test/{name}", server.uri);
        output(&site, &qemu, &format!("convert -n -f raw -O raw disk {uri}"))?;
        output(&site, &qemu, &format!("compare -f raw -F raw disk {uri}"))?;
        let map: Vec<Value> = serde_json::from_str(&output(&site, &nbdinfo, &format!("--map --json {uri}"))?)?;
        let map: Value = map.iter().map(|extent| json!([extent["offset"], extent["length"], extent["type"]])).collect();
        ensure!(map == json!([[0, 12 * MIB, 0], [12 * MIB, 16 * MIB, 3], [28 * MIB, 4 * MIB, 0]]), "{map}");

        site.image(&format!("snap create {name}@before"))?;
        let job = "--rw=randwrite --bsrange=512-64k --io_size=8m --iodepth=16 --verify=crc32c --verify_fatal=1";
        output(&site, &fio, &format!("--name=verify --ioengine=nbd --uri={uri} {job}"))?;
        output(&site, &nbdcopy, &format!("{uri}@before {name}.copy"))?;
        ensure!(fs::read(site.path(&format!("{name}.copy")))? == content, "the snapshot changed");
        ensure!(output(&site, &nbdcopy, &format!("disk {uri}@before")).is_err(), "a snapshot is read-only");
        output(&site, &nbdcopy, &format!("--connections=4 disk {uri}"))?;
        site.expect_content(name, &content)?;
    }
    let listed: Value = serde_json::from_str(&output(&site, &nbdinfo, &format!("--list --json {}", server.uri))?)?;
    let exports = listed["exports"].as_array().context("a list of exports")?;
    ensure!(exports.iter().map(|export| &export["export-name"]).eq(["test/plain", "test/split"]), "{listed}");
    for ability in ["can_multi_conn", "can_fua", "can_trim", "can_zero", "can_flush", "can_df"] {
        ensure!(exports[0][ability] == true, "{ability}: {listed}");
    }
    let missing = output(&site, &qemu, &format!("info {}/test/absent", server.uri)).unwrap_err().to_string();
    ensure!(missing.contains("does not exist"), "{missing}");
    server.stop()?;
    ensure!(site.json("lock ls plain")? == json!([]), "a clean shutdown releases the lock");
    Ok(())
}

#[tokio::test]
async fn tls_admits_only_clients_of_the_authority() -> Result<()> {
    let tools = Tools::new()?;
    let [Some(qemu), Some(openssl)] = [Tool::QemuImg, Tool::Openssl].map(|tool| tools.find(tool)) else {
        return Ok(());
    };
    let site = Site::start().await?;
    let issue = |name: &str, signer: &str| {
        let key = format!("-newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -keyout {name}-key.pem");
        let leaf = "-addext basicConstraints=critical,CA:FALSE -addext subjectAltName=IP:127.0.0.1";
        let signed = if signer.is_empty() {
            String::new()
        } else {
            format!("-CA {signer}-cert.pem -CAkey {signer}-key.pem {leaf}")
        };
        let subject = name.replace('/', "-");
        output(&site, &openssl, &format!("req -x509 -days 2 -subj /CN={subject} {key} -out {name}-cert.pem {signed}"))
    };
    for directory in ["good", "foreign", "anonymous"] {
        fs::create_dir(site.path(directory))?;
    }
    for (name, signer) in
        [("ca", ""), ("other", ""), ("server", "ca"), ("good/client", "ca"), ("foreign/client", "other")]
    {
        issue(name, signer)?;
    }
    // QEMU checks its own certificate against this file too.
    let authorities = fs::read_to_string(site.path("ca-cert.pem"))? + &fs::read_to_string(site.path("other-cert.pem"))?;
    site.sparse_file("disk", MIB, &[(100, 5000)])?;
    site.image("import disk disk")?;
    let server =
        site.nbd("--port 0 --tls-cert server-cert.pem --tls-key server-key.pem --tls-client-ca ca-cert.pem")?;
    let (host, port) = server.address().split_once(':').context("an address")?;
    for (directory, is_admitted) in [("good", true), ("foreign", false), ("anonymous", false)] {
        fs::write(site.path(&format!("{directory}/ca-cert.pem")), &authorities)?;
        let credentials = format!("--object tls-creds-x509,id=tls,endpoint=client,dir={directory}");
        let export = format!("driver=nbd,host={host},port={port},export=test/disk,tls-creds=tls");
        let compared =
            output(&site, &qemu, &format!("compare {credentials} --image-opts {export} driver=file,filename=disk"));
        ensure!(compared.is_ok() == is_admitted, "{directory}: {compared:?}");
    }
    let plain = output(&site, &qemu, &format!("info nbd://{host}:{port}/test/disk")).unwrap_err().to_string();
    ensure!(plain.contains("TLS"), "{plain}");
    server.stop()?;

    let server = site.nbd("--socket nbd.sock --read-only")?;
    let uri = server.uri.replace(":///", ":///test/disk");
    output(&site, &qemu, &format!("compare -f raw -F raw disk {uri}"))?;
    ensure!(output(&site, &qemu, &format!("convert -n -f raw -O raw disk {uri}")).is_err(), "the server is read-only");
    server.stop()
}
