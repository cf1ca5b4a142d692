//! The replies of a daemon's admin socket.

use std::fmt::Write;

use serde_json::Value;

/// Formats the reply to the admin command `line`.
pub fn plain(line: &str, answer: &Value) -> String {
    match (line, answer) {
        ("help", Value::Object(lines)) => {
            let width = lines.keys().map(String::len).max().unwrap_or(0);
            lines
                .iter()
                .map(|(usage, help)| format!("{usage:width$}  {}\n", help.as_str().unwrap_or_default()))
                .collect()
        }
        (_, answer) if answer["ops"].is_array() => operations(answer),
        (_, answer) => serde_json::to_string_pretty(answer).expect("a value has a text"),
    }
}

/// Two lines for each operation: what it is, and where its time went.
fn operations(answer: &Value) -> String {
    let shown = answer["ops"].as_array().map_or(&[][..], Vec::as_slice);
    let mut text = String::new();
    for operation in shown {
        let (state, events) = (&operation["type_data"]["flag_point"], &operation["type_data"]["events"]);
        let word = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let took = seconds(&operation["duration"]);
        let phases = events.as_array().into_iter().flatten().skip(1);
        let phases: Vec<String> =
            phases.map(|event| format!("{} +{}", word(&event["event"]), seconds(&event["duration"]))).collect();
        // Writing into a string cannot fail.
        let _ = writeln!(text, "{}", word(&operation["description"]));
        let _ = match state.as_str() {
            Some("done") => writeln!(text, "    {took}, {} ago: {}", seconds(&operation["age"]), phases.join(", ")),
            _ => writeln!(text, "    for {took}: {}; so far {}", word(state), phases.join(", ")),
        };
    }
    let count = answer["num_ops"].as_u64().unwrap_or_default();
    let _ = match count {
        1 => writeln!(text, "1 operation"),
        count if count > shown.len() as u64 => writeln!(text, "{count} operations, {} shown", shown.len()),
        count => writeln!(text, "{count} operations"),
    };
    text
}

/// A duration as humans read it: three digits or so.
fn seconds(value: &Value) -> String {
    let seconds = value.as_f64().unwrap_or_default();
    match seconds {
        seconds if seconds >= 10.0 => format!("{seconds:.0} s"),
        seconds if seconds >= 1.0 => format!("{seconds:.1} s"),
        seconds if seconds >= 0.01 => format!("{:.0} ms", seconds * 1e3),
        seconds => format!("{:.2} ms", seconds * 1e3),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn operations_tell_where_their_time_went() {
        let operation = |state: &str, events: Value| {
            let kind = json!({ "flag_point": state, "events": events });
            json!({ "description": "osd_op(client.7:5 1.3:films [stat])", "age": 61.2, "duration": 0.0142, "type_data": kind })
        };
        let event = |event: &str, duration: f64| json!({ "event": event, "duration": duration });
        let begun = json!([event("initiated", 0.0), event("started", 0.0002), event("read", 0.014)]);
        let over = json!([event("initiated", 0.0), event("started", 0.0002), event("done", 0.014)]);
        let ops = json!({ "num_ops": 3, "ops": [operation("waits for a read lease", begun), operation("done", over)] });
        let text = "\
osd_op(client.7:5 1.3:films [stat])
    for 14 ms: waits for a read lease; so far started +0.20 ms, read +14 ms
osd_op(client.7:5 1.3:films [stat])
    14 ms, 61 s ago: started +0.20 ms, done +14 ms
3 operations, 2 shown
";
        assert_eq!(plain("ops", &ops), text);
        assert_eq!(plain("dump_ops_in_flight", &json!({ "num_ops": 0, "ops": [] })), "0 operations\n");
        assert_eq!(plain("help", &json!({ "help": "this list", "ops": "all" })), "help  this list\nops   all\n");
    }
}
