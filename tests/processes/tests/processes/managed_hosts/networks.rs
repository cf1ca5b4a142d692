//! The procedures of docs/operating/network.md, and the options of managed daemons.

use std::net::IpAddr;

use client::Pool;
use telemetry::clock::boot_clock_now;

use super::*;

const ADMIN_KEYRING: &str = "client.admin.keyring";
const OBJECT_BYTES: usize = 1 << 20;

impl Fleet {
    /// Runs a command on a host, with that host's cluster directory.
    fn on(&self, host: usize, command: &str, rest: &str) -> Result<String> {
        let mut ika = self.hosts.command(host, &self.program());
        ika.args(command.split(' ')).arg("--data").arg(&self.processes[host].folder);
        stdout(ika.args(rest.split_whitespace()).output()?)
    }

    fn refuses_on(&self, host: usize, command: &str, rest: &str, cause: &str) -> Result<()> {
        let before = fs::read(self.config(host))?;
        let error = self.on(host, command, rest).err().with_context(|| format!("`{command} {rest}` succeeded"))?;
        ensure!(error.to_string().contains(cause) && fs::read(self.config(host))? == before, "{error}");
        Ok(())
    }

    async fn create_pool(&self) -> Result<Pool> {
        self.ika("osd pool create test 8")?;
        self.ika("osd pool application enable test test")?;
        self.wait_until_redundant().await?;
        self.pool().await
    }

    async fn pool(&self) -> Result<Pool> {
        Ok(Cluster::connect(&Config::load(&self.config(2))?).await?.pool("test").await?)
    }

    fn osd_fields(&self, name: &str) -> Result<Vec<Value>> {
        let dump = self.ika("osd dump")?;
        Ok(dump["osds"].as_array().context("a list of OSDs")?.iter().map(|osd| osd[name].clone()).collect())
    }

    /// Waits until the monitor map, the host records and every `ika.toml` have exactly these addresses.
    async fn wait_for_addresses(&self, addresses: [IpAddr; 3]) -> Result<()> {
        let wanted = addresses.map(|ip| SocketAddr::new(ip, 3300));
        eventually("all hosts have the new addresses", || {
            for host in 0..3 {
                let known = Config::load(&self.config(host))?.monitors;
                ensure!(known.len() == 3 && wanted.iter().all(|address| known.contains(address)), "{known:?}");
            }
            let (hosts, monitors) = (self.ika("host ls")?, self.ika("mon dump")?.to_string());
            let osds = self.osd_fields("public_addr")?;
            for (host, address) in wanted.iter().enumerate() {
                ensure!(hosts[host]["status"]["address"] == address.to_string(), "{hosts}");
                ensure!(monitors.contains(&address.to_string()), "{monitors}");
                ensure!(osds[host].to_string().contains(&address.ip().to_string()), "{osds:?}");
            }
            Ok(())
        })
        .await
    }
}

/// Writes eight objects that are filled with `round`, after checking that they have the previous round's content.
async fn rewrite(pool: &Pool, round: u8) -> Result<()> {
    let all = async {
        for object in (0..8).map(|number| pool.object(format!("{number}"))) {
            ensure!(round == 0 || object.read_all().await? == vec![round - 1; OBJECT_BYTES]);
            object.write_full(vec![round; OBJECT_BYTES]).await?;
        }
        Ok(())
    };
    let start = boot_clock_now();
    tokio::time::timeout(PATIENCE, all).await.context("objects are available")??;
    println!("round {round} took {:.1?}", boot_clock_now().since(start));
    Ok(())
}

