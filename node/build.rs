//! Links the allocator's settings into `atelierd`.

fn main() {
    const SOURCE: &str = "src/allocator.c";
    println!("cargo:rerun-if-changed={SOURCE}");
    // As an object file: the linker would not search an archive to replace jemalloc's weak symbol.
    for object in cc::Build::new().file(SOURCE).compile_intermediates() {
        println!("cargo:rustc-link-arg-bins={}", object.display());
    }
}
