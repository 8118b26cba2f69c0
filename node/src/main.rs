use std::process::ExitCode;

/// What one thread frees of a large event, the next one uses or the system gets back (decision 188; options in `.cargo/config.toml`).
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    cresset_node::cli::main()
}
