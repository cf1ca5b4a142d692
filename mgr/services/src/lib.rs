//! What the manager knows about block images, S3 and jobs: their REST endpoints, and the names behind their objects.

mod api;
mod images;
mod job_records;
mod owners;
mod s3_gateway;

pub use api::{Services, endpoints};
