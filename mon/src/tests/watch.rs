//! `mon watch`, with which a host agent waits for changes.

use super::*;

fn sequence_of(answer: &CommandAnswer) -> u64 {
    serde_json::from_slice::<Value>(&answer.output).unwrap()["sequence"].as_u64().unwrap()
}

#[test]
fn a_watch_is_held_until_the_state_changes() {
    let monitors = Monitors::start(1, 5000);
    let mut operator = operator(&monitors);
    runtime().block_on(async {
        let first = sequence_of(&operator.command("mon watch agent a").await);
        let awaited = first + 100;
        let request = operator.request(&format!("mon watch agent a {awaited}"));
        let begun = Instant::now();
        assert!(sequence_of(&operator.ask(request).await) <= awaited);
        assert!(begun.elapsed() >= Duration::from_secs(3), "an unchanged state delays the reply");

        // A busy machine can delay one reply, but without the wake-up each takes the whole timeout.
        for attempt in 1.. {
            let known = sequence_of(&operator.command("mon stat").await);
            let watch = operator.request(&format!("mon watch agent a {known}"));
            let change = operator.request(&format!("config-key set host/a/request {attempt}"));
            let begun = Instant::now();
            let (reply, _) = tokio::join!(operator.ask(watch), operator.ask(change));
            if begun.elapsed() < Duration::from_secs(3) {
                assert!(sequence_of(&reply) > known, "the reply has the change");
                break;
            }
            assert!(attempt < 5, "a change does not end the watch");
        }
    });
}
