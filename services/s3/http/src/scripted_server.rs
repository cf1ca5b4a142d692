//! A server on loopback for tests, which gives prepared replies.

use std::sync::{Arc, Mutex};

use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpListener,
};

pub(crate) struct ScriptedServer {
    pub url: String,
    requests: Arc<Mutex<Vec<String>>>,
}

impl ScriptedServer {
    /// Each reply is a status and a body. The server refuses connections after the last one.
    pub async fn start(replies: Vec<(u16, String)>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = Self { url: format!("http://{}", listener.local_addr().unwrap()), requests: Arc::default() };
        let requests = Arc::clone(&server.requests);
        tokio::spawn(async move {
            for (status, reply) in replies {
                let mut connection = BufReader::new(listener.accept().await.unwrap().0);
                let mut head = String::new();
                while connection.read_line(&mut head).await.unwrap() > 2 {}
                let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
                let mut body = vec![0; length.unwrap_or(0)];
                connection.read_exact(&mut body).await.unwrap();
                requests.lock().unwrap().push(head + str::from_utf8(&body).unwrap());
                let head = format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}", reply.len());
                connection.write_all(format!("{head}\r\n\r\n{reply}").as_bytes()).await.unwrap();
            }
        });
        server
    }

    /// The heads and bodies that have arrived.
    pub fn requests(&self) -> Vec<String> {
        self.requests.lock().unwrap().clone()
    }
}
