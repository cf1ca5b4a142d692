//! TLS for the servers that outside clients reach: the S3 gateway, the NBD server and the dashboard.

mod certificates;

pub use certificates::{Certificate, load_acceptor};
