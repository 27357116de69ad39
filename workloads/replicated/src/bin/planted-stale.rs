//! The operator with a bug that a stale cache reveals, for `cargo trial operator`.

fn main() -> std::process::ExitCode {
    operator::main(replicated::subject("planted-stale", |client| {
        Box::pin(replicated::run(client, Some(replicated::Bug::StaleCache)))
    }))
}
