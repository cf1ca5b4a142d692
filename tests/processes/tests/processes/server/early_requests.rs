//! Requests that arrive while a server starts. A held lock of the cluster directory keeps the start from proceeding.

use std::{
    fs::File,
    io::{Read, Write},
    net::TcpStream,
    path::Path,
    thread,
};

use anyhow::{Result, anyhow, ensure};
use tests_daemons::{Processes, temporary_folder};

use super::{MIB, Running, S3, USER, eventually, ika, in_own_network, run, server, wait_for_replicas};

fn send(request: &str) -> Result<TcpStream> {
    let mut stream = TcpStream::connect("127.0.0.1:7480")?;
    stream.write_all(request.as_bytes())?;
    Ok(stream)
}

fn reply_to(method_and_path: &str) -> Result<String> {
    let mut reply = String::new();
    send(&format!("{method_and_path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"))?
        .read_to_string(&mut reply)?;
    Ok(reply)
}

fn block_start(data: &Path) -> Result<File> {
    let lock = File::open(data.join("lock"))?;
    lock.lock()?;
    Ok(lock)
}

/// Waits until the server has accepted this many connections, whose clients still wait.
async fn wait_for_connections(count: usize) -> Result<()> {
    let established = "ss --no-header --tcp --processes state established sport = :7480";
    eventually("the requests wait", || run(&format!("test $({established} | grep --count pid=) = {count}"))).await
}

#[test]
fn a_request_waits_for_the_new_keys_and_one_whose_client_has_left_is_dropped() -> Result<()> {
    in_own_network("early_requests::a_request_waits_for_the_new_keys_and_one_whose_client_has_left_is_dropped", async {
        let directory = temporary_folder()?;
        let (data, old) = (directory.path().join("data"), S3::local());
        let _processes = Processes { folder: data.clone() };
        let running = Running::start(server(&[&data])?.args(["--bucket", "bucket"])).await?;
        let policy = r#"{"Statement":[{"Effect":"Allow","Principal":"*","Action":"s3:*","Resource":"arn:aws:s3:::bucket/open*"}]}"#;
        old.request(&["-X", "PUT", "-H", "Content-Type: application/json", "--data", policy], "bucket?policy=")?;
        running.stop()?;

        let lock = block_start(&data)?;
        let running = Running::spawn(server(&[&data])?.env("IKA_ROOT_PASSWORD", "a second secret"))?;
        eventually("the port is open", || send("").map(drop)).await?;
        // The last reply comes after 15 s.
        for request in ["GET /-/health", "HEAD /minio/health/live", "GET /bucket/open"] {
            let reply = reply_to(request)?;
            ensure!(reply.starts_with("HTTP/1.1 503") && reply.contains("The server is starting"), "{reply}");
        }
        let put = |key: &str| {
            format!("PUT /bucket/{key} HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1\r\nConnection: close\r\n\r\nx")
        };
        drop(send(&put("open-left"))?);
        let new = S3 { credentials: format!("{USER}:a second secret"), ..old.clone() };
        let clients = [new, old].map(|s3| {
            // On a slow machine, the start outlasts the wait. Clients then repeat the request.
            thread::spawn(move || {
                loop {
                    match s3.put("object", 3 * MIB) {
                        Err(error) if error.to_string().contains("The server is starting") => {}
                        outcome => return outcome,
                    }
                }
            })
        });
        wait_for_connections(2).await?;
        drop(lock);
        let [new, old] = clients.map(|client| client.join().map_err(|_| anyhow!("a client has panicked")));
        new??;
        ensure!(old?.is_err_and(|error| error.to_string().contains("SignatureDoesNotMatch")), "the old key was used");
        let running = running.wait_until_it_says("is ready").await?;
        let mut reply = String::new();
        send(&put("open-waited"))?.read_to_string(&mut reply)?;
        ensure!(reply.starts_with("HTTP/1.1 200"), "{reply}");
        let buckets = ika(&data, "s3 bucket ls")?;
        ensure!(buckets[0]["usage"]["num_objects"] == 2, "the abandoned upload was stored: {buckets}");
        running.stop()
    })
}

