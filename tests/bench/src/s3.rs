//! A client that puts load on any S3 service.

pub(crate) mod load;
mod service;

pub(crate) use service::Service;
