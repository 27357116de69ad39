//! The operator with a bug that crashes reveal, for `cargo trial operator`.

fn main() -> std::process::ExitCode {
    operator::main(replicated::subject("planted-crash", |client| {
        Box::pin(replicated::run(client, Some(replicated::Bug::PartialCreation)))
    }))
}