#[test]
fn one_option_serves_https_also_during_later_starts() -> Result<()> {
    in_own_network("early_requests::one_option_serves_https_also_during_later_starts", async {
        let directory = temporary_folder()?;
        let (root, data) = (directory.path(), directory.path().join("data"));
        let _processes = Processes { folder: data.clone() };
        let shell = |line: &str| run(&format!("cd '{}' && {line}", root.display()));
        let replies = |url: &str, status: u16| {
            shell(&format!(
                "curl -s --noproxy '*' --cacert tls.crt -o /dev/null -w '%{{http_code}}' {url} | grep {status}"
            ))
        };
        shell(
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost \
             -addext subjectAltName=DNS:localhost -keyout tls.key -out tls.crt",
        )?;
        super::refuses(
            server(&[&data])?.arg("--tls-cert").arg(root.join("tls.crt")),
            "invalid --tls-cert or --tls-key",
        )?;
        ensure!(!data.exists());
        let options = ["--tls-cert", "tls.crt", "--tls-key", "tls.key"];
        let running =
            Running::start(server(&[&data])?.args(options).args(["--bucket", "bucket"]).current_dir(root)).await?;
        ensure!(running.said().matches("https://127.").count() == 2, "{}", running.said());
        ensure!(running.said().contains("s3_endpoint https://NAME:7480"), "{}", running.said());
        let condition = r#"{"Bool":{"aws:SecureTransport":"true"},"IpAddress":{"aws:SourceIp":"127.0.0.9"}}"#;
        let policy = format!(
            r#"{{"Statement":[{{"Effect":"Allow","Principal":"*","Action":"s3:*","Resource":"arn:aws:s3:::bucket/*","Condition":{condition}}}]}}"#
        );
        let curl = "curl -4 -sS --fail-with-body --noproxy '*' --cacert tls.crt";
        let signed = format!("{curl} --aws-sigv4 aws:amz:us-east-1:s3 --user '{}'", S3::local().credentials);
        let headers = "-H 'Content-Type: application/json' -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD'";
        shell(&format!("{signed} {headers} -X PUT --data '{policy}' 'https://localhost:7480/bucket?policy='"))?;
        running.stop()?;

        let lock = block_start(&data)?;
        let running = Running::spawn(&mut server(&[&data])?)?;
        eventually("the port is open", || replies("https://localhost:7480/-/health", 503)).await?;
        let upload = format!("{curl} --interface 127.0.0.9 -H Expect: -T");
        shell(&format!(
            "head -c 3M /dev/urandom >large; {upload} tls.crt -m 1 https://localhost:7480/bucket/left; test $? = 28"
        ))?;
        // On a slow machine, the start outlasts the wait. Only a refusal after the whole wait is repeated.
        let waiting = format!(
            "cd '{}'; while t=$(date +%s); ! {upload} large https://localhost:7480/bucket/waited; \
             do test $(($(date +%s) - t)) -ge 14 || exit 1; done",
            root.display()
        );
        let client = thread::spawn(move || run(&waiting));
        wait_for_connections(1).await?;
        drop(lock);
        client.join().map_err(|_| anyhow!("the client has panicked"))??;
        let running = running.wait_until_it_says("is ready").await?;
        shell(&format!("{curl} --interface 127.0.0.9 https://localhost:7480/bucket/waited | cmp - large"))?;
        let buckets = ika(&data, "s3 bucket ls")?;
        ensure!(buckets[0]["usage"]["num_objects"] == 1, "the abandoned upload was stored: {buckets}");
        replies("https://localhost:7480/-/health", 200)?;
        eventually("the dashboard is active", || replies("https://localhost:8080/", 200)).await?;
        running.stop()?;

        let running = Running::start(server(&[&data])?.args(["--tls-cert", "none"])).await?;
        replies("http://localhost:7480/-/health", 200)?;
        replies("http://localhost:8080/", 200)?;
        running.stop()
    })
}

#[test]
fn the_port_opens_early_with_a_floating_address_and_follows_its_removal() -> Result<()> {
    in_own_network("early_requests::the_port_opens_early_with_a_floating_address_and_follows_its_removal", async {
        let directory = temporary_folder()?;
        let data = directory.path().join("data");
        let _processes = Processes { folder: data.clone() };
        let start = || Running::spawn(server(&[&data])?.args(["--listen", "127.0.0.1"]));
        start()?.wait_until_it_says("is ready").await?.stop()?;
        // The cluster has no such setting, as if another host had removed it meanwhile.
        let file = data.join("ika.toml");
        let text = std::fs::read_to_string(&file)?;
        let setting = "[local.managed]\nfloating_address = { address = \"192.0.2.100\", router_id = 100 }\n";
        ensure!(text.contains("[local.managed]\n"), "the table has another name");
        std::fs::write(&file, text.replace("[local.managed]\n", setting))?;

        let lock = block_start(&data)?;
        let running = start()?;
        eventually("the port is open on all addresses", || Ok(TcpStream::connect("127.0.0.9:7480").map(drop)?)).await?;
        drop(lock);
        let running = running.wait_until_it_says("is ready").await?;
        eventually("the gateway has its own address again", || {
            ensure!(TcpStream::connect("127.0.0.9:7480").is_err() && reply_to("GET /-/health")?.contains("200 OK"));
            Ok(())
        })
        .await?;
        running.stop()
    })
}

#[test]
fn a_pool_that_is_created_during_the_first_start_fits_the_directories() -> Result<()> {
    in_own_network("early_requests::a_pool_that_is_created_during_the_first_start_fits_the_directories", async {
        for count in [1, 2] {
            let directory = temporary_folder()?;
            let [data, second] = ["data", "second"].map(|name| directory.path().join(name));
            let _processes = Processes { folder: data.clone() };
            let running = Running::spawn(&mut server(&[data.as_path(), &second][..count])?)?;
            eventually("the key exists", || Ok(std::fs::metadata(data.join("client.admin.keyring"))?)).await?;
            // The command waits for the monitor, and so arrives before the OSDs.
            ika(&data, "osd pool create early 4")?;
            let running = running.wait_until_it_says("is ready").await?;
            wait_for_replicas(&data, count as u64).await?;
            running.stop()?;
        }
        Ok(())
    })
}
