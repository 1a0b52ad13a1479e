/* jemalloc's options: return freed memory to the system within about a second, and use few arenas.
 *
 * They repeat those in .cargo/config.toml, which `cargo install --git` does not read. They are in C
 * because exporting a symbol from Rust is unsafe code, which atelierd forbids. */
const char *_rjem_malloc_conf = "background_thread:true,dirty_decay_ms:1000,muzzy_decay_ms:0,narenas:4";
