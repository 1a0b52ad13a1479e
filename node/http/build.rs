//! Lists the files of the page that Vite made, so that the program contains them; none where it was not built.

use flate2::{Compression, write::GzEncoder};
use std::fmt::Write as _;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

fn main() -> io::Result<()> {
    // As it is now, not as it was when this was compiled: several checkouts may share what they build.
    let own = env::var_os("CARGO_MANIFEST_DIR").ok_or_else(|| io::Error::other("cargo sets it"))?;
    let ui = Path::new(&own).join("../ui");
    let dist = ui.join("dist");
    // What is not there cannot be watched: its folder tells when it comes.
    let watched = if dist.is_dir() { &dist } else { &ui };
    println!("cargo:rerun-if-changed={}", watched.display());
    let mut files = Vec::new();
    if dist.is_dir() {
        list(&dist, &mut files)?;
    }
    files.sort();
    let mut table = "static BUILT: &[(&str, &[u8])] = &[\n".to_owned();
    for file in &files {
        let path = file.strip_prefix(&dist).map_err(io::Error::other)?;
        let line = writeln!(table, "    (\"/{}\", include_bytes!({file:?})),", path.display());
        line.map_err(io::Error::other)?;
    }
    table.push_str("];\n");
    let out = env::var_os("OUT_DIR").ok_or_else(|| io::Error::other("cargo sets OUT_DIR"))?;
    table += &compress(&files, Path::new(&out))?;
    fs::write(Path::new(&out).join("built_page.rs"), table)
}

/// Writes a gzip file for each file, and returns their table, in the same order.
fn compress(files: &[PathBuf], out: &Path) -> io::Result<String> {
    let mut table = "static GZIPPED: &[&[u8]] = &[\n".to_owned();
    for (number, file) in files.iter().enumerate() {
        let path = out.join(format!("{number}.gz"));
        let mut encoder = GzEncoder::new(fs::File::create(&path)?, Compression::best());
        encoder.write_all(&fs::read(file)?)?;
        encoder.finish()?;
        writeln!(table, "    include_bytes!({path:?}),").map_err(io::Error::other)?;
    }
    Ok(table + "];\n")
}

fn list(directory: &Path, files: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() { list(&path, files)? } else { files.push(path) }
    }
    Ok(())
}
