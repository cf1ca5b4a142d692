//! A bucket's stored rules for cross-origin resource sharing (CORS).

use serde::{Deserialize, Serialize};

/// The name of the setting that holds a bucket's CORS rules.
pub const CORS: &str = "cors";

/// A stored rule. Origins and headers may contain one `*`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Rule {
    pub id: Option<String>,
    pub origins: Vec<String>,
    pub methods: Vec<String>,
    pub headers: Vec<String>,
    pub exposed: Vec<String>,
    pub max_age_seconds: Option<i32>,
}
