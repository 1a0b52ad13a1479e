//! Changes the Supervisor file and the log of a service that an earlier release installed.

use std::path::Path;
use std::{fs, io};

/// Returns the text with each line of one section replaced. The operator's other settings stay.
pub(super) fn edit_section(text: &str, heading: &str, edit: impl Fn(&str) -> String) -> String {
    let mut edited = String::new();
    let mut is_in_section = false;
    for line in text.split_inclusive('\n') {
        if line.starts_with('[') {
            is_in_section = line.starts_with(heading);
        }

        let content = line.trim_end();
        match is_in_section {
            true => edited += &(edit(content) + &line[content.len()..]),
            false => edited += line,
        }
    }
    edited
}

/// Leaves a link at a log's former path, for scripts that read it. Follows no link there.
pub(super) fn link_log(former: &str, log: &str) -> io::Result<()> {
    let has_folder = Path::new(former).parent().is_some_and(Path::exists);
    if !has_folder || fs::read_link(former).is_ok_and(|target| target == Path::new(log)) {
        return Ok(());
    }

    if fs::symlink_metadata(former).is_ok() {
        fs::rename(former, format!("{former}.old"))?;
    }
    std::os::unix::fs::symlink(log, former)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_section_changes() {
        let text = "[program:a]\r\nuser=x\r\npriority=5\r\n[program:b]\r\nuser=x";

        let edited = edit_section(text, "[program:a]", |line| line.replace("=x", "=y"));

        assert_eq!(edited, text.replacen("=x", "=y", 1));
    }

    #[test]
    fn the_former_path_leads_to_the_log_and_earlier_lines_stay() -> io::Result<()> {
        let folder = tempfile::tempdir()?;
        let [former, log] = ["former", "log"].map(|it| format!("{}/{it}", folder.path().display()));
        fs::write(&former, "earlier")?;
        fs::write(&log, "later")?;

        for _ in 0..2 {
            link_log(&former, &log)?;
        }

        assert_eq!(fs::read_to_string(&former)?, "later");
        assert_eq!(fs::read_to_string(former + ".old")?, "earlier");
        Ok(())
    }
}
