//! What the manager knows about block images and S3: their REST endpoints, and the names behind their objects.

mod api;
mod images;
mod owners;
mod s3_gateway;

pub use api::{Services, endpoints};
