//! Refuses systems other than Linux, and links the allocator's options into the program, so that they do not depend on how Cargo was
//! called.

fn main() {
    if std::env::var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system != "linux") {
        println!("cargo::error=Cresset needs Linux; build it in a virtual machine or container with Debian 12");
        return;
    }

    // Tests start the program thousands of times, and relocating it takes over a quarter of each start. Shipped programs keep ASLR.
    if std::env::var("PROFILE").is_ok_and(|profile| profile == "debug") {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }

    println!("cargo::rerun-if-changed=src/allocator.c");
    // An object file, because the linker would skip an archive: jemalloc has a weak definition of the same symbol.
    for object in cc::Build::new().file("src/allocator.c").compile_intermediates() {
        println!("cargo::rustc-link-arg-bins={}", object.display());
    }
}
