//! The IAM, STS and SNS APIs, and temporary credentials.

mod api;
mod numbers;
mod tokens;
mod web_identity;

pub(crate) use api::{is_call, serve};
pub(crate) use tokens::Tokens;
pub(crate) use web_identity::SigningKeys;
pub use web_identity::verify_id_token;
