use std::process::ExitCode;

/// Events are millions of small values, made by one thread after another (decision 188).
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    cresset_node::cli::main()
}
