//! What a gateway answers its operator: `ika daemon s3.a …`.

use std::sync::Arc;

use serde_json::json;
use telemetry::admin::{AdminDesk, Question};

use crate::Server;

impl Server {
    /// Declares the gateway's answers.
    pub fn declare_answers(&self, desk: &AdminDesk) {
        let gateway = Arc::clone(&self.gateway);
        let question =
            Question { words: "status", also: &[], argument: "", help: "Show the gateway's name, endpoint and region" };
        desk.declare(question, move |_| {
            let settings = &gateway.settings;
            Ok(json!({ "name": settings.name, "endpoint": settings.endpoint, "region": settings.region }))
        });
        let gateway = Arc::clone(&self.gateway);
        let question = Question {
            words: "perf dump",
            also: &["perf"],
            argument: "",
            help: "Show the metrics since the gateway started",
        };
        desk.declare(question, move |_| Ok(json!({ "s3": gateway.metrics.registry.figures() })));
        let workers = self.gateway.workers.clone();
        let question = Question {
            words: "workers",
            also: &[],
            argument: "",
            help: "List the background workers with their states and last errors",
        };
        desk.declare(question, move |_| Ok(json!(workers.list())));
    }
}
