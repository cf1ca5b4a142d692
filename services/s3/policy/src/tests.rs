//! Tests through the crate's public interface.

mod accounts;
mod decisions;
mod language;

use serde_json::{Value, json};

fn document(statements: Value) -> String {
    json!({ "Version": "2012-10-17", "Statement": statements }).to_string()
}
