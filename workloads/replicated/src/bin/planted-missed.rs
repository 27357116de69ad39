//! The operator with a bug that a missed event reveals, for `cargo trial operator`.

fn main() -> std::process::ExitCode {
    operator::main(replicated::subject("planted-missed", |client| {
        Box::pin(replicated::run(client, Some(replicated::Bug::EdgeTriggered)))
    }))
}
