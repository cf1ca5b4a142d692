//! The guards that the monitors cannot apply hold in every front end.

use std::process::Command;

use anyhow::{Result, ensure};
use serde_json::json;
use tests_compat::{Tool, Tools, run};

use crate::{
    dashboard::url_of,
    libraries::{Libraries, output},
    python_package,
};

const REMOVAL: &str = "osd pool rm needed needed --yes-i-really-really-mean-it";
const REFUSAL: &str = "in use by image 'test/split', whose data is there";

const LIBRADOS: &str = r#"
import errno, json, rados, sys
cluster = rados.Rados(conffile="")
cluster.connect()
named = {"prefix": "osd pool delete", "pool": "needed", "pool2": "needed", "yes_i_really_really_mean_it": True}
for command in [named, {"prefix": sys.argv[1]}]:
    code, _, status = cluster.mon_command(json.dumps(command), b"")
    assert code == -errno.EBUSY, (code, status)
try:
    cluster.delete_pool("needed")
except rados.ObjectBusy:
    print(status)
"#;

const PYTHON: &str = r"
import ika, sys
try:
    ika.connect().command(*sys.argv[1].split())
except ika.Error as error:
    print(error)
";

#[tokio::test]
async fn every_front_end_keeps_a_needed_pool() -> Result<()> {
    let tools = Tools::new()?;
    let (Some(curl), Some(_)) = (tools.find(Tool::Curl), tools.find(Tool::PythonRados)) else { return Ok(()) };
    let libraries = Libraries::start().await?;
    let (cluster, client) = (&libraries.cluster, libraries.cluster.connect().await?);
    let ika = |line: &str| cluster.ika(&line.split(' ').collect::<Vec<_>>());
    for line in [
        "config set mon mon_allow_pool_delete true",
        "osd pool create needed 1",
        "image create test/split --size 1 --data-pool needed",
    ] {
        ensure!(ika(line)?.status.success(), "{line}");
    }

    let mut manager = tokio::process::Command::new(cluster.program());
    manager.args("mgr run --id y --data mgr.y --log mgr.log --dashboard-port 0 --config".split(' '));
    let _manager =
        manager.arg(cluster.path().join("ika.toml")).current_dir(cluster.scratch()).kill_on_drop(true).spawn()?;
    client.wait_for(|map| map.managers.standbys.contains_key("y")).await?;
    client.command_line(&["mgr", "fail"], "").await?;
    let url = url_of(&client).await?;
    let rest = |path: &str, options: [&str; 2]| {
        let mut command = Command::new(&curl);
        command.args("-sS --noproxy * -b jar -c jar -H X-Requested-With:curl".split(' ')).args(options);
        output(command.arg(format!("{url}api/{path}")).current_dir(cluster.scratch()))
    };
    let password = cluster.ika_json(&["dashboard", "user", "create", "ada", "--role", "admin"])?["password"].take();
    rest("login", ["--json", &json!({ "user": "ada", "password": password }).to_string()])?;

    for (front_end, reply) in [
        ("CLI", String::from_utf8(ika(REMOVAL)?.stderr)?),
        ("REST", rest("v1/pools/needed?pool2=needed&yes_i_really_really_mean_it=true", ["-X", "DELETE"])?),
        ("librados", output(libraries.command("/usr/bin/python3").args(["-c", LIBRADOS, REMOVAL]))?),
        ("Python", output(python_package::install(cluster)?().args(["-c", PYTHON, REMOVAL]))?),
    ] {
        ensure!(reply.contains(REFUSAL), "{front_end}: {reply}");
    }
    // The stand-in for Ceph's `rados` follows Ceph's variables, and takes options before its subcommand.
    for line in ["--id admin -p needed ls", "-p needed list-inconsistent-pg needed"] {
        run(libraries.command("rados").env("IKA_CONFIG", "/another").args(line.split(' ')))?;
    }

    ensure!(ika(&format!("{REMOVAL} --force"))?.status.success());
    ensure!(client.refresh_map().await?.pool_by_name("needed").is_none());
    Ok(())
}