#[test]
fn replication_uses_the_cluster_network_and_survives_the_loss_of_either() -> Result<()> {
    let name = "managed_hosts::networks::replication_uses_the_cluster_network_and_survives_the_loss_of_either";
    test_in_own_network(name, 2, async {
        let mut fleet = Fleet::empty()?;
        fleet.hosts.add_cluster_network()?;
        let first = fleet.hosts.address(0).to_string();
        fleet.init(&["--listen", &first, "--role", "mon,mgr", "--cluster-network", Hosts::CLUSTER_NETWORK])?;
        for host in 1..3 {
            fleet.set_up(host, &["join", "--mon", &first, "--token", &fleet.token, "--role", "osd"])?;
            fs::copy(fleet.config(0).with_file_name(ADMIN_KEYRING), fleet.config(host).with_file_name(ADMIN_KEYRING))?;
        }
        let pool = fleet.create_pool().await?;
        let replicas_on_cluster_network = async |round| {
            let before = fleet.hosts.cluster_network_bytes()?;
            rewrite(&pool, round).await?;
            anyhow::Ok((fleet.hosts.cluster_network_bytes()? - before) / OBJECT_BYTES)
        };
        ensure!(replicas_on_cluster_network(0).await? >= 16);
        ensure!(fleet.osd_fields("cluster_addr")?[1].to_string().contains("10.98.0.12:"));

        let booted = fleet.osd_fields("up_from")?;
        fleet.hosts.set_cluster_link(1, "down")?;
        rewrite(&pool, 1).await?;
        let warning = fleet.ika("health detail")?["checks"]["OSD_CLUSTER_NETWORK"].to_string();
        ensure!(warning.contains("osd.1 on h1"), "{warning}");
        fleet.hosts.set_cluster_link(1, "up")?;
        fleet.wait_until_redundant().await?;
        ensure!(replicas_on_cluster_network(2).await? >= 16);
        ensure!(fleet.osd_fields("up_from")? == booted, "an OSD was marked down");

        // Heartbeats must find this failure, not the beacon timeout.
        fleet.ika("config set mon mon_osd_report_timeout 1h")?;
        fleet.hosts.cut_off(1)?;
        rewrite(&pool, 3).await?;
        ensure!(fleet.osd_fields("up")? == [1, 0, 1]);
        fleet.hosts.join(1)?;
        fleet.wait_until_redundant().await?;

        (0..3).try_for_each(|host| fleet.hosts.set_cluster_link(host, "down"))?;
        rewrite(&pool, 4).await?;
        ensure!(fleet.osd_fields("up")? == [1, 1, 1]);
        fleet.ika("config rm global cluster_network")?;
        fleet.wait_until_redundant().await?;
        rewrite(&pool, 5).await
    })
}

#[test]
fn hosts_set_up_by_name_on_ipv6_get_options_and_new_addresses() -> Result<()> {
    if ["curl", "openssl"].iter().any(|tool| Command::new(tool).arg("--help").output().is_err()) {
        tests_kit::skip("curl or openssl is not installed");
        return Ok(());
    }
    let name = "managed_hosts::networks::hosts_set_up_by_name_on_ipv6_get_options_and_new_addresses";
    test_in_own_network(name, 2, async {
        let mut fleet = Fleet::empty()?;
        let ipv6 = |last: u16| IpAddr::from([0xfd99, 0, 0, 0, 0, 0, 0, last]);
        let mut addresses = [0x11, 0x12, 0x13].map(ipv6);
        fleet.hosts.add_ipv6(None, ipv6(1))?;
        (0..3).try_for_each(|host| fleet.hosts.add_ipv6(Some(host), addresses[host]))?;
        // The monitor listens on only one of the addresses of `mon.test`.
        let names = "127.0.1.1 h0.test\nfd99::11 h0.test\n10.99.0.11 mon.test\nfd99::11 mon.test\n";
        fleet.hosts.set_names(&fleet.directory.path().join("hosts"), names)?;
        fleet.init(&["--listen", "h0.test"])?;
        for host in 1..3 {
            fleet.set_up(host, &["join", "--mon", "mon.test", "--token", &fleet.token])?;
        }
        fleet.wait_for_addresses(addresses).await?;
        rewrite(&fleet.create_pool().await?, 0).await?;
        check_options(&fleet).await?;

        fleet.refuses_on(1, "host set-address", "fd99::22", "add the address to an interface")?;
        fleet.refuses_on(1, "host set-address", "::1", "that other hosts can reach")?;
        fleet.hosts.add_ipv6(Some(1), ipv6(0x22))?;
        fleet.on(1, "host set-address", "fd99::22")?;
        fleet.hosts.remove_ipv6(1, std::mem::replace(&mut addresses[1], ipv6(0x22)))?;
        fleet.wait_for_addresses(addresses).await?;
        rewrite(&fleet.pool().await?, 1).await?;

        // All hosts lose their addresses while the daemons run, and move to IPv4.
        (0..3).try_for_each(|host| fleet.hosts.remove_ipv6(host, addresses[host]))?;
        let addresses = [0, 1, 2].map(|host| fleet.hosts.address(host));
        let monitors = addresses.map(|ip| ip.to_string()).join(",");
        std::thread::scope(|scope| {
            let (fleet, monitors) = (&fleet, &monitors);
            let renumber =
                move |host: usize| fleet.on(host, "host set-address", &format!("{} --mon {monitors}", addresses[host]));
            let threads = [0, 1, 2].map(|host| scope.spawn(move || renumber(host)));
            threads.into_iter().try_for_each(|thread| thread.join().expect("the thread does not panic").map(drop))
        })?;
        fleet.wait_for_addresses(addresses).await?;
        fleet.wait_until_redundant().await?;
        rewrite(&fleet.pool().await?, 2).await?;
        let key = fleet.ika("s3 env")?;
        eventually("S3 is available", || fleet.s3(2, &key, &["-X", "PUT"], "bucket").map(drop)).await?;
        ensure!(fleet.processes.iter().all(|host| !host.folder.join("removed").exists()), "a monitor was replaced");
        Ok(())
    })
}

