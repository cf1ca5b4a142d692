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

use super::{MIB, Running, S3, USER, eventually, ika, in_own_network, run, server};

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
        let running = Running::start(server(&[&data])?.args(options).current_dir(root)).await?;
        ensure!(running.said().matches("https://").count() == 2, "{}", running.said());
        running.stop()?;

        let lock = block_start(&data)?;
        let running = Running::spawn(&mut server(&[&data])?)?;
        eventually("the port is open", || replies("https://localhost:7480/-/health", 503)).await?;
        drop(lock);
        let running = running.wait_until_it_says("is ready").await?;
        replies("https://localhost:7480/-/health", 200)?;
        eventually("the dashboard is active", || replies("https://localhost:8080/", 200)).await?;
        running.stop()?;

        let running = Running::start(server(&[&data])?.args(["--tls-cert", "none"])).await?;
        replies("http://localhost:7480/-/health", 200)?;
        replies("http://localhost:8080/", 200)?;
        running.stop()
    })
}
