use std::process::ExitCode;

/// jemalloc, also for RocksDB. Its options are in `allocator.c`.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    cresset_node::cli::main()
}