/// Gives the first host TLS certificates and another memory budget.
async fn check_options(fleet: &Fleet) -> Result<()> {
    let request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=h0 \
                   -addext subjectAltName=IP:fd99::11 -keyout tls.key -out tls.crt";
    stdout(Command::new("openssl").args(request.split_whitespace()).current_dir(fleet.directory.path()).output()?)?;
    for (rest, cause) in [
        ("osd -- --memory much", "invalid value"),
        ("osd -- --memory 4", "memory"),
        ("osd -- --listen ::1", "multiple times"),
        ("mon -- --address=[::1]:1", "agent manages"),
        ("osd.7 -- --memory 1G", "invalid target"),
        ("s3 -- --tls-cert tls.crt", "absolute path"),
        ("mgr -- --tls-cert /absent.crt", "/absent.crt"),
    ] {
        fleet.refuses_on(0, "host options set", rest, cause)?;
    }
    let directory = fleet.directory.path().display();
    for (role, port) in [("s3", 7480), ("mgr", 8080)] {
        let rest = format!("{role} --restart -- --tls-cert {directory}/tls.crt --tls-key {directory}/tls.key");
        fleet.on(0, "host options set", &rest)?;
        fleet.on(0, "host options set", &format!("{role} --restart -- --log-format json"))?;
        let mut curl = Command::new("curl");
        curl.args(["-sSg", "--noproxy", "*", "--max-time", "30", "--cacert", &format!("{directory}/tls.crt")]);
        curl.arg(format!("https://[fd99::11]:{port}/"));
        eventually("HTTPS is available", || stdout(curl.output()?).map(drop)).await?;
    }
    let summary = fleet.on(0, "init", "--host h0")?;
    ensure!(summary.matches("https://[fd99::11]").count() == 2, "{summary}");
    fleet.on(0, "host options set", "osd.0 -- --memory 300M")?;
    fleet.on(0, "host options set", "osd -- --memory 200M")?;
    ensure!(fleet.on(0, "host options ls", "")?.contains("osd: --memory 200M\nosd.0: --memory 300M"));
    fleet.on(0, "host options rm", "osd.0 --restart")?;
    let pid = local::running_daemons(&fleet.processes[0].folder)["osd.0"].pid;
    ensure!(fs::read_to_string(format!("/proc/{pid}/cmdline"))?.replace('\0', " ").contains("--memory 200M"));
    Ok(())
}
