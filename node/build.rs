//! Links the allocator's options into the program, so that they do not depend on how Cargo was called.

fn main() {
    println!("cargo::rerun-if-changed=src/allocator.c");
    // An object file, because the linker would skip an archive: jemalloc has a weak definition of the same symbol.
    for object in cc::Build::new().file("src/allocator.c").compile_intermediates() {
        println!("cargo::rustc-link-arg-bins={}", object.display());
    }
}
